//! Gives the quotients, means and products of decimals enough digits.
//!
//! Arrow gives a quotient only four more places than its dividend, so that `3 / 100000::numeric` would be 0.

use datafusion::arrow::datatypes::DataType;
use datafusion::common::DFSchema;
use datafusion::logical_expr::{Expr, ExprSchemable as _, Operator, binary_expr, cast};

use crate::expressions::call_parts;

/// The places that Arrow adds to a dividend's.
const ADDED_PLACES: i8 = 4;
/// The places of a quotient, which leave 22 digits before the point.
const PLACES: i8 = 16;
/// The places up to which a product stays exact. With more, it would overflow at everyday sizes.
const MAX_EXACT_PLACES: i8 = 18;

/// The type of very large whole numbers, whose quotients need the digits before the point more than those after it.
const HUGE: DataType = DataType::Decimal128(38, 0);

/// Returns the number of places of a decimal or an integer.
fn places(own: &DataType) -> Option<i8> {
    match own {
        DataType::Decimal128(_, places) => Some(*places),
        _ => own.is_integer().then_some(0),
    }
}

/// Plans the operation in 256 bits if it is on decimals, and Arrow's own result would be too coarse or too fine.
pub(super) fn widened(
    left: &Expr,
    operator: Operator,
    right: &Expr,
    schema: &DFSchema,
) -> Option<Expr> {
    let left_type = left.get_type(schema).ok()?;
    let right_type = right.get_type(schema).ok()?;
    if (left_type.is_integer() && right_type.is_integer()) || left_type == HUGE {
        return None;
    }

    let left_places = places(&left_type)?;
    let right_places = places(&right_type)?;
    let (computed_places, result_places) = match operator {
        Operator::Divide => (left_places.max(PLACES), left_places.max(PLACES)),
        Operator::Multiply if left_places + right_places > MAX_EXACT_PLACES => {
            (left_places, left_places.max(right_places).max(PLACES))
        }
        _ => return None,
    };

    let wide = |value: &Expr, places| cast(value.clone(), DataType::Decimal256(60, places));
    let result = binary_expr(
        wide(left, computed_places),
        operator,
        wide(right, right_places),
    );
    Some(cast(result, DataType::Decimal128(38, result_places)))
}

/// Gives `avg` of a decimal as many places as a quotient has, and returns any other call as it is.
pub(super) fn with_fine_mean(mut call: Expr, schema: &DFSchema) -> Expr {
    let fine = PLACES - ADDED_PLACES;
    if let Some(("avg" | "mean", [value])) = call_parts(&mut call)
        && let Ok(own @ DataType::Decimal128(_, places)) = value.get_type(schema)
        && places < fine
        && own != HUGE
    {
        *value = cast(value.clone(), DataType::Decimal128(38, fine));
    }
    call
}
