//! The functions on JSON text, lists and headers that the planner inserts. No statement can call them by name.

use std::hash::{Hash, Hasher};
use std::sync::{Arc, LazyLock};

use datafusion::arrow::array::{
    Array as _, ArrayRef, AsArray as _, BooleanArray, Float64Array, Int64Array, LargeStringArray,
    LargeStringBuilder, ListArray, ListBuilder, StringArray,
};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::error::Result as EngineResult;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use loader_rows::decode::json::{elements, members, string_of};

use crate::error::Error;
use crate::json::{self, JSON};
use crate::observer::Omissions;
use crate::statement::is_long_id;

#[derive(Debug)]
pub(super) enum ValueFunction {
    /// The member of an object, or the element of an array, that the second argument names.
    Member,
    Elements,
    /// A string without its quotes, and any other value as it is.
    Text,
    /// A function that gives text, for each element of a list.
    Each(Box<Self>),
    /// A number, also from a string. Other values are counted.
    Number(Arc<Omissions>),
    Truth(Arc<Omissions>),
    /// Like `Text`, but it counts the numbers, whose order as text is wrong.
    Ordered(Arc<Omissions>),
    /// A number, or infinity for any other value.
    SortNumber,
    Length,
    JsonType,
    /// Any value as JSON.
    Json,
    /// Text with an offset as the time on the clock of this zone. Other text stays.
    LocalText(Arc<str>),
    /// The last header with this name, as text.
    Header(String),
    /// This field of each struct in a list.
    FieldOfElements(String),
    /// A field that does not exist.
    Missing(Error),
}

impl ValueFunction {
    pub(super) fn call(self, arguments: Vec<Expr>) -> Expr {
        ScalarUDF::new_from_impl(self).call(arguments)
    }

    pub(super) fn evaluate(
        &self,
        values: &ArrayRef,
        keys: Option<&StringArray>,
    ) -> EngineResult<ArrayRef> {
        let (element, lists) = match (self, values.as_list_opt::<i32>()) {
            (Self::Json, _) => {
                return Ok(Arc::new(LargeStringArray::from(json::as_in_records(
                    values,
                )?)));
            }
            (Self::Header(name), Some(lists)) => {
                return Ok(Arc::new(StringArray::from_iter(
                    lists.iter().map(|headers| header(&headers?, name)),
                )));
            }
            (Self::Each(function), Some(lists)) => {
                (function.evaluate(lists.values(), None)?, lists)
            }
            (Self::FieldOfElements(name), Some(lists))
                if let Some(field) = lists
                    .values()
                    .as_struct_opt()
                    .and_then(|all| all.column_by_name(name)) =>
            {
                (Arc::clone(field), lists)
            }
            _ => return Ok(self.of_json(cast(values, &JSON)?.as_string(), keys)),
        };
        let field = Arc::new(Field::new_list_field(element.data_type().clone(), true));
        Ok(Arc::new(ListArray::try_new(
            field,
            lists.offsets().clone(),
            element,
            lists.nulls().cloned(),
        )?))
    }

    fn of_json(&self, values: &LargeStringArray, keys: Option<&StringArray>) -> ArrayRef {
        let each = || {
            values
                .iter()
                .map(|json| json.map(str::trim).filter(|json| *json != "null"))
        };
        let texts =
            || each().map(|json| json.map(|json| string_of(json).unwrap_or_else(|| json.into())));
        let number = |text: &str| text.parse().ok().filter(|number: &f64| number.is_finite());
        let counted = |omissions: &Omissions, kind, converted: ArrayRef| {
            let mut lost = each()
                .enumerate()
                .filter_map(|(row, json)| json.filter(|_| converted.is_null(row)))
                .peekable();
            let first = String::from_iter(lost.peek().unwrap_or(&"").chars().take(40));
            omissions.add("the statement", kind, lost.count() as u64, || {
                format!("for example {first}; `try_cast` leaves them out without a warning")
            });
            converted
        };
        match self {
            Self::Member => Arc::new(LargeStringArray::from_iter(
                each()
                    .zip(keys.into_iter().flatten())
                    .map(|(json, key)| member(json?, key?).filter(|json| *json != "null")),
            )),
            Self::Elements => {
                let mut lists = ListBuilder::new(LargeStringBuilder::new());
                lists.extend(each().map(|json| {
                    Some(
                        elements(json?)?
                            .into_iter()
                            .map(|json| (json != "null").then_some(json)),
                    )
                }));
                Arc::new(lists.finish())
            }
            Self::Number(omissions) => {
                let numbers = Float64Array::from_iter(texts().map(|text| number(&text?)));
                count_rounded(&numbers, values, omissions);
                counted(
                    omissions,
                    "values that are no numbers, taken as null",
                    Arc::new(numbers),
                )
            }
            Self::Truth(omissions) => counted(
                omissions,
                "values that are no booleans, taken as null",
                Arc::new(BooleanArray::from_iter(
                    texts().map(|text| text?.parse::<bool>().ok()),
                )),
            ),
            Self::Ordered(omissions) => {
                let numbers = each().flatten().filter_map(number).count() as u64;
                omissions.add(
                    "the statement",
                    "numbers in a field of mixed types, compared as text",
                    numbers,
                    || "write `try_cast(x as double)` or `x::text`".to_owned(),
                );
                Self::Text.of_json(values, None)
            }
            Self::SortNumber => Arc::new(Float64Array::from_iter(
                texts().map(|text| Some(number(&text?).unwrap_or(f64::INFINITY))),
            )),
            Self::Length => Arc::new(Int64Array::from_iter(each().zip(texts()).map(
                |(json, text)| {
                    let length = match elements(json?) {
                        Some(all) => all.len(),
                        None => text?.chars().count(),
                    };
                    i64::try_from(length).ok()
                },
            ))),
            Self::JsonType => Arc::new(StringArray::from_iter(
                each().map(|json| json.map(type_name)),
            )),
            Self::LocalText(zone) => on_clock(values, zone),
            _ => Arc::new(StringArray::from_iter(texts())),
        }
    }
}

/// Warns of the numbers that have the size of an id of 64 bits, and of longer integers.
fn count_rounded(numbers: &Float64Array, texts: &LargeStringArray, omissions: &Omissions) {
    let both = numbers
        .iter()
        .zip(texts)
        .filter_map(|(number, text)| number.zip(text));
    let rounded = both.filter(|(number, text)| {
        (9.007_199_254_740_992e15..2e19).contains(&number.abs())
            || (*number >= 2e19 && is_long_id(text))
    });
    omissions.note(
        "the statement",
        "numbers that may be rounded to fit a float",
        rounded.count() as u64,
        || "write `x::bigint`, or for more than 18 digits `x::decimal(38, 0)`".to_owned(),
    );
}

fn type_name(json: &str) -> &'static str {
    match json.bytes().next() {
        Some(b'"') => "string",
        Some(b'{') => "object",
        Some(b'[') => "array",
        Some(b't' | b'f') => "boolean",
        _ => "number",
    }
}

fn on_clock(values: &LargeStringArray, zone: &str) -> ArrayRef {
    let zone = crate::settings::time_zone(zone);
    let local = |text: &str| Some(zone.as_ref()?.to_datetime(text.parse().ok()?).to_string());
    Arc::new(StringArray::from_iter(values.iter().map(|text| {
        text.map(|text| local(text).unwrap_or_else(|| text.to_owned()))
    })))
}

fn member<'a>(json: &'a str, key: &str) -> Option<&'a str> {
    match elements(json) {
        Some(all) => {
            let index: isize = key.parse().ok()?;
            all.get(if index < 0 { all.len() } else { 0 }.checked_add_signed(index)?)
                .copied()
        }
        None => members(json.as_bytes())?
            .into_iter()
            .rfind(|(own, _)| own == key)
            .map(|(_, value)| value),
    }
}

fn header(headers: &ArrayRef, name: &str) -> Option<String> {
    let [names, values] = headers.as_struct_opt()?.columns() else {
        return None;
    };
    let (_, value) = names
        .as_string_opt::<i32>()?
        .iter()
        .zip(values.as_binary_opt::<i32>()?)
        .rfind(|(own, _)| *own == Some(name))?;
    Some(String::from_utf8_lossy(value?).into_owned())
}

impl ScalarUDFImpl for ValueFunction {
    fn name(&self) -> &str {
        match self {
            Self::Member => "json_member",
            Self::Elements => "json_elements",
            Self::Text => "json_text",
            Self::Each(function) => function.name(),
            Self::Number(_) => "json_number",
            Self::Truth(_) => "json_truth",
            Self::Ordered(_) => "json_ordered",
            Self::SortNumber => "json_sort_number",
            Self::Length => "json_size",
            Self::JsonType => "json_typeof",
            Self::Json => "to_json",
            Self::LocalText(_) => "local_time",
            Self::Header(name) | Self::FieldOfElements(name) => name,
            Self::Missing(_) => "missing_field",
        }
    }

    fn signature(&self) -> &Signature {
        static ANY: LazyLock<Signature> =
            LazyLock::new(|| Signature::variadic_any(Volatility::Immutable));
        &ANY
    }

    fn return_type(&self, arguments: &[DataType]) -> EngineResult<DataType> {
        Ok(match (self, arguments) {
            (Self::Missing(error), _) => return Err(error.clone().into()),
            (Self::Member | Self::Json, _) => JSON,
            (Self::Elements, _) => DataType::new_list(JSON, true),
            (Self::Each(_), _) => DataType::new_list(DataType::Utf8, true),
            (Self::Number(_) | Self::SortNumber, _) => DataType::Float64,
            (Self::Truth(_), _) => DataType::Boolean,
            (Self::Length, _) => DataType::Int64,
            (Self::FieldOfElements(name), [DataType::List(element)])
                if let DataType::Struct(fields) = element.data_type()
                    && let Some((_, field)) = fields.find(name) =>
            {
                DataType::new_list(field.data_type().clone(), true)
            }
            _ => DataType::Utf8,
        })
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> EngineResult<ColumnarValue> {
        let arrays = call
            .args
            .into_iter()
            .map(|argument| argument.into_array(call.number_rows))
            .collect::<EngineResult<Vec<_>>>()?;
        let values = arrays
            .first()
            .ok_or_else(|| Error::internal("a function on JSON has no argument"))?;
        self.evaluate(values, arrays.get(1).and_then(|keys| keys.as_string_opt()))
            .map(ColumnarValue::Array)
    }
}

// Within a statement, the name identifies the function.
impl PartialEq for ValueFunction {
    fn eq(&self, other: &Self) -> bool {
        self.name() == other.name()
    }
}

impl Eq for ValueFunction {}

impl Hash for ValueFunction {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name().hash(state);
    }
}
