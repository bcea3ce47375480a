//! Gives the text of a result that holds times or dates their types.

use std::sync::Arc;

use datafusion::arrow::array::{Array as _, ArrayRef, make_array};
use datafusion::arrow::datatypes::{DataType, FieldRef, TimeUnit};
use datafusion::error::Result as EngineResult;
use datafusion::logical_expr::{Expr, LogicalPlan, LogicalPlanBuilder, ident};

use super::TypedPlanner;
use super::time_operands::LOCAL_TIME;
use super::value_functions::ValueFunction;
use crate::array_function::ArrayFunction;
use crate::json::JSON;
use crate::text_kinds::TextKind;
use crate::times::reading::TimeReader;

impl TypedPlanner {
    pub(crate) fn with_typed_times(&self, plan: LogicalPlan) -> EngineResult<LogicalPlan> {
        let columns = Vec::from_iter(plan.schema().iter().map(|(table, field)| {
            let (value, typed) = (Expr::from((table, field)), self.typed(field, field.name()));
            if typed == *field {
                return value;
            }
            let reader = self.counting_reader();
            ArrayFunction::new("typed_times", typed.data_type().clone())
                .adding_nulls(true)
                .call([value], move |[values], to| convert(&reader, values, to))
                .alias_qualified(table.cloned(), field.name())
        }));
        if columns.iter().all(|column| column.try_as_col().is_some()) {
            return Ok(plan);
        }
        LogicalPlanBuilder::from(plan).project(columns)?.build()
    }

    /// The elements of a list have the list's `name`.
    fn typed(&self, field: &FieldRef, name: &str) -> FieldRef {
        let to = match field.data_type() {
            DataType::Struct(fields) => DataType::Struct(
                fields
                    .iter()
                    .map(|inner| self.typed(inner, inner.name()))
                    .collect(),
            ),
            DataType::List(element) => DataType::List(self.typed(element, name)),
            text if text.is_string()
                && let Some(kind) = self.text_kinds.of([&ident(name)]).common_time() =>
            {
                match kind {
                    TextKind::Date => DataType::Date32,
                    TextKind::LocalTime => LOCAL_TIME,
                    _ => self.instant(TimeUnit::Microsecond),
                }
            }
            other => other.clone(),
        };
        let is_nullable = field.is_nullable() || to != *field.data_type();
        Arc::new(
            field
                .as_ref()
                .clone()
                .with_data_type(to)
                .with_nullable(is_nullable),
        )
    }
}

fn convert(reader: &TimeReader, values: ArrayRef, to: &DataType) -> EngineResult<ArrayRef> {
    let fields = match to {
        _ if values.data_type() == to => return Ok(values),
        DataType::Struct(fields) => fields,
        DataType::List(element) => std::slice::from_ref(element),
        _ if *values.data_type() == JSON => {
            return reader.parse(&ValueFunction::Text.evaluate(&values, None)?, to);
        }
        _ => return reader.parse(&values, to),
    };
    let data = values.to_data();
    let children = data.child_data().iter().zip(fields).map(|(child, field)| {
        Ok(convert(reader, make_array(child.clone()), field.data_type())?.to_data())
    });
    let children = children.collect::<EngineResult<_>>()?;
    Ok(make_array(
        data.into_builder()
            .data_type(to.clone())
            .child_data(children)
            .build()?,
    ))
}
