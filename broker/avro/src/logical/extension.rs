//! The meanings of types beyond the specification: the names of Kafka Connect and Debezium, the decimals that they write,
//! and logical types that are ignored.

use serde_json::{Map, Value};

use super::{AnyDecimal, Logical, MAX_PRECISION, Unit};
use crate::schema::{Kind, Schema, TypeId};

const CONNECT_DECIMAL: &str = "org.apache.kafka.connect.data.Decimal";

/// The meaning of a type that has no valid logical type.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Extension {
    /// A date or a time by its `connect.name`. A time of day may lie outside the day, as a database's intervals do.
    Time(Logical),
    /// A decimal by its `connect.name`, or one whose scale is negative or above its precision.
    Decimal(AnyDecimal),
    /// A `logicalType` without effect: its name and the reason.
    Ignored(String),
    /// Debezium's instant as text in ISO 8601.
    ZonedTimestamp,
}

impl Extension {
    /// Returns what `object` says about a `kind` for which [`Logical::of`] finds nothing.
    pub(crate) fn of(kind: &Kind, object: &Map<String, Value>) -> Option<Self> {
        let text = |key| object.get(key).and_then(Value::as_str);
        let connect_name = text("connect.name").unwrap_or_default();
        if let Some(time) = connect_time(connect_name, kind) {
            return Some(Self::Time(time));
        }
        if connect_name == "io.debezium.time.ZonedTimestamp" && matches!(kind, Kind::String) {
            return Some(Self::ZonedTimestamp);
        }
        let is_decimal = text("logicalType") == Some("decimal") || connect_name == CONNECT_DECIMAL;
        if is_decimal && matches!(kind, Kind::Bytes | Kind::Fixed(..)) {
            return Some(match decimal(object, connect_name == CONNECT_DECIMAL) {
                Ok(decimal) => Self::Decimal(decimal),
                Err(why) => Self::Ignored(format!("`decimal`: {why}")),
            });
        }
        let name = object.get("logicalType")?;
        let name = name
            .as_str()
            .map_or_else(|| name.to_string(), str::to_owned);
        let name: String = name.chars().take(40).collect();
        // Text means the same without its logical type, and private names for it are common.
        let is_harmless = matches!(kind, Kind::String) && name != "decimal";
        let word = kind.word();
        (!is_harmless).then(|| {
            Self::Ignored(format!(
                "`{name}`: it is not one that is known for this {word}"
            ))
        })
    }

    /// Returns the note for a field that has a `logicalType` beside its type instead of inside it.
    pub(crate) fn of_field(field: &Map<String, Value>) -> Option<Self> {
        let name: String = field
            .get("logicalType")?
            .as_str()?
            .chars()
            .take(40)
            .collect();
        Some(Self::Ignored(format!(
            "`{name}`: it belongs inside the field's `type`"
        )))
    }
}

/// Debezium's timestamps are readings of a clock without a zone; Connect's are instants.
fn connect_time(name: &str, kind: &Kind) -> Option<Logical> {
    use Unit::{Micros, Millis, Nanos};
    Some(match (name, kind) {
        ("org.apache.kafka.connect.data.Date" | "io.debezium.time.Date", Kind::Int) => {
            Logical::Date
        }
        ("org.apache.kafka.connect.data.Time" | "io.debezium.time.Time", Kind::Int) => {
            Logical::Time(Millis)
        }
        ("org.apache.kafka.connect.data.Timestamp", Kind::Long) => Logical::Timestamp(Millis),
        ("io.debezium.time.MicroTime", Kind::Long) => Logical::Time(Micros),
        ("io.debezium.time.NanoTime", Kind::Long) => Logical::Time(Nanos),
        ("io.debezium.time.Timestamp", Kind::Long) => Logical::LocalTimestamp(Millis),
        ("io.debezium.time.MicroTimestamp", Kind::Long) => Logical::LocalTimestamp(Micros),
        ("io.debezium.time.NanoTimestamp", Kind::Long) => Logical::LocalTimestamp(Nanos),
        _ => return None,
    })
}

/// Connect needs no precision, and repeats both numbers as text in `connect.parameters`.
fn decimal(object: &Map<String, Value>, is_connect: bool) -> Result<AnyDecimal, String> {
    let number = |key: &str, parameter: &str| match object.get(key) {
        Some(value) => Some(value.as_i64()),
        None => {
            let text = object.get("connect.parameters")?.get(parameter)?.as_str();
            Some(text.and_then(|text| text.parse().ok()))
        }
    };
    let most = i64::from(MAX_PRECISION);
    let precision = number("precision", "connect.decimal.precision")
        .unwrap_or_else(|| is_connect.then_some(most))
        .filter(|precision| (1..=most).contains(precision))
        .and_then(|precision| u32::try_from(precision).ok())
        .ok_or_else(|| format!("`precision` must be a number from 1 to {most}"))?;
    let scale = number("scale", "scale")
        .unwrap_or_else(|| (!is_connect).then_some(0))
        .filter(|scale| (-most..=most).contains(scale))
        .and_then(|scale| i32::try_from(scale).ok())
        .ok_or_else(|| format!("`scale` must be a number from -{most} to {most}"))?;
    Ok(AnyDecimal {
        precision,
        scale,
        max_digits: MAX_PRECISION,
    })
}

impl Schema {
    /// Returns the date or time that a type stands for, by the specification or by Connect's name.
    #[must_use]
    pub fn time_of(&self, id: TypeId) -> Option<Logical> {
        match (self.get(id).logical, self.extension(id)) {
            (Some(logical), _) => logical.tick().map(|_| logical),
            (None, Some(Extension::Time(time))) => Some(*time),
            (None, _) => None,
        }
    }

    /// Returns the decimal that a type stands for, whether or not the specification allows it.
    #[must_use]
    pub fn decimal_of(&self, id: TypeId) -> Option<AnyDecimal> {
        match (self.get(id).logical, self.extension(id)) {
            (Some(Logical::Decimal(decimal)), _) => Some(decimal.into()),
            (None, Some(Extension::Decimal(decimal))) => Some(*decimal),
            _ => None,
        }
    }

    /// Describes each logical type that has no effect, with its field.
    #[must_use]
    pub fn ignored_logical_types(&self) -> Vec<String> {
        let mut notes = Vec::new();
        let mut seen = std::collections::HashSet::new();
        let mut open = vec![(self.root(), "the value".to_owned())];
        while let Some((id, place)) = open.pop() {
            if !seen.insert(id) {
                continue;
            }
            if let Some(Extension::Ignored(why)) = self.extension(id) {
                notes.push(format!("{place} is read without its logical type {why}"));
            }
            match &self.get(id).kind {
                Kind::Array(inner) | Kind::Map(inner) => open.push((*inner, place)),
                Kind::Union(branches) => {
                    open.extend(branches.iter().map(|id| (*id, place.clone())));
                }
                kind => {
                    let fields = kind.fields().iter().rev();
                    open.extend(
                        fields.map(|field| (field.type_id, format!("field `{}`", field.name))),
                    );
                }
            }
        }
        notes
    }
}
