//! Applies a [`Conversion`] to an operand whose type needs it.

use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::{DFSchema, plan_err};
use datafusion::error::Result as EngineResult;
use datafusion::functions::expr_fn::{character_length, nullif, regexp_replace, to_local_time};
use datafusion::functions_nested::expr_fn::{
    array_element, array_length, array_to_string, cardinality, map_extract,
};
use datafusion::logical_expr::{Expr, ExprSchemable as _, cast, lit, try_cast};
use datafusion_functions_json::functions::json_union_to_text;

use super::comparisons::PARAMETER_TEXT;
use super::time_operands::{LOCAL_TIME, statistic};
use super::value_functions::ValueFunction;
use super::{TypedPlanner, decimals};
use crate::expressions::text_of;
use crate::json::JSON;
use crate::statement::Conversion;
use crate::times::arithmetic::age;
use crate::times::reading::{DefaultUnit, NonTimes};

fn with_spelling(number: Expr, spelling: &str) -> Expr {
    let notes = BTreeMap::from([(PARAMETER_TEXT.to_owned(), spelling.to_owned())]);
    match number {
        Expr::Literal(number, _) => Expr::Literal(number, Some(notes.into())),
        other => other,
    }
}

impl TypedPlanner {
    pub(super) fn instant(&self, unit: TimeUnit) -> DataType {
        DataType::Timestamp(unit, Some(Arc::clone(&self.zone)))
    }

    pub(super) fn convert(
        &self,
        conversion: Conversion,
        value: Expr,
        second: &Expr,
        schema: &DFSchema,
    ) -> EngineResult<Expr> {
        use Conversion as C;
        Ok(match (conversion, value.get_type(schema)) {
            (C::Alike, _) => self.with_alike_operands(value, schema)?,
            (C::Parameter, _) => with_spelling(value, text_of(second).unwrap_or_default()),
            (C::Places, _) => match value
                .as_literal()
                .map(|places| places.cast_to(&DataType::Int32))
            {
                Some(Ok(places)) => lit(places),
                _ => value,
            },
            (C::PlainZero, Ok(DataType::Float64)) => value + lit(0.0),
            (C::PlainZero, _) => value,
            (C::Statistic, _) => statistic(decimals::with_fine_mean(value, schema), schema),
            (C::Negated, Ok(own @ DataType::Duration(_))) => {
                cast(-cast(value, DataType::Int64), own)
            }
            (C::Negated, _) => -value,
            (C::Alias, own) => {
                self.text_kinds.define_alias(
                    text_of(second).unwrap_or_default(),
                    &value,
                    own.is_ok_and(|own| own.is_string()),
                );
                value
            }
            // An alias of the select list has no type yet, and the planner itself reports an unknown column.
            (_, Err(_)) if conversion.is_optional() => value,
            (_, own) => self.convert_typed(conversion, (value, own?), second, schema)?,
        })
    }

    fn convert_typed(
        &self,
        conversion: Conversion,
        (value, own): (Expr, DataType),
        second: &Expr,
        schema: &DFSchema,
    ) -> EngineResult<Expr> {
        use {Conversion as C, DataType as T, ValueFunction as F};
        let call = |function: F| function.call(vec![value.clone()]);
        let again = |value| self.convert(conversion, value, second, schema);
        let omissions = Arc::clone(&self.omissions);
        Ok(match (conversion, own) {
            (C::Text | C::Local | C::Date | C::Instant | C::Like | C::Document, T::Union(..)) => {
                value
            }
            (_, T::Union(..)) => again(cast(json_union_to_text(value), JSON))?,
            (C::Like, JSON) => match second.get_type(schema)? {
                T::Boolean => call(F::Truth(omissions)),
                other if other.is_numeric() => call(F::Number(omissions)),
                _ => call(F::Text),
            },
            (C::Number, T::Utf8) if self.text_kinds.of([&value]).common_time().is_some() => {
                self.parsed(value, self.instant(TimeUnit::Microsecond))
            }
            (C::Number, JSON | T::Utf8) => call(F::Number(omissions)),
            (C::Truth, JSON) => call(F::Truth(omissions)),
            (C::Extreme, JSON) if self.text_kinds.has_json_numbers(&value) => {
                call(F::Number(omissions))
            }
            (C::Extreme, _) => self.convert(C::Ordered, value, second, schema)?,
            (C::Ordered, JSON) => call(F::Ordered(omissions)),
            (C::JsonType, _) => call(F::JsonType),
            (C::Length, JSON) => call(F::Length),
            (C::List, JSON | T::Utf8) => call(F::Elements),
            (C::Element, JSON) => again(call(F::Elements))?,
            (C::Document, JSON) => cast(value, T::Utf8),
            (C::Json | C::Parsed, JSON) => value,
            (_, JSON) => again(call(F::Text))?,
            (C::Text | C::Joined, T::List(element)) if *element.data_type() == JSON => {
                again(call(F::Each(Box::new(F::Text))))?
            }
            (C::Ordered, T::List(element)) if *element.data_type() == JSON => {
                call(F::Each(Box::new(F::Ordered(omissions))))
            }
            (C::Parsed | C::Document | C::List, T::Binary) => again(try_cast(value, T::Utf8))?,
            (C::Parsed, T::Utf8) => cast(value, JSON),
            (C::Json, _) => call(F::Json),
            (C::Unquoted | C::Document, nested) if nested.is_nested() => {
                cast(call(F::Json), T::Utf8)
            }
            (C::Unquoted, T::Float64) => cast(call(F::Json), T::Utf8),
            (C::Unquoted, _) => cast(value, T::Utf8),
            (C::Length, T::List(_)) => cast(array_length(value), T::Int64),
            (C::Length, T::Map(..)) => cast(cardinality(value), T::Int64),
            (C::Length, _) => character_length(value),
            (C::Joined, T::List(_)) => array_to_string(value, second.clone()),
            (C::Element, T::List(_)) => array_element(value, second.clone()),
            (C::Element, _) => map_extract(value, second.clone()),
            (C::Quotient, own) if !own.is_integer() => {
                return plan_err!(
                    "`div` and `//` take integers; for other numbers, write trunc(a / b)"
                );
            }
            // The casts say that whole numbers are meant, so that no warning of their inferred type is due.
            (C::Quotient, own) if let Expr::BinaryExpr(division) = &value => {
                cast(*division.left.clone(), own.clone()) / cast(*division.right.clone(), own)
            }
            (C::Age, _) => {
                let local = |time| {
                    self.convert(
                        C::Local,
                        self.convert(C::Time, time, second, schema)?,
                        second,
                        schema,
                    )
                };
                age(
                    cast(local(value)?, LOCAL_TIME),
                    cast(local(second.clone())?, LOCAL_TIME),
                )
            }
            (C::Signed, _) => cast(value, T::Int64),
            (_, own) => self.convert_time(conversion, value, own, second)?,
        })
    }

    fn convert_time(
        &self,
        conversion: Conversion,
        value: Expr,
        own: DataType,
        second: &Expr,
    ) -> EngineResult<Expr> {
        use {Conversion as C, DataType as T};
        let instant = self.instant(TimeUnit::Microsecond);
        Ok(match (conversion, own) {
            (C::Time, T::Utf8) => self.parsed(value, instant),
            (C::Time, own) if own.is_numeric() => self.epoch_instant(value, DefaultUnit::None),
            (C::Date | C::Local | C::Instant, own) if own.is_numeric() => {
                let reader = self.reader(if *second == lit(true) {
                    NonTimes::Null
                } else {
                    NonTimes::Fail
                });
                match conversion {
                    C::Date => reader.of_number(
                        value,
                        if own.is_integer() {
                            DefaultUnit::Days
                        } else {
                            DefaultUnit::Seconds
                        },
                        T::Date32,
                    ),
                    C::Local => reader.of_number(value, DefaultUnit::Seconds, LOCAL_TIME),
                    _ => reader.of_number(value, DefaultUnit::Seconds, instant),
                }
            }
            (C::Date | C::Instant, T::Utf8) if value.as_literal().is_none() => {
                let filled = nullif(value, lit(""));
                if conversion == C::Date {
                    self.convert_time(C::Local, filled, T::Utf8, second)?
                } else {
                    filled
                }
            }
            (C::Date, own) => self.convert_time(C::Local, value, own, second)?,
            (C::InZone, own) if own.is_numeric() => self.convert_time(
                conversion,
                self.epoch_instant(value, DefaultUnit::None),
                instant,
                second,
            )?,
            (C::InZone, T::Timestamp(_, None)) if self.text_kinds.is_from_unixtime(&value) => {
                self.convert_time(conversion, cast(value, instant.clone()), instant, second)?
            }
            (C::Local, T::Timestamp(_, Some(zone))) if &*zone != "UTC" => {
                to_local_time(vec![value])
            }

            (C::Local, T::Utf8) if &*self.zone != "UTC" => {
                ValueFunction::LocalText(Arc::clone(&self.zone)).call(vec![value])
            }
            (C::InZone, own) => {
                let Some(zone) = text_of(second) else {
                    return plan_err!("a time zone must be a text such as 'Europe/Berlin'");
                };
                let there = cast(value, T::Timestamp(TimeUnit::Nanosecond, Some(zone.into())));
                // A time on that zone's clock becomes an instant, which the session's clock then shows.
                if matches!(own, T::Timestamp(_, None)) {
                    cast(there, self.instant(TimeUnit::Nanosecond))
                } else {
                    there
                }
            }
            (C::EpochMs, own) if own.is_numeric() => {
                cast(cast(value, T::Int64), self.instant(TimeUnit::Millisecond))
            }
            (C::EpochMs, _) => cast(cast(value, self.instant(TimeUnit::Millisecond)), T::Int64),
            (C::TimeOfDay, T::Utf8) => regexp_replace(
                ValueFunction::LocalText(Arc::clone(&self.zone)).call(vec![value]),
                lit(r"^\d{4}-..-..[T ]([\d:.]+).*"),
                lit("${1}"),
                None,
            ),
            (C::TimeOfDay, own) if !own.is_integer() => {
                self.convert_time(C::Local, value, own, second)?
            }
            _ => value,
        })
    }
}
