//! The relations between the types that one field has had.

use crate::columns::ColumnType::{
    self, Boolean, Date, Decimal, Float32, Float64, Int32, Int64, Json, List, LocalTimestampMs,
    LocalTimestampUs, Map, String, Struct, TimestampMs, TimestampUs,
};
use crate::columns::avro::or_json;
use crate::columns::check::widens;

/// An object that keeps gaining fields has data as its keys.
const MAX_STRUCT_FIELDS: usize = 200;

/// Returns true if Iceberg reads files of one type as the other. A struct may have gained fields at its end.
pub(crate) fn promotes(from: &ColumnType, to: &ColumnType) -> bool {
    match (from, to) {
        (Int32, Int64) | (Float32, Float64) => true,
        (Decimal { .. }, Decimal { .. }) => from == to || widens(from, to),
        (List(from), List(to)) | (Map(from), Map(to)) => {
            promotes(&from.column_type, &to.column_type)
        }
        (Struct(from), Struct(to)) => {
            from.len() <= to.len()
                && from.iter().zip(to).all(|(from, to)| {
                    from.name == to.name && promotes(&from.column_type, &to.column_type)
                })
        }
        _ => from == to,
    }
}

/// Returns true if a value that converts exactly becomes what a database makes of it. A zone, a rounding or an encoding
/// decides the other conversions.
pub(super) fn converts_alike(from: &ColumnType, to: &ColumnType) -> bool {
    match (from, to) {
        (
            Int32 | Int64 | Decimal { .. } | String,
            Int32 | Int64 | Decimal { .. } | Float64 | String,
        )
        | (Float64, Int32 | Int64 | Decimal { .. })
        | (Date, LocalTimestampMs | LocalTimestampUs | String)
        | (String, Date | Boolean)
        | (LocalTimestampMs, LocalTimestampUs)
        | (TimestampMs, TimestampUs) => true,
        (List(from), List(to)) => converts_alike(&from.column_type, &to.column_type),
        _ => promotes(from, to),
    }
}

/// Returns a type for the JSON values of two others, unless they are of different kinds.
pub(crate) fn common(old: &ColumnType, new: &ColumnType) -> Option<ColumnType> {
    Some(match (old, new) {
        (Struct(old), Struct(new)) => {
            let mut fields = old.clone();
            for field in new {
                match fields.iter_mut().find(|known| known.name == field.name) {
                    Some(known) => {
                        known.column_type =
                            common(&known.column_type, &field.column_type).unwrap_or(Json);
                    }
                    None => fields.push(field.clone()),
                }
            }
            match fields.len() > MAX_STRUCT_FIELDS {
                true => Json,
                false => or_json(Struct(fields)),
            }
        }
        (List(old), List(new)) => {
            let mut element = old.clone();
            element.column_type = common(&old.column_type, &new.column_type).unwrap_or(Json);
            List(element)
        }
        (Json, _)
        | (Float64 | Decimal { .. }, Int64 | Float64)
        | (String, TimestampMs)
        | (Int64, Int32) => old.clone(),
        (Int64 | Float64, Float64 | Decimal { .. }) | (TimestampMs, String) => new.clone(),
        _ => promotes(old, new).then(|| new.clone())?,
    })
}
