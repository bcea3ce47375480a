//! Keeps the casts that change values.
//!
//! `DataFusion` turns `cast(a) < b` into `a < cast(b)`. That is wrong if the cast rounds, gives null or applies a time zone.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::DFSchema;
use datafusion::common::tree_node::Transformed;
use datafusion::common::utils::take_function_args;
use datafusion::error::Result as EngineResult;
use datafusion::logical_expr::{
    Cast, ColumnarValue, Expr, ExprSchemable as _, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature, TryCast, Volatility,
};

use crate::expressions::{self, NodeRule};

pub(crate) const PRESERVED_CASTS: NodeRule = NodeRule {
    name: "preserved_casts",
    rewrite: |node| expressions::rewrite_node(node, |part, input| Ok(preserve_cast(part, input))),
};

fn preserve_cast(expression: Expr, input: &DFSchema) -> Transformed<Expr> {
    if let Expr::Cast(Cast { expr, field }) | Expr::TryCast(TryCast { expr, field }) = &expression
        && let Ok(from) = expr.get_type(input)
        && changes_values(
            &from,
            field.data_type(),
            matches!(expression, Expr::TryCast(_)),
        )
    {
        let identity = Identity(Signature::any(1, Volatility::Immutable));
        return Transformed::yes(ScalarUDF::from(identity).call(vec![expression]));
    }
    Transformed::no(expression)
}

fn changes_values(from: &DataType, to: &DataType, may_give_null: bool) -> bool {
    match (from, to) {
        (DataType::Timestamp(_, None), DataType::Timestamp(_, Some(zone))) => &**zone != "UTC",
        _ if may_give_null && from.is_numeric() => from != to,
        (DataType::Decimal128(_, scale), DataType::Decimal128(_, new_scale)) => new_scale < scale,
        (DataType::Decimal128(_, scale), _) => *scale > 0 && to.is_integer(),
        _ => false,
    }
}

/// Returns its argument, and so hides it from the optimiser.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Identity(Signature);

impl ScalarUDFImpl for Identity {
    fn name(&self) -> &'static str {
        "identity"
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn return_type(&self, types: &[DataType]) -> EngineResult<DataType> {
        let [own] = take_function_args(self.name(), types)?;
        Ok(own.clone())
    }

    fn return_field_from_args(&self, call: ReturnFieldArgs<'_>) -> EngineResult<FieldRef> {
        let [own] = take_function_args(self.name(), call.arg_fields)?;
        Ok(Arc::new(Field::clone(own).with_name(self.name())))
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> EngineResult<ColumnarValue> {
        let [value] = take_function_args(self.name(), call.args)?;
        Ok(value)
    }
}
