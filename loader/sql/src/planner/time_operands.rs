//! Gives the operands of an operator on times the types in which it is exact.

use datafusion::arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::error::Result as EngineResult;
use datafusion::functions::expr_fn::{date_part, round};
use datafusion::logical_expr::{Expr, ExprSchemable as _, Operator, cast, lit};
use loader_rows::decode::{IsoTime, epoch_unit};

use super::TypedPlanner;
use crate::expressions::{call_parts, text_of};
use crate::intervals::INTERVAL;
use crate::json::JSON;
use crate::statement::Conversion;
use crate::text_kinds::TextKind;
use crate::times::reading::DefaultUnit;
use crate::times::{arithmetic, nanos_per_tick};

const DIFFERENCE: DataType = DataType::Duration(TimeUnit::Microsecond);
pub(super) const LOCAL_TIME: DataType = DataType::Timestamp(TimeUnit::Microsecond, None);

/// An operand with its type.
pub(super) type Typed<'a> = (&'a Expr, &'a DataType);

const fn is_length(own: &DataType) -> bool {
    matches!(own, DataType::Duration(_) | DataType::Interval(_))
}

const fn is_point(own: &DataType) -> bool {
    matches!(own, DataType::Date32 | DataType::Timestamp(..))
}

fn has_size_of_epoch(number: &ScalarValue) -> bool {
    matches!(number, ScalarValue::Int64(Some(number)) if epoch_unit(*number).is_some())
}

fn is_now(value: &Expr) -> bool {
    matches!(value, Expr::ScalarFunction(call) if call.name() == "now")
}

/// Returns true if adding an interval or a difference to a time of this type cannot lose digits.
fn is_in_whole_ticks((length, own): Typed<'_>, time: &DataType) -> bool {
    let tick = nanos_per_tick(time);
    match length {
        _ if tick <= nanos_per_tick(own).max(1_000) => true,
        Expr::Literal(ScalarValue::IntervalMonthDayNano(Some(interval)), _) => {
            i128::from(interval.nanoseconds) % tick == 0
        }
        // A text such as `n || ' days'`.
        Expr::Cast(text) => {
            let unit = if let Expr::BinaryExpr(joined) = &*text.expr {
                &joined.right
            } else {
                &text.expr
            };
            text_of(unit).is_some_and(|unit| {
                ["day", "week", "month", "year"]
                    .iter()
                    .any(|name| unit.to_lowercase().trim_end_matches('s').ends_with(name))
            })
        }
        _ => false,
    }
}

impl TypedPlanner {
    /// Converts a value that is or meets a time. Returns `None` if it needs no conversion for that.
    pub(super) fn time_operand(
        &self,
        operator: Operator,
        (value, own): Typed<'_>,
        (other, others): Typed<'_>,
        schema: &DFSchema,
    ) -> EngineResult<Option<Expr>> {
        use DataType::{Date32, Timestamp};
        let is_sum = matches!(operator, Operator::Plus | Operator::Minus);
        if operator.is_numerical_operators() && !is_sum {
            return Ok(None);
        }
        let to = match (own, others) {
            _ if let Some(text) = text_of(value) => match (IsoTime::parse(text), others) {
                (None, _) if is_length(others) || (is_sum && is_point(others)) => INTERVAL,
                (Some(_), _) if is_sum && is_length(others) => self.instant(TimeUnit::Microsecond),
                (Some(time), Timestamp(_, zone))
                    if is_sum || time.nanos % nanos_per_tick(others) != 0 =>
                {
                    Timestamp(TimeUnit::Nanosecond, zone.clone())
                }
                (Some(_), Date32) if is_sum => Date32,
                _ => return Ok(None),
            },
            _ if own.is_string() => {
                let Some(to) = self.time_type_of_text(operator, (value, own), (other, others))
                else {
                    return Ok(None);
                };
                return Ok(Some(self.parsed(
                    self.convert(Conversion::Text, value.clone(), other, schema)?,
                    to,
                )));
            }
            _ if own.is_numeric() && value.as_literal().is_none_or(has_size_of_epoch) => {
                let is_epoch = if is_sum {
                    is_length(others)
                        || (operator == Operator::Minus && matches!(others, Timestamp(..)))
                } else {
                    is_point(others) || text_of(other).and_then(IsoTime::parse).is_some()
                };
                let default = if *others == Date32 {
                    DefaultUnit::Days
                } else {
                    DefaultUnit::None
                };
                return Ok(is_epoch.then(|| self.epoch_instant(value.clone(), default)));
            }
            (Date32, Timestamp(_, zone)) if is_now(other) => {
                Timestamp(TimeUnit::Microsecond, zone.clone())
            }
            // `DataFusion` would take the date's midnight in UTC, and in nanoseconds.
            (Date32, Timestamp(..)) => others.clone(),
            // Nanoseconds end in 2262, and people write 9999-12-31 for "never".
            (
                Timestamp(TimeUnit::Nanosecond, zone),
                Timestamp(TimeUnit::Microsecond, _) | Date32,
            ) if is_now(value) => Timestamp(TimeUnit::Microsecond, zone.clone()),
            (Date32, _) if is_length(others) && !is_in_whole_ticks((other, others), own) => {
                LOCAL_TIME
            }
            (Timestamp(_, zone), _)
                if is_length(others) && !is_in_whole_ticks((other, others), own) =>
            {
                Timestamp(TimeUnit::Microsecond, zone.clone())
            }
            (Timestamp(unit, zone), Timestamp(_, others @ Some(_))) if is_sum && zone != others => {
                Timestamp(*unit, others.clone())
            }
            _ => return Ok(None),
        };
        Ok(Some(cast(value.clone(), to)))
    }

    /// If one of these values is a time, converts the others as for a comparison with it.
    pub(super) fn unify_times(
        &self,
        values: &mut [&mut Expr],
        schema: &DFSchema,
    ) -> EngineResult<()> {
        if values.iter().any(|value| !is_now(value)) {
            for now in values.iter_mut().filter(|value| is_now(value)) {
                **now = cast(now.clone(), self.instant(TimeUnit::Microsecond));
            }
        }
        let types = Vec::from_iter(
            values
                .iter()
                .map(|value| value.get_type(schema).unwrap_or(DataType::Null)),
        );
        let Some(time) = types
            .iter()
            .find(|own| matches!(own, DataType::Timestamp(..)))
        else {
            return Ok(());
        };
        for (value, own) in values.iter_mut().zip(&types) {
            if let Some(converted) =
                self.time_operand(Operator::Eq, (value, own), (&Expr::default(), time), schema)?
            {
                **value = converted;
            }
        }
        Ok(())
    }

    /// Returns the type that text or JSON takes beside `other`, if that is a date or an instant.
    fn time_type_of_text(
        &self,
        operator: Operator,
        (value, own): Typed<'_>,
        (other, others): Typed<'_>,
    ) -> Option<DataType> {
        let kinds = || self.text_kinds.of([value]);
        let is_sum = operator.is_numerical_operators();
        let is_date = || kinds().has(TextKind::Date) && !kinds().has_clock();
        let is_instant = match others {
            _ if !is_sum => {
                matches!(others, DataType::Timestamp(..))
                    || ((*others == DataType::Date32 || others.is_numeric()) && kinds().has_clock())
            }
            _ if is_length(others) => true,
            _ if is_date() => return Some(DataType::Date32),
            _ if others.is_string() && *own != JSON && operator == Operator::Minus => {
                kinds().has_times() || !self.text_kinds.of([value, other]).has(TextKind::Number)
            }
            _ => others.is_temporal() || kinds().has_times(),
        };
        is_instant.then(|| self.instant(TimeUnit::Microsecond))
    }
}

/// Plans a multiple or a fraction of an interval or of a difference.
pub(super) fn scaled_length(left: Typed<'_>, operator: Operator, right: Typed<'_>) -> Option<Expr> {
    let ((length, own), (factor, others)) = match operator {
        Operator::Multiply if is_length(right.1) => (right, left),
        Operator::Multiply | Operator::Divide if is_length(left.1) => (left, right),
        _ => return None,
    };
    let result = if matches!(own, DataType::Duration(_)) {
        DIFFERENCE
    } else {
        INTERVAL
    };
    others
        .is_numeric()
        .then(|| arithmetic::scaled(length.clone(), operator, factor.clone(), result))
}

/// Computes a mean, a percentile or an absolute value of times or lengths in microseconds.
pub(super) fn statistic(mut call: Expr, schema: &DFSchema) -> Expr {
    let Some((name, [value, ..])) = call_parts(&mut call) else {
        return call;
    };
    let result = match value.get_type(schema) {
        Ok(DataType::Duration(TimeUnit::Microsecond | TimeUnit::Nanosecond)) if name == "avg" => {
            return call;
        }
        Ok(DataType::Timestamp(_, zone)) => DataType::Timestamp(TimeUnit::Microsecond, zone),
        Ok(own) if is_length(&own) => DIFFERENCE,
        _ => return call,
    };
    *value = date_part(lit("epoch"), value.clone());
    cast(cast(round(vec![call * lit(1e6)]), DataType::Int64), result)
}
