//! The columns and the key that a database's table has now, as its change events show them. This module is internal to logferry.
//!
//! ```text
//! definitions in the events ─► SourceTable ─┬─► the change log: a column for each type that a field has had
//!                                           └─► the current-state table: one column for each present field
//! ```

mod log_columns;
pub(crate) mod types;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;

use serde::{Deserialize, Serialize};

use self::types::{converts_alike, promotes};
use super::{Column, ColumnType, KEY_FIELD, NumberUnit};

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
    pub key: SourceKey,
    /// True only in the run from which on earlier keys cannot be compared with new ones.
    pub has_new_key: bool,
    /// True for a collection of documents, which never drops a field.
    pub has_documents: bool,
    /// Counts the changes of columns and key.
    pub version: u32,
    /// The last version that has changed the conversion of earlier events.
    pub rebuild_version: u32,
    /// The timestamp of the first event with these columns. A lagging partition may still bring earlier ones.
    pub(crate) changed_at_ms: Option<i64>,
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
    pub(crate) fn column(&self, field: &str) -> Option<&SourceColumn> {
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
    pub(crate) fn redefine(&mut self, new: &TableDefinition, since: RecordTime) {
        if self.columns == new.columns {
            return;
        }
        let old = std::mem::replace(&mut self.columns, new.columns.clone());
        let gone: Vec<_> = old
            .iter()
            .filter(|column| self.column(&column.field).is_none())
            .collect();
        // The columns that a dataset had before it followed its table are not in the database's order.
        let knows_order = self.changed_at_ms.replace(since.timestamp_ms).is_some();
        self.version += 1;

        let mut unpaired = gone.clone();
        for (position, column) in new.columns.iter().enumerate().filter(|_| !old.is_empty()) {
            let mut former = find(&old, &column.field);
            let kind = if let Some(former) = former {
                self.note_new_type(former, column);
                let has_moved_back = || {
                    knows_order
                        && rank(&new.columns, &old, column) > rank(&old, &new.columns, former)
                };
                let has_type_of = |other: &&SourceColumn| other.column_type == column.column_type;
                (gone.iter().any(has_type_of) && (former != column || has_moved_back()))
                    .then_some(ChangeKind::Replaced)
            } else if self.dropped.remove(&column.field) {
                self.rebuild_version = self.version;
                Some(ChangeKind::Replaced)
            } else {
                let likeness = |other: &&SourceColumn| {
                    (
                        old.get(position) == Some(other),
                        other.column_type == column.column_type,
                    )
                };
                former = unpaired
                    .iter()
                    .copied()
                    .rev()
                    .max_by_key(likeness)
                    .or_else(|| gone.first().copied());
                unpaired.retain(|other| Some(*other) != former);
                match former {
                    Some(former) => Some(ChangeKind::MayBeRenamed(former.field.clone())),
                    None => new
                        .filled
                        .contains(&column.field)
                        .then_some(ChangeKind::Filled),
                }
            };

            let is_uncertain = !self.has_documents
                && former.is_some_and(|former| !former.passes(column, converts_alike));
            for kind in kind
                .into_iter()
                .chain(is_uncertain.then_some(ChangeKind::Retyped))
            {
                self.changes.retain(|known| {
                    known.field != column.field || discriminant(&known.kind) != discriminant(&kind)
                });
                self.changes.push(ColumnChange {
                    field: column.field.clone(),
                    kind,
                    version: self.version,
                    since,
                });
            }
        }
        self.dropped
            .extend(gone.iter().map(|column| column.field.clone()));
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
        has_rows: bool,
        is_hashed: bool,
    ) {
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
        self.version += 1;
        self.rebuild_version = self.version;
    }
}

/// Returns a column's position among those of `columns` that `others` has too.
fn rank(columns: &[SourceColumn], others: &[SourceColumn], column: &SourceColumn) -> Option<usize> {
    let shared: BTreeSet<_> = others.iter().map(|other| &other.field).collect();
    columns
        .iter()
        .filter(|own| shared.contains(&own.field))
        .position(|own| own == column)
}
