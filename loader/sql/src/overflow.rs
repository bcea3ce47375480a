//! Turns the overflow of an integer into an error, where `DataFusion` would wrap around.

use std::sync::Arc;

use datafusion::arrow::compute::kernels::numeric;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, ScalarValue, internal_err};
use datafusion::error::Result as EngineResult;
use datafusion::logical_expr::{
    BinaryExpr, ColumnarValue, Expr, ExprSchemable as _, LogicalPlan, Operator, Projection,
    ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility, cast,
    lit,
};
use datafusion::physical_expr_common::datum;

use crate::error::Error;
use crate::expressions::{self, NodeRule};

/// The type in which sums are computed. It holds any 64-bit integer, and has 128 bits.
const WIDE: DataType = DataType::Decimal128(20, 0);
/// The digits of a decimal of which ten billion values still add up within 128 bits.
const MAX_NARROW_DIGITS: u8 = 28;

/// Checks `+`, `-`, `*` and `sum` of integers and `sum` of long decimals, and keeps their types.
///
/// It must follow type coercion. Until then, a `case` or a `union` reports the type of its first branch.
pub(crate) const OVERFLOW_CHECKS: NodeRule = NodeRule {
    name: "overflow_checks",
    rewrite: check_node,
};

fn check_node(node: LogicalPlan) -> EngineResult<Transformed<LogicalPlan>> {
    let wanted = Arc::clone(node.schema());
    let checked = expressions::rewrite_node(node, |part, input| {
        check_operator(part, input)?.transform_data(|part| widen_sum(part, input))
    })?;
    match checked.data {
        LogicalPlan::Aggregate(_) | LogicalPlan::Window(_) if checked.transformed => {
            checked.map_data(|node| cast_columns(node.recompute_schema()?, &wanted))
        }
        _ => Ok(checked),
    }
}

/// Gives the columns of `node` the `wanted` types. The cast of a widened sum fails if it does not fit.
fn cast_columns(node: LogicalPlan, wanted: &DFSchema) -> EngineResult<LogicalPlan> {
    let columns = wanted.iter().map(|(table, field)| {
        let value = Expr::from((table, field)).cast_to(field.data_type(), node.schema())?;
        Ok(match value {
            Expr::Cast(_) => value.alias(field.name()),
            column => column,
        })
    });
    let columns = columns.collect::<EngineResult<_>>()?;
    Ok(LogicalPlan::Projection(Projection::try_new(
        columns,
        Arc::new(node),
    )?))
}

fn integer_type(value: &Expr, input: &DFSchema) -> Option<DataType> {
    value.get_type(input).ok().filter(DataType::is_integer)
}

fn check_operator(expression: Expr, input: &DFSchema) -> EngineResult<Transformed<Expr>> {
    let (left, operator, right) = match expression {
        Expr::BinaryExpr(BinaryExpr { left, op, right })
            if matches!(op, Operator::Plus | Operator::Minus | Operator::Multiply)
                && integer_type(&left, input).is_some()
                && integer_type(&right, input).is_some() =>
        {
            (*left, op, *right)
        }
        Expr::Negative(value) if let Some(found) = integer_type(&value, input) => {
            (lit(ScalarValue::new_zero(&found)?), Operator::Minus, *value)
        }
        other => return Ok(Transformed::no(other)),
    };
    let function = ScalarUDF::from(CheckedOperator {
        operator,
        signature: Signature::any(2, Volatility::Immutable),
    });
    Ok(Transformed::yes(function.call(vec![left, right])))
}

fn widen_sum(mut expression: Expr, input: &DFSchema) -> EngineResult<Transformed<Expr>> {
    let argument = match &mut expression {
        Expr::AggregateFunction(call) if call.func.name() == "sum" => call.params.args.first_mut(),
        Expr::WindowFunction(call) if call.fun.name() == "sum" => {
            // `DataFusion` computes a sliding sum of distinct values only in 64 bits, where it wraps around.
            if call.params.distinct && !call.params.window_frame.is_ever_expanding() {
                return Err(Error::refused(
                    "sum(distinct …) over a sliding frame is not supported",
                    "begin the frame at `unbounded preceding`, or join the table with itself",
                )
                .into());
            }
            call.params.args.first_mut()
        }
        _ => None,
    };
    let Some(value) = argument else {
        return Ok(Transformed::no(expression));
    };

    let wide = match value.get_type(input) {
        Ok(found) if found.is_integer() => WIDE,
        Ok(DataType::Decimal128(digits, scale)) if digits > MAX_NARROW_DIGITS => {
            DataType::Decimal256(digits, scale)
        }
        _ => return Ok(Transformed::no(expression)),
    };
    *value = cast(value.clone(), wide);
    Ok(Transformed::yes(expression))
}

/// An operator on two integers of the same type that fails if the result does not fit that type.
#[derive(Debug, PartialEq, Eq, Hash)]
struct CheckedOperator {
    operator: Operator,
    signature: Signature,
}

impl ScalarUDFImpl for CheckedOperator {
    fn name(&self) -> &'static str {
        match self.operator {
            Operator::Plus => "checked_add",
            Operator::Minus => "checked_subtract",
            _ => "checked_multiply",
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[DataType]) -> EngineResult<DataType> {
        Ok(types.first().cloned().unwrap_or(DataType::Null))
    }

    fn return_field_from_args(&self, call: ReturnFieldArgs<'_>) -> EngineResult<FieldRef> {
        let [left, right] = call.arg_fields else {
            return internal_err!("{} takes two values", self.name());
        };
        let is_nullable = left.is_nullable() || right.is_nullable();
        Ok(Arc::new(Field::new(
            self.name(),
            left.data_type().clone(),
            is_nullable,
        )))
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> EngineResult<ColumnarValue> {
        let [left, right] = &call.args[..] else {
            return internal_err!("{} takes two values", self.name());
        };
        let kernel = match self.operator {
            Operator::Plus => numeric::add,
            Operator::Minus => numeric::sub,
            _ => numeric::mul,
        };
        datum::apply(left, right, kernel)
    }
}
