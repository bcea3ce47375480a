//! Dots, subscripts and arrows, alike for structs, lists, maps and JSON text.

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::error::Result as EngineResult;
use datafusion::functions::core::get_field;
use datafusion::functions_nested::expr_fn::array_element;
use datafusion::logical_expr::{Expr, ExprSchemable as _, cast, lit, try_cast, when};
use loader_rows::columns::HEADERS;

use super::TypedPlanner;
use super::value_functions::ValueFunction;
use crate::error::{Error, Retry, nearest, quoted};
use crate::expressions::text_of;
use crate::json::JSON;

/// Plans `value.name` and `value['name']`.
pub(super) fn field(value: Expr, key: Expr, schema: &DFSchema) -> EngineResult<Expr> {
    let name = text_of(&key).unwrap_or_default().to_owned();
    Ok(match value.get_type(schema)? {
        DataType::Struct(fields) if fields.find(&name).is_some() => {
            get_field().call(vec![value, key])
        }
        DataType::Map(..) => get_field().call(vec![value, key]),
        JSON => ValueFunction::Member.call(vec![value, key]),
        DataType::Utf8 | DataType::Binary => {
            ValueFunction::Member.call(vec![try_cast(value, JSON), key])
        }
        DataType::List(_)
            if value
                .try_as_col()
                .is_some_and(|column| column.name == HEADERS) =>
        {
            ValueFunction::Header(name).call(vec![value])
        }
        DataType::List(element) if matches!(element.data_type(), DataType::Struct(fields) if fields.find(&name).is_some()) => {
            ValueFunction::FieldOfElements(name).call(vec![value])
        }
        other => return Err(no_field(&name, &other).into()),
    })
}

fn no_field(name: &str, parent: &DataType) -> Error {
    let remedy = match parent {
        DataType::List(element) => return no_field(name, element.data_type()),
        DataType::Struct(fields)
            if let Some(other) = nearest(name, fields.iter().map(|field| &**field.name())) =>
        {
            format!("did you mean {}?", quoted(other))
        }
        _ => {
            "check the names before it; `describe TABLE` lists the usual fields, and in a stream a new one is `_rest -> 'a' ->> 'b'`"
                .to_owned()
        }
    };
    Error::refused(format!("no such field: {name}"), remedy).with_retry(Retry::Survey)
}

/// Plans `value[index]` for JSON. It counts from 1, as for a list.
pub(super) fn element(value: &Expr, index: &Expr, schema: &DFSchema) -> EngineResult<Option<Expr>> {
    Ok((value.get_type(schema)? == JSON).then(|| {
        array_element(
            ValueFunction::Elements.call(vec![value.clone()]),
            index.clone(),
        )
    }))
}

impl TypedPlanner {
    /// Plans `value -> key`. Returns `None` for text, which the JSON library plans.
    pub(super) fn arrow(
        &self,
        value: &Expr,
        key: &Expr,
        schema: &DFSchema,
    ) -> EngineResult<Option<Expr>> {
        let (value, is_name) = (
            value.clone(),
            text_of(key).is_some_and(|key| key.parse::<i64>().is_err()),
        );
        let member =
            |json| ValueFunction::Member.call(vec![json, cast(key.clone(), DataType::Utf8)]);
        Ok(Some(match value.get_type(schema)? {
            DataType::Utf8 | DataType::Utf8View | DataType::Union(..) => return Ok(None),
            JSON => member(value),
            DataType::Binary => member(try_cast(value, JSON)),
            DataType::List(_) if !is_name => {
                // JSON counts from 0 and SQL from 1; both count from the end with negative numbers.
                let index = cast(key.clone(), DataType::Int64);
                array_element(
                    value,
                    when(index.clone().gt_eq(lit(0)), index.clone() + lit(1)).otherwise(index)?,
                )
            }
            DataType::Struct(_) if text_of(key).is_none() => {
                member(ValueFunction::Json.call(vec![value]))
            }
            _ => match field(value, key.clone(), schema) {
                Err(_) if self.knows_all_fields => lit(ScalarValue::try_from(JSON)?),
                found => found?,
            },
        }))
    }
}
