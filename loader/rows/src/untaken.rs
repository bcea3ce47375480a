//! Counts untaken data: everything that a load did not store as the job describes it.
//!
//! The decoder, the partitioner and the reader of ranges add to one [`Untaken`]. It travels from
//! a task's report into the manifest, and from there to `load`, `status` and `verify`.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// The maximum number of names per kind that may come from records.
pub const MAX_NAMES: usize = 200;

/// The name that stands for all names beyond [`MAX_NAMES`].
pub const OTHERS: &str = "(others)";

/// The kinds of untaken data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Kind {
    /// Values of fields without a column, where there is no rest column. Named by path.
    DroppedFields,
    /// Values of fields without a column, kept in the rest column. Named by path.
    RestFields,
    /// Values that do not fit a guessed column, kept in the rest column. Named by field.
    MisfitValues,
    /// Integers that a `float64` column holds only rounded. Named by path.
    RoundedIntegers,
    /// Columns that are null in every row of a run. Each counts once per run.
    EmptyColumns,
    /// Rows whose event time column holds unparsable text. Named by column.
    UnreadableTimes,
    /// Rows without an event time from any source. Named by topic.
    RowsWithoutTime,
    /// Offsets that the operator skipped. Named by range.
    SkippedOffsets,
    /// Times that are finer than their column, kept in the rest column. Named by path. Since version 5.
    RoundedTimes,
    /// Rows that were kept although their event time is outside the window. Named by the time's source.
    BadTimes,
    /// Stored values that may hold a private field, in a structure that the rules cannot open. Named by path.
    UnopenedValues,
    /// Debezium's placeholders for values that the database did not send. Named by field.
    UnavailableValues,
    /// Values such as `""` and `[]` that no column takes, kept in the rest column. Named by path.
    EmptyFields,
    /// Change events whose row had another key before the change. Named by the key's field.
    ContradictedKeys,
}

impl Kind {
    /// Returns true if the names come from records, so their number needs a limit.
    const fn is_named_by_records(self) -> bool {
        matches!(
            self,
            Self::DroppedFields
                | Self::RestFields
                | Self::EmptyFields
                | Self::UnopenedValues
                | Self::UnavailableValues
        )
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::DroppedFields => "fields without a column, dropped",
            Self::RestFields => "fields without a column, kept in the rest column",
            Self::MisfitValues => "values that do not fit their column, kept in the rest column",
            Self::RoundedIntegers => "numbers rounded to fit a column of floats",
            Self::EmptyFields => "empty values that no column takes, kept in the rest column",
            Self::EmptyColumns => "columns that a whole run left empty",
            Self::UnreadableTimes => "event times that cannot be read",
            Self::RowsWithoutTime => "rows without an event time",
            Self::SkippedOffsets => "offsets skipped",
            Self::BadTimes => "event times outside the window, not used for grouping",
            Self::UnopenedValues => "values that `[privacy]` cannot open, stored as they are",
            Self::UnavailableValues => "Debezium's placeholders, stored instead of values",
            Self::ContradictedKeys => "events whose `before` contradicts their key",
            Self::RoundedTimes => {
                "times cut to their column's unit, kept exactly in the rest column"
            }
        })
    }
}

/// The occurrences of one name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Tally {
    /// Number of occurrences.
    pub count: u64,
    /// The first record with one, as `topic-partition@offset`. A sample never holds the value of a
    /// field without a column: the job may have left the field out because it is secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sample: Option<String>,
}

/// Tallies by kind and name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Untaken(BTreeMap<Kind, BTreeMap<String, Tally>>);

impl Untaken {
    /// Returns true if everything was taken.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Counts occurrences of a name. The sample is computed only for the first.
    pub fn add(
        &mut self,
        kind: Kind,
        name: &str,
        count: u64,
        sample: impl FnOnce() -> Option<String>,
    ) {
        let names = self.0.entry(kind).or_default();
        let most = MAX_NAMES + usize::from(names.contains_key(OTHERS));
        let is_full = kind.is_named_by_records() && names.len() >= most;
        let name = if is_full && !names.contains_key(name) {
            OTHERS
        } else {
            name
        };
        if let Some(tally) = names.get_mut(name) {
            tally.count = tally.count.saturating_add(count);
        } else {
            let sample = sample();
            names.insert(name.to_owned(), Tally { count, sample });
        }
    }

    /// Keeps only the names for which `keep` holds.
    #[doc(hidden)]
    pub fn retain(&mut self, keep: impl Fn(Kind, &str) -> bool) {
        self.0.retain(|kind, names| {
            names.retain(|name, _| keep(*kind, name));
            !names.is_empty()
        });
    }

    /// Adds another account.
    pub fn merge(&mut self, other: &Self) {
        for kind in other.kinds() {
            for (name, tally) in other.names(kind) {
                self.add(kind, name, tally.count, || tally.sample.clone());
            }
        }
    }

    /// Sums the accounts of a run's tasks, each given with its number of rows. A column is empty
    /// only if it is empty in every task that has rows.
    pub fn of_run<'a>(tasks: impl IntoIterator<Item = (&'a Self, u64)>) -> Self {
        let mut sum = Self::default();
        let mut with_rows = 0;
        for (task, rows) in tasks {
            sum.merge(task);
            with_rows += u64::from(rows > 0);
        }
        for (column, tally) in sum.0.remove(&Kind::EmptyColumns).unwrap_or_default() {
            if tally.count == with_rows {
                sum.add(Kind::EmptyColumns, &column, 1, || None);
            }
        }
        sum
    }

    /// The kinds that occur.
    pub fn kinds(&self) -> impl Iterator<Item = Kind> {
        self.0.keys().copied()
    }

    /// The names of one kind, sorted.
    pub fn names(&self, kind: Kind) -> impl Iterator<Item = (&String, &Tally)> {
        self.0.get(&kind).into_iter().flatten()
    }

    /// All occurrences of one kind.
    #[must_use]
    pub fn total(&self, kind: Kind) -> u64 {
        self.names(kind)
            .fold(0, |sum, (_, tally)| sum.saturating_add(tally.count))
    }

    /// Describes one kind in one line: the most frequent names with their counts, and a sample.
    #[must_use]
    pub fn line(&self, kind: Kind) -> String {
        const SHOWN: usize = 8;
        let mut names: Vec<_> = self.names(kind).collect();
        names.sort_by_key(|(_, tally)| std::cmp::Reverse(tally.count));
        let show = |(name, tally): &(&String, &Tally)| match (kind, tally.count) {
            (Kind::EmptyColumns, 1) => format!("`{name}`"),
            (Kind::EmptyColumns, runs) => format!("`{name}` ({runs} runs)"),
            (_, count) => format!("`{name}` ({count})"),
        };
        let shown: Vec<_> = names.iter().take(SHOWN).map(show).collect();
        let mut line = format!("{kind}: {}", shown.join(", "));
        if names.len() > SHOWN {
            line += &format!(" and {} more", names.len() - SHOWN);
        }
        if let Some(sample) = names.first().and_then(|(_, tally)| tally.sample.as_ref()) {
            line += &format!("; for example {sample}");
        }
        line
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_from_records_are_bounded_and_their_total_is_exact() {
        let mut account = Untaken::default();
        for n in 0..1_000 {
            account.add(Kind::RestFields, &format!("user{n}"), 2, || {
                Some(format!("t-0@{n}"))
            });
        }
        assert_eq!(account.names(Kind::RestFields).count(), MAX_NAMES + 1);
        assert_eq!(account.total(Kind::RestFields), 2_000);
        let line = account.line(Kind::RestFields);
        assert!(line.contains("`(others)` (1600), `user0` (2)"), "{line}");
        assert!(
            line.ends_with("and 193 more; for example t-0@200"),
            "{line}"
        );
    }

    #[test]
    fn a_column_that_one_task_filled_is_not_empty() {
        let empty = |columns: &[&str]| {
            let mut account = Untaken::default();
            for column in columns {
                account.add(Kind::EmptyColumns, column, 1, || None);
            }
            account
        };
        let tasks = [
            (&empty(&["a", "b"]), 5),
            (&empty(&["b"]), 7),
            (&empty(&[]), 0),
        ];
        assert_eq!(Untaken::of_run(tasks), empty(&["b"]));
    }
}
