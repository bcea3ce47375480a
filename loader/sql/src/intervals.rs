//! Makes intervals and differences of times compare and split as in Postgres and `DuckDB`.
//!
//! Arrow compares an interval's months, then its days, then its time. A difference of times has only a time, so it would
//! be shorter than any interval with a day. Here a difference is split into days and a time, and intervals compare by their
//! length, with 24 hours to a day and 30 days to a month.

mod extremes;
mod keys;

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray as _};
use datafusion::arrow::compute;
use datafusion::arrow::datatypes::{
    DataType, Field, FieldRef, Int64Type, IntervalMonthDayNano, IntervalMonthDayNanoType,
    IntervalUnit, TimeUnit,
};
use datafusion::arrow::error::ArrowError;
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::common::{DFSchema, internal_err};
use datafusion::error::Result as EngineResult;
use datafusion::functions::expr_fn::{date_part, round};
use datafusion::logical_expr::expr::{
    AggregateFunction, InSubquery, ScalarFunction, SetComparison,
};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ExprSchemable as _, LogicalPlan, LogicalPlanBuilder, Operator,
    ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, SortExpr, Volatility,
    WindowFrameBound, WindowFrameUnits, binary_expr, cast, lit, when,
};

use self::extremes::Extreme;
use crate::expressions::{self, NodeRule};

pub(crate) const INTERVAL: DataType = DataType::Interval(IntervalUnit::MonthDayNano);
const LENGTH_FUNCTION: &str = "interval_length";
const NANOS_PER_DAY: i128 = 86_400_000_000_000;
const DAYS_PER_MONTH: i128 = 30;
/// The seconds by which the `epoch` of a year, 365.25 days, exceeds that of twelve months.
const YEAR_SURPLUS_SECONDS: f64 = 5.25 * 86_400.0;

/// It must follow type coercion, which casts a difference that meets an interval.
pub(crate) const INTERVAL_LENGTHS: NodeRule = NodeRule {
    name: "interval_lengths",
    rewrite: rewrite_node,
};

/// Replaces a `range` without distances by the equal frame of `groups`, because type coercion refuses a range of intervals.
pub(crate) fn frames_by_groups(node: LogicalPlan) -> EngineResult<Transformed<LogicalPlan>> {
    expressions::rewrite_node(node, |mut part, input| {
        if let Expr::WindowFunction(call) = &mut part
            && let Some(key) = call.params.order_by.first()
            && (is_interval(&key.expr, input) || is_difference(&key.expr, input))
            && call.params.window_frame.units == WindowFrameUnits::Range
            && !is_distance(&call.params.window_frame.start_bound)
            && !is_distance(&call.params.window_frame.end_bound)
        {
            call.params.window_frame.units = WindowFrameUnits::Groups;
            return Ok(Transformed::yes(part));
        }
        Ok(Transformed::no(part))
    })
}

fn is_distance(bound: &WindowFrameBound) -> bool {
    !bound.is_unbounded() && *bound != WindowFrameBound::CurrentRow
}

fn rewrite_node(node: LogicalPlan) -> EngineResult<Transformed<LogicalPlan>> {
    let mut rewritten = expressions::rewrite_node(node, rewrite)?;
    if let LogicalPlan::Sort(sort) = &mut rewritten.data {
        rewritten.transformed |= sort_by_length(&mut sort.expr, sort.input.schema());
    }
    if let LogicalPlan::Join(join) = &mut rewritten.data {
        for (left, right) in join
            .on
            .iter_mut()
            .filter(|(left, _)| is_interval(left, join.left.schema()))
        {
            *left = length(left.clone());
            *right = length(right.clone());
            join.join_constraint = datafusion::common::JoinConstraint::On;
            rewritten.transformed = true;
        }
    }
    rewritten.transform_data(keys::rewrite_node)
}

fn rewrite(mut expression: Expr, input: &DFSchema) -> EngineResult<Transformed<Expr>> {
    if let Expr::Cast(conversion) = &expression
        && is_difference(&conversion.expr, input)
        && is_interval(&expression, input)
    {
        return Ok(Transformed::yes(
            IntervalForm::Justified.call(*conversion.expr.clone()),
        ));
    }
    if compares_intervals(&expression, input) {
        return expression.map_children(|operand| Ok(Transformed::yes(length(operand))));
    }

    let is_changed = match &mut expression {
        Expr::ScalarFunction(call) if let Some(replaced) = rewrite_call(call, input)? => {
            return Ok(Transformed::yes(replaced));
        }
        Expr::Case(case) if case.expr.iter().any(|value| is_interval(value, input)) => {
            let choices = case.when_then_expr.iter_mut().map(|(choice, _)| choice);
            for operand in choices.chain(&mut case.expr) {
                **operand = length(*operand.clone());
            }
            true
        }
        Expr::InSubquery(InSubquery { expr, subquery, .. })
        | Expr::SetComparison(SetComparison { expr, subquery, .. })
            if is_interval(expr, input) =>
        {
            **expr = length(*expr.clone());
            let values = Arc::clone(&subquery.subquery);
            let lengths = values
                .schema()
                .columns()
                .into_iter()
                .map(|column| length(column.into()).alias("length"));
            subquery.subquery =
                Arc::new(LogicalPlanBuilder::from(values).project(lengths)?.build()?);
            true
        }
        Expr::AggregateFunction(call) => rewrite_aggregate(call, input),
        Expr::WindowFunction(call) => {
            let extreme = extreme_of(call.fun.name(), &call.params.args, input);
            if let Some(extreme) = extreme {
                call.fun = extreme.function().into();
            }
            let is_count = call.fun.name() == "count";
            extreme.is_some()
                | (is_count && replace_by_lengths(&mut call.params.args, input))
                | replace_by_lengths(&mut call.params.partition_by, input)
                | sort_by_length(&mut call.params.order_by, input)
        }
        _ => false,
    };
    Ok(Transformed::new_transformed(expression, is_changed))
}

fn is_interval(value: &Expr, input: &DFSchema) -> bool {
    matches!(value.get_type(input), Ok(INTERVAL))
}

fn is_difference(value: &Expr, input: &DFSchema) -> bool {
    matches!(value.get_type(input), Ok(DataType::Duration(_)))
}

fn compares_intervals(expression: &Expr, input: &DFSchema) -> bool {
    use Operator::{Eq, Gt, GtEq, IsDistinctFrom, IsNotDistinctFrom, Lt, LtEq, NotEq};
    let first = match expression {
        Expr::BinaryExpr(binary)
            if matches!(
                binary.op,
                Eq | NotEq | Lt | LtEq | Gt | GtEq | IsDistinctFrom | IsNotDistinctFrom
            ) =>
        {
            &binary.left
        }
        Expr::Between(between) => &between.expr,
        Expr::InList(list) => &list.expr,
        _ => return false,
    };
    is_interval(first, input)
}

/// Returns an interval of the same length, in a form that Arrow orders correctly.
fn length(interval: Expr) -> Expr {
    IntervalForm::Length.call(interval)
}

/// Replaces the intervals among these values, and returns true if there was one.
fn replace_by_lengths<'a>(
    values: impl IntoIterator<Item = &'a mut Expr>,
    input: &DFSchema,
) -> bool {
    let mut is_changed = false;
    for value in values.into_iter().filter(|value| is_interval(value, input)) {
        *value = length(value.clone());
        is_changed = true;
    }
    is_changed
}

fn sort_by_length(keys: &mut [SortExpr], input: &DFSchema) -> bool {
    replace_by_lengths(keys.iter_mut().map(|key| &mut key.expr), input)
}

fn extreme_of(function: &str, arguments: &[Expr], input: &DFSchema) -> Option<Extreme> {
    match (function, arguments) {
        ("min", [value]) if is_interval(value, input) => Some(Extreme::Shortest),
        ("max", [value]) if is_interval(value, input) => Some(Extreme::Longest),
        _ => None,
    }
}

/// Returns true if the call has changed.
fn rewrite_aggregate(call: &mut AggregateFunction, input: &DFSchema) -> bool {
    if let Some(extreme) = extreme_of(call.func.name(), &call.params.args, input) {
        call.func = extreme.function();
        return true;
    }
    if call.params.distinct {
        // Other functions return their arguments, which must keep their months.
        return call.func.name() == "count" && replace_by_lengths(&mut call.params.args, input);
    }
    sort_by_length(&mut call.params.order_by, input)
}

fn rewrite_call(call: &ScalarFunction, input: &DFSchema) -> EngineResult<Option<Expr>> {
    Ok(Some(match (call.name(), &call.args[..]) {
        ("date_part", [part, value]) if is_difference(value, input) => {
            extract(part, IntervalForm::Justified.call(value.clone()))
        }
        ("date_part", [part, value]) if is_interval(value, input) => extract(part, value.clone()),
        ("nullif", [value, other]) if is_interval(value, input) => {
            let differs = binary_expr(
                length(value.clone()),
                Operator::IsDistinctFrom,
                length(other.clone()),
            );
            when(differs, value.clone()).end()?
        }
        ("greatest" | "least", [first, others @ ..]) if is_interval(first, input) => {
            let extreme = call
                .func
                .call(call.args.iter().cloned().map(length).collect());
            let mut choice =
                datafusion::logical_expr::case(extreme).when(length(first.clone()), first.clone());
            for other in others {
                choice = choice.when(length(other.clone()), other.clone());
            }
            choice.end()?
        }
        _ => return Ok(None),
    }))
}

/// Returns a part of an interval. `DataFusion` gives a year 360 days, and drops the fraction of more than two seconds.
fn extract(part: &Expr, interval: Expr) -> Expr {
    let name = part
        .as_literal()
        .and_then(|part| part.try_as_str()?)
        .unwrap_or_default();
    let seconds = date_part(lit("epoch"), IntervalForm::Seconds.call(interval.clone()));
    let nanos = cast(round(vec![seconds * lit(1e9)]), DataType::Int64);
    match &*name.trim_matches(['\'', '"']).to_lowercase() {
        "epoch" => {
            let years = cast(date_part(lit("year"), interval.clone()), DataType::Float64);
            date_part(part.clone(), interval) + years * lit(YEAR_SURPLUS_SECONDS)
        }
        "millisecond" | "milliseconds" | "ms" => cast(nanos / lit(1_000_000_i64), DataType::Int32),
        "microsecond" | "microseconds" | "us" => cast(nanos / lit(1_000_i64), DataType::Int32),
        _ => date_part(part.clone(), interval),
    }
}

pub(crate) fn justify_hours() -> Arc<ScalarUDF> {
    Arc::new(IntervalForm::Justified.function())
}

/// A form into which an interval is brought.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum IntervalForm {
    /// With whole days taken out of its time.
    Justified,
    /// With its months turned into days too.
    Length,
    /// Only its seconds and their fraction.
    Seconds,
}

impl IntervalForm {
    fn function(self) -> ScalarUDF {
        IntervalFunction {
            form: self,
            signature: Signature::any(1, Volatility::Immutable),
        }
        .into()
    }

    fn call(self, value: Expr) -> Expr {
        self.function().call(vec![value])
    }

    fn apply(self, interval: IntervalMonthDayNano) -> Result<IntervalMonthDayNano, ArrowError> {
        let nanos = i128::from(interval.days) * NANOS_PER_DAY + i128::from(interval.nanoseconds);
        match self {
            Self::Seconds => split(0, nanos % 60_000_000_000),
            Self::Justified => split(interval.months, nanos),
            Self::Length => split(0, length_in_nanos(interval)),
        }
    }
}

fn length_in_nanos(interval: IntervalMonthDayNano) -> i128 {
    let days = i128::from(interval.months) * DAYS_PER_MONTH + i128::from(interval.days);
    days * NANOS_PER_DAY + i128::from(interval.nanoseconds)
}

/// Splits a time into days and a rest with the same sign.
fn split(months: i32, nanos: i128) -> Result<IntervalMonthDayNano, ArrowError> {
    match (
        (nanos / NANOS_PER_DAY).try_into(),
        (nanos % NANOS_PER_DAY).try_into(),
    ) {
        (Ok(days), Ok(rest)) => Ok(IntervalMonthDayNano::new(months, days, rest)),
        _ => Err(ArrowError::ArithmeticOverflow(
            "an interval has more than 2^31 days".to_owned(),
        )),
    }
}

/// Takes an interval or a difference of times, and returns an interval whose time is less than a day.
#[derive(Debug, PartialEq, Eq, Hash)]
struct IntervalFunction {
    form: IntervalForm,
    signature: Signature,
}

impl ScalarUDFImpl for IntervalFunction {
    fn name(&self) -> &'static str {
        match self.form {
            IntervalForm::Justified => "justify_hours",
            IntervalForm::Length => LENGTH_FUNCTION,
            IntervalForm::Seconds => "interval_seconds",
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> EngineResult<DataType> {
        Ok(INTERVAL)
    }

    fn return_field_from_args(&self, call: ReturnFieldArgs<'_>) -> EngineResult<FieldRef> {
        let is_nullable = call.arg_fields.iter().any(|field| field.is_nullable());
        Ok(Arc::new(Field::new(self.name(), INTERVAL, is_nullable)))
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> EngineResult<ColumnarValue> {
        let [value] = &call.args[..] else {
            return internal_err!("{} takes one value", self.name());
        };
        let values = value.to_array(call.number_rows)?;
        let converted: ArrayRef = if let DataType::Duration(unit) = values.data_type() {
            let nanos_per_unit = match unit {
                TimeUnit::Second => 1_000_000_000,
                TimeUnit::Millisecond => 1_000_000,
                TimeUnit::Microsecond => 1_000,
                TimeUnit::Nanosecond => 1,
            };
            let counts = compute::cast(&values, &DataType::Int64)?;
            let as_interval = |count| split(0, i128::from(count) * nanos_per_unit);
            Arc::new(
                counts
                    .as_primitive::<Int64Type>()
                    .try_unary::<_, IntervalMonthDayNanoType, _>(as_interval)?,
            )
        } else {
            let intervals = compute::cast(&values, &INTERVAL)?;
            let intervals = intervals.as_primitive::<IntervalMonthDayNanoType>();
            Arc::new(
                intervals.try_unary::<_, IntervalMonthDayNanoType, _>(|interval| {
                    self.form.apply(interval)
                })?,
            )
        };
        Ok(ColumnarValue::Array(converted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_are_ordered_whatever_their_parts_and_signs() {
        let ascending = [
            (0, -31, 0),
            (-1, 0, 0),
            (0, 0, -25),
            (0, -1, 1),
            (0, 1, -25),
            (0, 1, 0),
            (0, 0, 25),
            (1, 0, 0),
            (0, 31, 0),
        ];
        let lengths = ascending.map(|(months, days, hours)| {
            let interval = IntervalMonthDayNano::new(months, days, hours * 3_600_000_000_000);
            IntervalForm::Length.apply(interval).unwrap()
        });
        assert!(lengths.is_sorted_by(|one, next| one < next), "{lengths:?}");
        assert!(
            IntervalForm::Length
                .apply(IntervalMonthDayNano::MAX)
                .is_err()
        );
    }
}
