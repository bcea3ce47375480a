//! Keeps the casts that change values.
//!
//! `DataFusion` turns `cast(a) < b` into `a < cast(b)`. That is wrong if the cast rounds or gives null.

use datafusion::arrow::datatypes::DataType;
use datafusion::common::DFSchema;
use datafusion::common::tree_node::Transformed;
use datafusion::logical_expr::{Cast, Expr, ExprSchemable as _, TryCast};

use crate::array_function::ArrayFunction;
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
        let own = field.data_type().clone();
        return Transformed::yes(opaque(expression, own));
    }
    Transformed::no(expression)
}

/// Wraps a value in a call, into which the optimiser does not look.
pub(crate) fn opaque(value: Expr, own: DataType) -> Expr {
    ArrayFunction::new("identity", own).call([value], |[values], _| Ok(values))
}

fn changes_values(from: &DataType, to: &DataType, may_give_null: bool) -> bool {
    match (from, to) {
        _ if may_give_null && from.is_numeric() => from != to,
        (DataType::Decimal128(_, scale), DataType::Decimal128(_, new_scale)) => new_scale < scale,
        (DataType::Decimal128(_, scale), _) => *scale > 0 && to.is_integer(),
        _ => false,
    }
}
