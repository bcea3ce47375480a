//! Chooses the operation for a type without types inside it, and the conversion of its unit.

use broker_avro::logical::{AnyDecimal, Logical, Unit};
use broker_avro::schema::{Kind, Schema, Type, TypeId};

use super::program::{Op, Rescale};
use crate::columns::avro::duration_type;
use crate::columns::{ColumnType, NumberUnit};

/// The logical type of a number or of bytes.
#[derive(Clone, Copy)]
pub(super) enum LogicalKind {
    Decimal(AnyDecimal),
    /// Any other logical type of the specification.
    Logical(Logical),
    /// A date or a time by Connect's name, which a column may hold with or without a zone.
    ConnectTime(Logical),
}

impl LogicalKind {
    pub(super) fn of(schema: &Schema, id: TypeId) -> Option<Self> {
        let decimal = schema.decimal_of(id).map(Self::Decimal);
        decimal
            .or_else(|| schema.get(id).logical.map(Self::Logical))
            .or_else(|| schema.time_of(id).map(Self::ConnectTime))
    }
}

/// Returns the operation, or the reason that the column cannot hold the values. `unit` is that of a column whose type
/// has none.
pub(super) fn scalar(
    written: &Type,
    meaning: Option<LogicalKind>,
    column: &ColumnType,
    unit: Option<NumberUnit>,
) -> Result<Op, String> {
    use ColumnType as C;
    let misfit = || match meaning {
        Some(LogicalKind::ConnectTime(time)) => {
            format!("a column of type {column} cannot hold {time}")
        }
        _ => format!("a column of type {column} cannot hold {written}"),
    };
    let length = match written.kind {
        Kind::Fixed(_, size) => Some(size),
        _ => None,
    };
    Ok(match (&written.kind, meaning, column) {
        (Kind::Boolean, _, C::Boolean) => Op::Boolean,
        (kind @ (Kind::Int | Kind::Long), _, _) => Op::Integer {
            is_int: matches!(kind, Kind::Int),
            rescale: rescale(meaning, column, unit).ok_or_else(misfit)?,
        },
        (Kind::Float, _, C::Float32 | C::Float64) => Op::Float,
        (Kind::Double, _, C::Float32 | C::Float64) => Op::Double,
        (
            Kind::Bytes | Kind::Fixed(..),
            Some(LogicalKind::Decimal(digits)),
            C::Decimal { .. } | C::String,
        ) => Op::Decimal(length, digits),
        (_, Some(LogicalKind::Decimal(digits)), C::Binary)
            if unit.is_some_and(|unit| unit != NumberUnit::Scale(digits.scale)) =>
        {
            return Err(format!(
                "the binary column holds unscaled decimals of another scale than {}",
                digits.scale
            ));
        }
        (Kind::Fixed(..), Some(LogicalKind::Logical(Logical::Uuid)), C::String) => Op::Uuid,
        (_, Some(LogicalKind::Logical(Logical::Duration)), C::Struct(_))
            if *column == duration_type() =>
        {
            Op::Duration
        }
        (Kind::String, Some(LogicalKind::Decimal(_)), _) => return Err(misfit()),
        (Kind::String, _, C::String | C::Binary) => Op::String,
        (Kind::Bytes, _, C::String) | (Kind::Bytes | Kind::Fixed(..), _, C::Binary) => {
            Op::Bytes(length)
        }
        _ => return Err(misfit()),
    })
}

/// Returns the conversion of an integer with this meaning for a column. A plain integer counts in the column's unit.
fn rescale(
    meaning: Option<LogicalKind>,
    column: &ColumnType,
    unit: Option<NumberUnit>,
) -> Option<Rescale> {
    use ColumnType as C;
    use Logical::{Date, LocalTimestamp, Time, Timestamp};
    let wanted = match column {
        C::Int32 | C::Int64 | C::Float32 | C::Float64 | C::Decimal { .. } => None,
        C::Date => Some(Date),
        C::TimeMs => Some(Time(Unit::Millis)),
        C::TimeUs => Some(Time(Unit::Micros)),
        C::TimestampMs => Some(Timestamp(Unit::Millis)),
        C::TimestampUs => Some(Timestamp(Unit::Micros)),
        C::TimestampNs => Some(Timestamp(Unit::Nanos)),
        C::LocalTimestampMs => Some(LocalTimestamp(Unit::Millis)),
        C::LocalTimestampUs => Some(LocalTimestamp(Unit::Micros)),
        C::LocalTimestampNs => Some(LocalTimestamp(Unit::Nanos)),
        _ => return None,
    };
    let (written, is_zone_free) = match meaning {
        None => return Some(Rescale::None),
        Some(LogicalKind::Logical(logical)) => (logical, false),
        Some(LogicalKind::ConnectTime(time)) => (time, true),
        Some(LogicalKind::Decimal(_)) => return None,
    };
    let is_same_kind = |wanted: &Logical| match (written, wanted) {
        (Date, Date)
        | (Time(_), Time(_))
        | (Timestamp(_), Timestamp(_))
        | (LocalTimestamp(_), LocalTimestamp(_)) => true,
        (Timestamp(_), LocalTimestamp(_)) | (LocalTimestamp(_), Timestamp(_)) => is_zone_free,
        _ => false,
    };
    let unit = match (wanted, unit) {
        (Some(_), _) => NumberUnit::of_time(wanted.filter(is_same_kind)?)?,
        (None, Some(unit)) => unit,
        (None, None) => return Some(Rescale::None),
    };
    let (from, to) = (NumberUnit::of_time(written)?.nanos()?, unit.nanos()?);
    Some(match from.cmp(&to) {
        std::cmp::Ordering::Equal => Rescale::None,
        std::cmp::Ordering::Greater => Rescale::Multiply(from / to),
        std::cmp::Ordering::Less => Rescale::Divide(to / from),
    })
}
