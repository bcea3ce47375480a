//! Remembers the times that a statement's scans have rounded to microseconds, to recognise them in its result.

use std::collections::HashSet;

use datafusion::arrow::array::{Array, AsArray as _, RecordBatch, make_array};
use datafusion::arrow::datatypes::{TimestampMicrosecondType, TimestampNanosecondType};

/// The number of times that are remembered one by one.
const MAX_KNOWN: usize = 100_000;

#[derive(Debug, Default)]
pub(crate) struct RoundedTimes {
    /// The times after their rounding, in microseconds since 1970.
    known: HashSet<i64>,
    has_unknown: bool,
}

impl RoundedTimes {
    pub(crate) fn add(&mut self, times: &[i64]) {
        match self.known.len() < MAX_KNOWN {
            true => self.known.extend(times),
            false => self.add_unknown(),
        }
    }

    /// Notes that some times were rounded, without saying which.
    pub(crate) const fn add_unknown(&mut self) {
        self.has_unknown = true;
    }

    /// Returns the first column that has a rounded time.
    pub(crate) fn column_in<'a>(&self, rows: &'a RecordBatch) -> Option<&'a str> {
        let mut columns = rows.schema_ref().fields().iter().zip(rows.columns());
        let (field, _) = columns.find(|(_, values)| self.are_in(values))?;
        Some(field.name())
    }

    /// Returns true if these values, at any depth, include a rounded time.
    fn are_in(&self, values: &dyn Array) -> bool {
        if self.known.is_empty() && !self.has_unknown {
            return false;
        }

        if let Some(times) = values.as_primitive_opt::<TimestampMicrosecondType>() {
            // A whole second is far more likely a truncated time than a rounded one.
            let may_be_unknown = |time: i64| self.has_unknown && time % 1_000_000 != 0;
            return times
                .iter()
                .flatten()
                .any(|time| self.known.contains(&time) || may_be_unknown(time));
        }
        if let Some(times) = values.as_primitive_opt::<TimestampNanosecondType>() {
            return times
                .iter()
                .flatten()
                .any(|time| time % 1_000 == 0 && self.known.contains(&(time / 1_000)));
        }

        let data = values.to_data();
        let mut children = data.child_data().iter().cloned().map(make_array);
        children.any(|child| self.are_in(&child))
    }
}
