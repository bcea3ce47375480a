//! The columns and the key that a database's table has now, as its change events show them. This module is internal to logferry.
//!
//! ```text
//! definitions in the events ─► SourceTable ─┬─► the change log: a column for each type that a field has had
//!                                           └─► the current-state table: one column for each present field
//! ```

mod log_columns;
mod shard_definitions;
pub(crate) mod types;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;

use serde::{Deserialize, Serialize};

use self::shard_definitions::ShardDefinitions;
use self::types::{converts_alike, promotes};
use super::{Column, ColumnType, KEY_FIELD, NumberUnit, OPERATION};

/// The earlier names of fields, by their later ones.
pub type FieldAliases = BTreeMap<String, Vec<String>>;

/// The state of a table after all definitions so far.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct SourceTable {
    /// In the database's order. The log's columns with the same field are the sources of each.
    pub columns: Vec<SourceColumn>,
    pub dropped: BTreeSet<String>,
    /// The present fields that the first definition lacked.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) added: BTreeSet<String>,
    #[serde(skip_serializing_if = "ShardDefinitions::is_empty")]
    pub(crate) definitions: ShardDefinitions,
    pub key: SourceKey,
    /// True only in the run from which on earlier keys cannot be compared with new ones.
    pub has_new_key: bool,
    /// True for a collection of documents, which never drops a field.
    pub has_documents: bool,
    /// Counts the changes of columns and key.
    pub version: u32,
    /// The last version that has changed the conversion of earlier events.
    pub rebuild_version: u32,
    /// The first events with these columns, and with this key.
    pub(crate) columns_since: Option<SampledEvent>,
    pub(crate) key_since: Option<SampledEvent>,
    /// The changes after which earlier events do not tell a column's values.
    pub changes: Vec<ColumnChange>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SourceColumn {
    pub field: String,
    /// `None` while events without a schema have had only nulls.
    #[serde(rename = "type")]
    pub column_type: Option<ColumnType>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unit: Option<NumberUnit>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum SourceKey {
    /// No event has had a key.
    #[default]
    Absent,
    /// The type of the decoded keys.
    Present(ColumnType),
    /// The newest events lack the key that earlier ones had.
    Dropped,
}

/// A record's place in time. Within a millisecond, the order holds only for one partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RecordTime {
    pub(crate) timestamp_ms: i64,
    pub(crate) offset: i64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ColumnChange {
    pub field: String,
    pub kind: ChangeKind,
    pub version: u32,
    /// The first sampled event after the change.
    pub since: RecordTime,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChangeKind {
    /// It was added with a default, or must not be null.
    Filled,
    /// It was added when this field was dropped.
    MayBeRenamed(String),
    /// It was added again, or another column may have taken its name.
    Replaced,
    /// The database may convert to its new type differently.
    Retyped,
}

/// An event's place in its database.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SourcePosition {
    /// It sorts as the database's log does.
    pub(crate) text: String,
    pub(crate) time_ms: i64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SampledEvent {
    pub(crate) time: RecordTime,
    pub(crate) position: Option<SourcePosition>,
}

impl SampledEvent {
    /// Returns true for an event of a lagging partition, and for one that a restarted connector has sent again. Positions
    /// alone cannot tell, because they start again in a new database.
    pub(crate) fn precedes(&self, known: Option<&Self>) -> bool {
        let Some(known) = known else { return false };
        let positions = self.position.as_ref().zip(known.position.as_ref());
        self.time.timestamp_ms < known.time.timestamp_ms
            || positions
                .is_some_and(|(own, known)| own.text < known.text && own.time_ms <= known.time_ms)
    }
}

/// The columns that some events have.
#[derive(Debug, Clone, Default)]
pub(crate) struct TableDefinition {
    pub(crate) columns: Vec<SourceColumn>,
    /// The fields that have a default, or are required.
    pub(crate) filled: BTreeSet<String>,
}

impl SourceColumn {
    pub(crate) fn new(field: &str, column_type: Option<ColumnType>) -> Self {
        Self {
            field: field.to_owned(),
            column_type,
            unit: None,
        }
    }

    /// Applies a test to the two types. A column without a type has had no values, and passes.
    fn passes(&self, new: &Self, test: fn(&ColumnType, &ColumnType) -> bool) -> bool {
        let types = self.column_type.as_ref().zip(new.column_type.as_ref());
        types.is_none_or(|(from, to)| self.unit == new.unit && test(from, to))
    }
}

fn find<'a>(columns: &'a [SourceColumn], field: &str) -> Option<&'a SourceColumn> {
    columns.iter().find(|column| column.field == field)
}

impl SourceKey {
    /// Returns the fields of a key that is a struct.
    #[must_use]
    pub fn fields(&self) -> BTreeSet<&str> {
        match self {
            Self::Present(ColumnType::Struct(members)) => {
                members.iter().map(Column::json_key).collect()
            }
            _ => BTreeSet::new(),
        }
    }
}

impl SourceTable {
    #[must_use]
    pub fn column(&self, field: &str) -> Option<&SourceColumn> {
        find(&self.columns, field)
    }

    /// Returns a field, followed by its earlier names. A name that a present column has is none.
    #[must_use]
    pub fn names_of<'a>(&self, field: &'a str, aliases: &'a FieldAliases) -> Vec<&'a str> {
        let mut names = vec![field];
        let mut next = 0;
        while let Some(name) = names.get(next) {
            for earlier in aliases.get(*name).into_iter().flatten() {
                if self.column(earlier).is_none()
                    && earlier != KEY_FIELD
                    && !names.contains(&&**earlier)
                {
                    names.push(earlier);
                }
            }
            next += 1;
        }
        names
    }

    /// Takes the columns that events have from `since` on.
    pub(crate) fn redefine(&mut self, new: &TableDefinition, since: &SampledEvent) {
        if self.columns == new.columns {
            return;
        }
        let mut old = std::mem::replace(&mut self.columns, new.columns.clone());
        // A dataset that has not followed its table so far has its later columns after `_op`. They are judged as new now.
        if self.columns_since.replace(since.clone()).is_none() {
            let first = old
                .iter()
                .position(|column| column.field == OPERATION)
                .unwrap_or(old.len());
            old.extract_if(first.., |column| {
                !column.field.starts_with('_') && self.column(&column.field).is_some()
            })
            .for_each(drop);
        }
        let gone: Vec<_> = old
            .iter()
            .filter(|column| self.column(&column.field).is_none())
            .collect();
        let renames = likely_renames(&old, &new.columns, &gone);
        let unexplained = Vec::from_iter(
            gone.iter()
                .copied()
                .filter(|column| !renames.values().any(|former| former == column)),
        );
        self.version += 1;

        for column in new.columns.iter().filter(|_| !old.is_empty()) {
            let kept = find(&old, &column.field);
            if kept.is_none() {
                self.added.insert(column.field.clone());
            }
            let former = kept.or_else(|| renames.get(&column.field).copied());
            let kind = if let Some(kept) = kept {
                self.note_new_type(kept, column);
                let has_moved_back =
                    || rank(&new.columns, &old, column) > rank(&old, &new.columns, kept);
                let resembles_gone = gone
                    .iter()
                    .any(|other| other.column_type == column.column_type);
                ((resembles_gone && (kept != column || has_moved_back()))
                    || self.precedes_its_replacement(kept, &old, &unexplained))
                .then_some(ChangeKind::Replaced)
            } else if self.dropped.remove(&column.field) {
                self.rebuild_version = self.version;
                Some(ChangeKind::Replaced)
            } else if let Some(former) = former {
                Some(ChangeKind::MayBeRenamed(former.field.clone()))
            } else {
                new.filled
                    .contains(&column.field)
                    .then_some(ChangeKind::Filled)
            };

            let is_uncertain = !self.has_documents
                && former.is_some_and(|former| !former.passes(column, converts_alike));
            for kind in kind
                .into_iter()
                .chain(is_uncertain.then_some(ChangeKind::Retyped))
            {
                self.record(&column.field, kind, since.time);
            }
        }
        self.dropped
            .extend(gone.iter().map(|column| column.field.clone()));
        self.added.retain(|field| !self.dropped.contains(field));
    }

    /// Returns true if a column of its type was added behind `kept`, and is gone. Events look the same if that column
    /// was filled, and then took the name and the place of `kept`.
    fn precedes_its_replacement(
        &self,
        kept: &SourceColumn,
        old: &[SourceColumn],
        gone: &[&SourceColumn],
    ) -> bool {
        let mut following = old
            .iter()
            .skip_while(|column| *column != kept)
            .skip(1)
            .take(gone.len());
        following.any(|next| {
            next.column_type == kept.column_type
                && self.added.contains(&next.field)
                && gone.contains(&next)
        })
    }

    /// Notes that a shard still had the columns of `version` at this time.
    pub(crate) fn postpone_changes_after(&mut self, version: u32, time: RecordTime) {
        let next = RecordTime {
            offset: time.offset.saturating_add(1),
            ..time
        };
        for change in self
            .changes
            .iter_mut()
            .filter(|change| change.version > version)
        {
            change.since = change.since.max(next);
        }
    }

    fn record(&mut self, field: &str, kind: ChangeKind, since: RecordTime) {
        self.changes.retain(|known| {
            known.field != field || discriminant(&known.kind) != discriminant(&kind)
        });
        self.changes.push(ColumnChange {
            field: field.to_owned(),
            kind,
            version: self.version,
            since,
        });
    }

    fn note_new_type(&mut self, old: &SourceColumn, new: &SourceColumn) {
        if old.passes(new, promotes) {
            return;
        }
        self.rebuild_version = self.version;
        // Keys are compared by their JSON, in which only an integer keeps its spelling.
        let is_integer = |column: &SourceColumn| {
            matches!(
                column.column_type,
                Some(ColumnType::Int32 | ColumnType::Int64)
            )
        };
        let keeps_spelling =
            [old, new].iter().any(|column| is_integer(column)) && old.passes(new, converts_alike);
        self.has_new_key |=
            !keeps_spelling && !self.has_documents && self.key.fields().contains(&*old.field);
    }

    /// Takes the type that keys have now; `None` if events have none.
    pub(crate) fn set_key(
        &mut self,
        key_type: Option<ColumnType>,
        since: &SampledEvent,
        is_hashed: bool,
    ) {
        // Columns without a first event are from before the dataset followed its table.
        let has_rows =
            self.key_since.is_some() || (self.columns_since.is_none() && !self.columns.is_empty());
        self.key_since.get_or_insert_with(|| since.clone());
        let key = match key_type {
            Some(key_type) => SourceKey::Present(key_type),
            None if self.key == SourceKey::Absent => return,
            None => SourceKey::Dropped,
        };
        if key == self.key {
            return;
        }
        // A dataset that had only hashes before it followed its table does not know their fields.
        let was_unknown = is_hashed && self.key == SourceKey::Present(ColumnType::String);
        self.has_new_key |=
            has_rows && !was_unknown && (is_hashed || key.fields() != self.key.fields());
        self.key = key;
        self.key_since = Some(since.clone());
        self.version += 1;
        self.rebuild_version = self.version;
    }
}

/// Pairs each column that is gone with the added one that is most like it, by the latter's field.
fn likely_renames<'a>(
    old: &[SourceColumn],
    new: &'a [SourceColumn],
    gone: &[&'a SourceColumn],
) -> BTreeMap<&'a String, &'a SourceColumn> {
    let mut pairs = Vec::new();
    for (position, added) in new
        .iter()
        .enumerate()
        .filter(|(_, column)| find(old, &column.field).is_none())
    {
        pairs.extend(gone.iter().map(|former| {
            (
                (
                    former.column_type != added.column_type,
                    old.get(position) != Some(former),
                ),
                &added.field,
                *former,
            )
        }));
    }
    pairs.sort_by_key(|(differences, ..)| *differences);

    let mut renames = BTreeMap::new();
    let mut paired = BTreeSet::new();
    for (_, field, former) in pairs {
        if !renames.contains_key(field) && paired.insert(&former.field) {
            renames.insert(field, former);
        }
    }
    renames
}

/// Returns a column's position in `columns`, counting only the fields that both lists have.
fn rank(columns: &[SourceColumn], others: &[SourceColumn], column: &SourceColumn) -> Option<usize> {
    let shared: BTreeSet<_> = others.iter().map(|other| &other.field).collect();
    columns
        .iter()
        .filter(|own| shared.contains(&own.field))
        .position(|own| own == column)
}
