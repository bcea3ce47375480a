//! Finds the new fields inside struct columns. Readers fail on a struct that differs between files, so each of these
//! gets a column of its own.

use super::{Effort, FieldStats, ValueStats};
use crate::columns::Column;
use crate::columns::grow::PromotionRules;
use crate::decode::{Fault, JsonCursor};

/// The values of the fields that the struct columns lack.
#[derive(Debug, Default)]
pub(super) struct NewStructFields {
    rules: PromotionRules,
    /// The new fields, by their whole paths.
    found: FieldStats,
}

impl NewStructFields {
    pub(super) fn beside(columns: &[Column]) -> Self {
        Self {
            rules: PromotionRules::beside(columns),
            found: FieldStats::default(),
        }
    }

    pub(super) fn is_struct(&self, path: &str) -> bool {
        self.rules.is_struct(path)
    }

    /// Learns from the value at the cursor, which belongs to the struct with this path.
    pub(super) fn add(
        &mut self,
        path: &str,
        cursor: &mut JsonCursor<'_>,
        depth: usize,
        effort: &mut Effort,
    ) -> Result<(), Fault> {
        if cursor.peek() != Some(b'{') {
            return cursor.skip_value(depth);
        }

        let mut inner = format!("{path}.");
        cursor.each_member(depth, |key, _, cursor| {
            inner.truncate(path.len() + 1);
            inner.push_str(key);
            if self.is_struct(&inner) {
                return self.add(&inner, cursor, depth + 1, effort);
            }
            if self.rules.may_promote(&inner, key)
                && let Some(seen) = self.found.entry(&inner, &mut effort.nested_fields)
            {
                return seen.add(cursor, depth + 1, effort);
            }
            cursor.skip_value(depth + 1)
        })
    }

    /// Returns the paths and the values of the new fields, as far as there is room for their columns.
    pub(super) fn found(&self) -> impl Iterator<Item = &(String, ValueStats)> {
        let with_values = self
            .found
            .seen
            .iter()
            .filter(|(_, seen)| seen.count + seen.no_values > 0);
        with_values.take(self.rules.room())
    }
}
