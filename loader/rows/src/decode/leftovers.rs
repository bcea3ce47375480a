//! The parts of a record that no column takes: their text for the rest column, and their counts.
//!
//! The rest has the shape of the record. Each value appends its own leftover text, and the object
//! or array around it then puts the key or position in front. A record without leftovers
//! writes nothing.

use std::collections::{BTreeMap, HashMap};

use broker_avro::to_json::quote;

use crate::field_counts::{MisfitKinds, ValueKind};
use crate::untaken::{Kind, MAX_NAMES, OTHERS, Tally, Untaken};

/// Longest key that is counted under its own name, in bytes.
const MAX_KEY_BYTES: usize = 255;

/// Returns the kind under which fields without a column are counted.
pub(super) const fn leftover_kind(is_kept: bool) -> Kind {
    if is_kept {
        Kind::RestFields
    } else {
        Kind::DroppedFields
    }
}

/// The JSON text of one record's leftovers. It stays empty without a rest column.
#[derive(Debug, Default)]
pub(super) struct RestJson {
    pub(super) is_kept: bool,
    pub(super) text: String,
}

impl RestJson {
    #[inline]
    pub(super) const fn len(&self) -> usize {
        self.text.len()
    }

    /// Appends a value verbatim.
    pub(super) fn push(&mut self, value: &str) {
        if self.is_kept {
            self.text.push_str(value);
        }
    }

    /// Makes the text from `value` on a member of the object that begins at `object`.
    pub(super) fn make_member(&mut self, object: usize, value: usize, quoted_key: &str) {
        let lead = if value == object { "{:" } else { ",:" };
        self.text.insert_str(value, lead);
        self.text.insert_str(value + 1, quoted_key);
    }

    /// Like [`Self::make_member`] for a key that is not quoted yet, if there is any text from `value` on.
    #[inline]
    pub(super) fn name(&mut self, object: usize, value: usize, key: &str) {
        if self.len() > value {
            let mut quoted = String::new();
            quote(key, &mut quoted);
            self.make_member(object, value, &quoted);
        }
    }

    /// Makes the text from `value` on an element of the array that begins at `array`. The `passed`
    /// elements before it had no leftovers and become null.
    pub(super) fn make_element(&mut self, array: usize, value: usize, passed: usize) {
        self.text
            .insert(value, if value == array { '[' } else { ',' });
        self.text.insert_str(value + 1, &"null,".repeat(passed));
    }

    /// Closes the object or array that begins at `start`, if it has leftovers.
    #[inline]
    pub(super) fn close(&mut self, start: usize, bracket: char) {
        if self.len() > start {
            self.text.push(bracket);
        }
    }
}

/// Counters of leftovers. Objects remember the numbers of their counters, so counting a field costs no second
/// lookup.
#[derive(Debug, Default)]
pub(super) struct LeftoverCounters {
    numbers: HashMap<(Kind, String), usize>,
    tallies: Vec<Tally>,
    /// The counter of the fields without one of their own.
    others: Option<usize>,
    /// The counter of a field's empty values, by that of its other values.
    empty: HashMap<usize, usize>,
    pub(super) misfit_kinds: MisfitKinds,
    /// The misfits of the current record, by path.
    pub(super) misfits: Vec<(String, ValueKind)>,
    /// The times without an offset, by path.
    without_offset: Vec<(String, u64)>,
    /// The positions in that list of the current record's such times.
    pub(super) offset_hits: Vec<usize>,
    /// Counters that the current record hit; they count once the record is known to be good.
    pub(super) hits: Vec<usize>,
}

impl LeftoverCounters {
    /// Returns the counter of a name that the schema has.
    pub(super) fn number(&mut self, kind: Kind, name: String) -> usize {
        *self.numbers.entry((kind, name)).or_insert_with(|| {
            self.tallies.push(Tally::default());
            self.tallies.len() - 1
        })
    }

    /// Returns the counter of a field without a column: its own if there is room for one.
    pub(super) fn of_field(&mut self, kind: Kind, prefix: &str, key: &str) -> usize {
        let name = (kind, format!("{prefix}{key}"));
        match self.numbers.get(&name) {
            Some(number) => *number,
            None if self.has_room_for(key) => self.number(kind, name.1),
            None => self.others(kind),
        }
    }

    /// Returns true if a key from a record may have a counter of its own.
    pub(super) const fn has_room_for(&self, key: &str) -> bool {
        self.tallies.len() < MAX_NAMES && key.len() <= MAX_KEY_BYTES
    }

    /// Returns the counter of all other keys.
    pub(super) fn others(&mut self, kind: Kind) -> usize {
        let number = self
            .others
            .unwrap_or_else(|| self.number(kind, OTHERS.to_owned()));
        *self.others.insert(number)
    }

    /// Returns the counter for the empty values of the field that has this one.
    pub(super) fn of_empty(&mut self, counter: usize) -> usize {
        if let Some(known) = self.empty.get(&counter) {
            return *known;
        }
        let field = self.numbers.iter().find(|(_, number)| **number == counter);
        let path = field.map_or(OTHERS, |((_, path), _)| path).to_owned();
        let new = self.number(Kind::EmptyFields, path);
        self.empty.insert(counter, new);
        new
    }

    pub(super) fn note_misfit(&mut self, path: &str, json: &str) {
        self.misfits.push((path.to_owned(), ValueKind::of(json)));
    }

    pub(super) fn note_time_without_offset(&mut self, path: &str) {
        let paths = &mut self.without_offset;
        let known = paths.iter().position(|(known, _)| known == path);
        self.offset_hits.push(known.unwrap_or_else(|| {
            paths.push((path.to_owned(), 0));
            paths.len() - 1
        }));
    }

    pub(super) fn times_without_offset(&self) -> BTreeMap<String, u64> {
        let counted = self.without_offset.iter().filter(|(_, count)| *count > 0);
        counted.cloned().collect()
    }

    /// Counts the hits of the current record.
    #[inline]
    pub(super) fn count(&mut self, sample: impl Fn() -> String) {
        while let Some(hit) = self.offset_hits.pop() {
            if let Some((_, count)) = self.without_offset.get_mut(hit) {
                *count += 1;
            }
        }
        while let Some((path, kind)) = self.misfits.pop() {
            *self
                .misfit_kinds
                .entry(path)
                .or_default()
                .entry(kind)
                .or_default() += 1;
        }
        for hit in &self.hits {
            if let Some(tally) = self.tallies.get_mut(*hit) {
                tally.count += 1;
                tally.sample.get_or_insert_with(&sample);
            }
        }
    }

    /// Adds all counts to an account.
    pub(super) fn report(&self, account: &mut Untaken) {
        let mut names: Vec<_> = self.numbers.iter().collect();
        names.sort_by_key(|(_, number)| **number);
        for (((kind, name), _), tally) in names.into_iter().zip(&self.tallies) {
            if tally.count > 0 {
                account.add(*kind, name, tally.count, || tally.sample.clone());
            }
        }
    }
}
