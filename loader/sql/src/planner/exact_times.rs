//! Gives a time that its column has rounded to microseconds its nanoseconds back, where it is printed, converted to text,
//! sorted, or compared with a constant that has them too.
//!
//! The column keeps its type, because a type of nanoseconds cannot hold the years 1 and 9999, which often stand for "none".

use std::cell::Cell;
use std::iter::once;
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray as _, Int64Array};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Int64Type, TimeUnit, TimestampMicrosecondType};
use datafusion::common::tree_node::{Transformed, TreeNode as _};
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::error::Result as EngineResult;
use datafusion::logical_expr::{
    BinaryExpr, Cast, Expr, ExprSchemable as _, LogicalPlan, Operator, ScalarUDFImpl as _,
    SortExpr, TryCast, binary_expr, lit,
};
use loader_rows::decode::IsoTime;

use super::TypedPlanner;
use super::leftovers::{Carrier, TablesWithLeftovers, leftovers_of, select};
use super::value_functions::ValueFunction;
use crate::array_function::ArrayFunction;
use crate::error::Error;
use crate::expressions::{self, columns_of, text_of};
use crate::table::{fine_times, times_as_text};

impl TypedPlanner {
    /// Makes a plan's sorts, comparisons and conversions to text exact. With `returns_text`, the times that it only selects
    /// become text with all their digits.
    pub(crate) fn with_exact_times(
        &self,
        plan: LogicalPlan,
        tables: &TablesWithLeftovers,
        returns_text: bool,
    ) -> Result<LogicalPlan, Error> {
        let (mut has_fine_constant, mut conversions) = (false, 0);
        expressions::for_each_with_input(&plan, |part, input| {
            has_fine_constant |= is_fine_time(part);
            conversions += usize::from(converted_time(part, input).is_some());
        })?;
        let mut outputs = plan.schema().fields().iter();
        let prints_times =
            returns_text && outputs.any(|field| fine_times::has_microseconds(field.data_type()));
        let has_sort = plan.exists(|node| Ok(sorts_times(node)))?;

        // A text with all digits would not equal the rounded text of the same time, so either all conversions are exact or none.
        if conversions > 0 {
            let exact_conversions = Cell::new(0);
            let with_texts = |part: &Expr, input: &DFSchema| {
                let text = || {
                    self.exact_text(part, input)
                        .inspect(|_| exact_conversions.update(|count| count + 1))
                };
                exact_test(part, input).or_else(text)
            };
            let exact = self.make_exact(plan.clone(), tables, prints_times, &with_texts)?;
            if exact_conversions.get() == conversions {
                return Ok(exact);
            }
        }

        Ok(match has_fine_constant || prints_times || has_sort {
            true => self.make_exact(plan, tables, prints_times, &exact_test)?,
            false => plan,
        })
    }

    /// `exact_form` returns the replacement for a part of an expression, if it has one.
    fn make_exact(
        &self,
        plan: LogicalPlan,
        tables: &TablesWithLeftovers,
        prints_times: bool,
        exact_form: &dyn Fn(&Expr, &DFSchema) -> Option<Expr>,
    ) -> EngineResult<LogicalPlan> {
        // A stream finds its limit only at the top of its plan.
        if let LogicalPlan::Limit(_) = plan {
            let below = |input| {
                self.make_exact(input, tables, prints_times, exact_form)
                    .map(Transformed::yes)
            };
            return Ok(plan.map_children(below)?.data);
        }

        let rewrite = &|node| {
            let rewritten =
                expressions::rewrite_node(node, |part, input| {
                    Ok(exact_form(&part, input)
                        .map_or_else(|| Transformed::no(part), Transformed::yes))
                })?;
            Ok(rewritten.update_data(with_exact_order))
        };
        let mut columns = columns_of(plan.schema());
        let plan = Carrier { tables, rewrite }.carry(plan)?.data;
        if plan.schema().fields().len() == columns.len() {
            return Ok(plan);
        }

        for column in columns.iter_mut().filter(|_| prints_times) {
            if let Some(leftovers) = leftovers_of(column, plan.schema()) {
                let (table, name) = column.qualified_name();
                *column = self
                    .as_text(column.clone(), leftovers)
                    .alias_qualified(table, name);
            }
        }
        select(plan, columns)
    }

    /// Lets a conversion to text or JSON write the nanoseconds of its times.
    fn exact_text(&self, conversion: &Expr, input: &DFSchema) -> Option<Expr> {
        let value = converted_time(conversion, input)?.clone();
        let leftovers = leftovers_of(&value, input)?;
        Some(match conversion {
            Expr::ScalarFunction(_) => {
                ValueFunction::Json.call(vec![self.as_text(value, leftovers)])
            }
            _ => with_all_digits(conversion.clone(), value, leftovers),
        })
    }

    fn as_text(&self, value: Expr, leftovers: Expr) -> Expr {
        let omissions = Arc::clone(&self.omissions);
        let convert = move |[values, leftovers]: [ArrayRef; 2], wanted: &DataType| {
            let leftovers = Vec::from_iter(leftovers.as_string::<i64>());
            let (texts, rounded) = times_as_text(&values, &leftovers, wanted)?;
            let kind = "times that are rounded to microseconds";
            omissions.note("the statement", kind, rounded as u64, || {
                "the rest column has them as they were written".to_owned()
            });
            Ok(texts)
        };
        ArrayFunction::typed_by_argument("times_as_text", fine_times::as_text)
            .call([value, leftovers], convert)
    }
}

fn is_fine_time(part: &Expr) -> bool {
    let time = text_of(part).and_then(IsoTime::parse);
    time.is_some_and(|time| time.nanos % 1_000 != 0)
}

/// Returns true for a value in nanoseconds that comes from a constant with such digits.
fn is_fine_bound(bound: &Expr, input: &DFSchema) -> bool {
    matches!(bound.exists(|part| Ok(is_fine_time(part))), Ok(true))
        && matches!(
            bound.get_type(input),
            Ok(DataType::Timestamp(TimeUnit::Nanosecond, _))
        )
}

/// Returns the operand of a cast of a time to text, or of a conversion of a value with times to JSON.
fn converted_time<'a>(conversion: &'a Expr, input: &DFSchema) -> Option<&'a Expr> {
    match conversion {
        Expr::Cast(Cast { expr, field }) | Expr::TryCast(TryCast { expr, field }) => {
            (*field.data_type() == DataType::Utf8 && is_in_microseconds(expr, input))
                .then_some(&**expr)
        }
        Expr::ScalarFunction(call) if call.name() == ValueFunction::Json.name() => {
            let value = call.args.first()?;
            fine_times::has_microseconds(&value.get_type(input).ok()?).then_some(value)
        }
        _ => None,
    }
}

/// Adds the missing digits to the `text` that a cast has made of a time.
fn with_all_digits(text: Expr, time: Expr, leftovers: Expr) -> Expr {
    let complete = |[texts, times, leftovers]: [ArrayRef; 3], _: &DataType| {
        let Some(times) = times.as_primitive_opt::<TimestampMicrosecondType>() else {
            return Ok(texts);
        };

        let rows = times.iter().zip(leftovers.as_string::<i64>());
        let lost = rows.map(|(micros, json)| fine_times::lost_nanos(json?, micros?));
        Ok(fine_times::with_lost_nanos(
            texts,
            times,
            &Vec::from_iter(lost),
        ))
    };
    ArrayFunction::new("with_all_digits", DataType::Utf8).call([text, time, leftovers], complete)
}

/// Lets a sort order the times within one microsecond.
fn with_exact_order(mut node: LogicalPlan) -> LogicalPlan {
    if let LogicalPlan::Sort(sort) = &mut node {
        let input = sort.input.schema();
        let with_finer_key = |key: &SortExpr| {
            let finer = leftovers_of_time(&key.expr, input)
                .map(|leftovers| key.with_expr(in_nanoseconds(key.expr.clone(), leftovers)));
            once(key.clone()).chain(finer)
        };
        sort.expr = sort.expr.iter().flat_map(with_finer_key).collect();
    }
    node
}

fn sorts_times(node: &LogicalPlan) -> bool {
    let LogicalPlan::Sort(sort) = node else {
        return false;
    };
    sort.expr
        .iter()
        .any(|key| is_in_microseconds(&key.expr, sort.input.schema()))
}

fn is_in_microseconds(value: &Expr, input: &DFSchema) -> bool {
    matches!(
        value.get_type(input),
        Ok(DataType::Timestamp(TimeUnit::Microsecond, _))
    )
}

/// Returns the leftovers of a value that is a single time.
fn leftovers_of_time(value: &Expr, input: &DFSchema) -> Option<Expr> {
    leftovers_of(value, input).filter(|_| is_in_microseconds(value, input))
}

/// Lets a comparison with a fine constant see the nanoseconds of the other operand.
///
/// A constant in whole microseconds is compared with the rounded time, because it may be one itself, such as an earlier `max`.
fn exact_test(test: &Expr, input: &DFSchema) -> Option<Expr> {
    let is_fine = |bound: &Expr| is_fine_bound(bound, input);
    let exact = |time: &Expr| {
        Some(in_nanoseconds(
            time.clone(),
            leftovers_of_time(time, input)?,
        ))
    };

    let (time, operator, bound) = match test {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) => match op.swap()? {
            _ if is_fine(right) => (&**left, *op, &**right),
            swapped if is_fine(left) => (&**right, swapped, &**left),
            _ => return None,
        },
        Expr::InList(test) if test.list.iter().any(is_fine) => {
            let (fine, whole): (Vec<_>, Vec<_>) = test.list.iter().cloned().partition(is_fine);
            let mut is_in = exact(&test.expr)?.in_list(fine, false);
            if !whole.is_empty() {
                is_in = is_in.or(Expr::clone(&test.expr).in_list(whole, false));
            }
            return Some(if test.negated { !is_in } else { is_in });
        }
        _ => return None,
    };
    let mut test = binary_expr(exact(time)?, operator, bound.clone());

    // These conditions follow from the exact one. Unlike it, they let a scan skip files.
    if matches!(operator, Operator::Eq | Operator::Lt | Operator::LtEq) {
        test = time.clone().lt_eq(bound.clone()).and(test);
    }
    if matches!(operator, Operator::Eq | Operator::Gt | Operator::GtEq) {
        let microsecond = lit(ScalarValue::DurationNanosecond(Some(1_000)));
        test = time.clone().gt(bound.clone() - microsecond).and(test);
    }
    Some(test)
}

/// A time outside the range of nanoseconds becomes the first or the last in that range, which compares alike.
fn in_nanoseconds(time: Expr, leftovers: Expr) -> Expr {
    let widen = |[times, leftovers]: [ArrayRef; 2], wanted: &DataType| {
        if times.data_type() == wanted {
            return Ok(times);
        }

        let micros = cast(&times, &DataType::Int64)?;
        let rows = micros.as_primitive::<Int64Type>().iter();
        let nanos = rows
            .zip(leftovers.as_string::<i64>())
            .map(|(micros, json)| {
                let lost = json.and_then(|json| fine_times::lost_nanos(json, micros?));
                Some(
                    micros?
                        .saturating_mul(1_000)
                        .saturating_add(lost.unwrap_or(0)),
                )
            });
        Ok(cast(&Int64Array::from_iter(nanos), wanted)?)
    };
    ArrayFunction::typed_by_argument("in_nanoseconds", fine_times::in_nanoseconds)
        .call([time, leftovers], widen)
}
