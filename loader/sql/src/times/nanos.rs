//! Times of any type as nanoseconds since 1970, in UTC or on a local clock.

use datafusion::arrow::array::{ArrayRef, AsArray as _, Int64Array};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Int64Type, TimeUnit};
use datafusion::common::{DataFusionError, exec_datafusion_err};
use datafusion::error::Result as EngineResult;
use jiff::civil::{DateTime, date};
use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::{AmbiguousOffset, TimeZone, TimeZoneDatabase};
use jiff::{SignedDuration, Timestamp};

use crate::error::Error;

pub(super) const SECOND: i128 = 1_000_000_000;
pub(super) const DAY: i128 = 86_400 * SECOND;
const EPOCH: DateTime = date(1970, 1, 1).at(0, 0, 0, 0);

pub(crate) const fn nanos_per_tick(time: &DataType) -> i128 {
    match time {
        DataType::Date32 => DAY,
        DataType::Timestamp(unit, _) | DataType::Duration(unit) => match unit {
            TimeUnit::Second => SECOND,
            TimeUnit::Millisecond => 1_000_000,
            TimeUnit::Microsecond => 1_000,
            TimeUnit::Nanosecond => 1,
        },
        _ => 1,
    }
}

pub(super) fn out_of_range() -> DataFusionError {
    exec_datafusion_err!("a time or an interval is out of range")
}

pub(super) fn of_array(times: &ArrayRef) -> EngineResult<Vec<Option<i128>>> {
    let (ticks, per_tick) = (
        cast(times, &DataType::Int64)?,
        nanos_per_tick(times.data_type()),
    );
    Ok(ticks
        .as_primitive::<Int64Type>()
        .iter()
        .map(|ticks| Some(i128::from(ticks?) * per_tick))
        .collect())
}

/// Rounds down to the unit of a type.
pub(super) fn to_ticks(nanos: i128, to: &DataType) -> Option<i64> {
    nanos.div_euclid(nanos_per_tick(to)).try_into().ok()
}

/// Makes an array of the times that `time_of` returns. It fails if there is none for a value.
pub(super) fn map<T>(
    values: impl IntoIterator<Item = Option<T>>,
    to: &DataType,
    time_of: impl Fn(T) -> Option<i128>,
) -> EngineResult<ArrayRef> {
    let ticks = values.into_iter().map(|value| {
        value
            .map(|value| {
                time_of(value)
                    .and_then(|nanos| to_ticks(nanos, to))
                    .ok_or_else(out_of_range)
            })
            .transpose()
    });
    Ok(cast(&ticks.collect::<EngineResult<Int64Array>>()?, to)?)
}

pub(super) fn to_civil(clock: i128) -> Option<DateTime> {
    EPOCH
        .checked_add(SignedDuration::try_from_nanos_i128(clock)?)
        .ok()
}

pub(super) fn of_civil(clock: DateTime) -> i128 {
    clock.duration_since(EPOCH).as_nanos()
}

#[derive(Debug, Clone)]
pub(crate) struct Zone(pub(crate) TimeZone);

impl Zone {
    /// Returns the zone of a type, or else UTC.
    pub(crate) fn of(time: &DataType) -> Result<Self, Error> {
        let name = match time {
            DataType::Timestamp(_, Some(name)) if &**name != "UTC" => &**name,
            _ => return Ok(Self(TimeZone::UTC)),
        };
        DateTimeParser::new()
            .parse_time_zone_with(&TimeZoneDatabase::bundled(), name)
            .map(Self)
            .map_err(|_| {
                Error::refused(
                    format!("no such time zone: {name}"),
                    "give an IANA name such as Europe/Berlin",
                )
            })
    }

    /// A time that the clock skips or repeats is the later of its two instants.
    pub(super) fn instant(&self, clock: i128) -> Option<i128> {
        if self.0 == TimeZone::UTC {
            return Some(clock);
        }
        let (AmbiguousOffset::Unambiguous { offset }
        | AmbiguousOffset::Gap { before: offset, .. }
        | AmbiguousOffset::Fold { after: offset, .. }) =
            self.0.to_ambiguous_timestamp(to_civil(clock)?).offset();
        Some(clock - i128::from(offset.seconds()) * SECOND)
    }

    pub(super) fn clock(&self, instant: i128) -> i128 {
        let seconds = i64::try_from(instant.div_euclid(SECOND)).ok();
        let at = seconds
            .and_then(|seconds| Timestamp::from_second(seconds).ok())
            .unwrap_or(Timestamp::MAX);
        instant + i128::from(self.0.to_offset(at).seconds()) * SECOND
    }
}
