//! Reads times and computes with them as Postgres does, where Arrow fails or has no operation.

pub(crate) mod arithmetic;
pub(crate) mod fine_bounds;
mod nanos;
pub(crate) mod reading;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::DFSchema;
use datafusion::common::tree_node::Transformed;
use datafusion::error::Result as EngineResult;
use datafusion::functions::expr_fn::date_part;
use datafusion::logical_expr::{
    BinaryExpr, Cast, Expr, ExprSchemable as _, Operator, TryCast, lit,
};

pub(crate) use self::nanos::{Zone, nanos_per_tick};
use self::reading::{NonTimes, TimeReader};
use crate::expressions::{self, NodeRule};

/// It must follow type coercion, which inserts most casts.
pub(crate) const TIME_OPERATIONS: NodeRule = NodeRule {
    name: "time_operations",
    rewrite: |node| {
        expressions::rewrite_node(node, |part, input| {
            Ok(replacement(&part, input)?.map_or_else(|| Transformed::no(part), Transformed::yes))
        })
    },
};

/// Returns true for instants whose clock may differ from UTC.
pub(crate) fn is_zoned(time: &DataType) -> bool {
    matches!(time, DataType::Timestamp(_, Some(zone)) if &**zone != "UTC")
}

fn replacement(expression: &Expr, input: &DFSchema) -> EngineResult<Option<Expr>> {
    use DataType::{Date32, Interval, Timestamp, Utf8};
    Ok(Some(match expression {
        Expr::Cast(Cast { expr, field }) | Expr::TryCast(TryCast { expr, field }) => {
            let (value, to) = (*expr.clone(), field.data_type());
            match (expr.get_type(input), to) {
                (Ok(Utf8), Timestamp(..) | Date32) => {
                    let non_times = if matches!(expression, Expr::Cast(_)) {
                        NonTimes::Fail
                    } else {
                        NonTimes::Null
                    };
                    TimeReader {
                        zone: Zone::of(to)?,
                        non_times,
                    }
                    .of_text(value, to.clone())
                }
                (Ok(Timestamp(_, None)), _) if is_zoned(to) => {
                    arithmetic::instant_on_clock(value, to.clone())
                }
                _ => return Ok(None),
            }
        }
        Expr::BinaryExpr(BinaryExpr {
            left,
            op: op @ (Operator::Plus | Operator::Minus),
            right,
        }) => match (left.get_type(input), right.get_type(input)) {
            (Ok(time), Ok(Interval(_))) if is_zoned(&time) => {
                arithmetic::shifted(*left.clone(), *op, *right.clone(), time)
            }
            (Ok(Interval(_)), Ok(time)) if is_zoned(&time) => {
                arithmetic::shifted(*right.clone(), *op, *left.clone(), time)
            }
            _ => return Ok(None),
        },
        Expr::ScalarFunction(call)
            if let ("date_part", [part, time]) = (call.name(), &call.args[..])
                && matches!(time.get_type(input), Ok(Timestamp(..) | Date32)) =>
        {
            let year = date_part(lit("year"), time.clone());
            match &*expressions::text_of(part)
                .unwrap_or_default()
                .to_lowercase()
            {
                "decade" => year / lit(10),
                "century" => (year + lit(99)) / lit(100),
                "millennium" => (year + lit(999)) / lit(1_000),
                _ => return Ok(None),
            }
        }
        _ => return Ok(None),
    }))
}
