//! Matches the paths of privacy rules with keys, one level at a time.
//!
//! Case does not count, a list is no level, and a key may contain dots.

use std::collections::BTreeSet;

use crate::aliases::{ANY_DEPTH, is_same_name};
use crate::columns::{Column, ColumnType};

/// The path for the keys such as `#9`, under which JSON has the Protobuf fields that a schema lacks.
const ANY_UNKNOWN_FIELD: &str = "*.#";

/// The fate of a field. If several rules select it, the greatest wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Action {
    Mask,
    Exclude,
}

/// The rules for the inside of one value, each with the rest of its path.
#[derive(Debug, Clone, Default)]
pub(super) struct Rules<'a>(Vec<(&'a str, Action)>);

impl<'a> Rules<'a> {
    pub(super) fn new(rules: impl IntoIterator<Item = (&'a str, Action)>) -> Self {
        Self(rules.into_iter().collect())
    }

    /// Adds a rule that excludes the Protobuf fields without a name, any of which may be a private one.
    pub(super) fn without_unknown_fields(mut self) -> Self {
        self.0.push((ANY_UNKNOWN_FIELD, Action::Exclude));
        self
    }

    /// Returns the rules without the one for Protobuf's unknown fields, which packed JSON does not have.
    pub(super) fn by_name(&self) -> Self {
        Self::new(
            self.0
                .iter()
                .copied()
                .filter(|(path, _)| *path != ANY_UNKNOWN_FIELD),
        )
    }

    /// The last name of each path.
    pub(super) fn names(&self) -> impl Iterator<Item = &'a str> {
        let named = self.0.iter().filter(|(path, _)| *path != ANY_UNKNOWN_FIELD);
        named.filter_map(|(path, _)| path.rsplit('.').next())
    }

    pub(super) fn has_names(&self) -> bool {
        self.names().next().is_some()
    }

    pub(super) fn into_set(self) -> BTreeSet<(&'a str, Action)> {
        self.0.into_iter().collect()
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the rules for the inside of a member, or the action if one selects the member itself.
    pub(super) fn below(&self, key: &str) -> Result<Self, Action> {
        let mut segments = key.split('.');
        let first = self.below_segment(segments.next().unwrap_or_default())?;
        segments.try_fold(first, |rules, segment| rules.below_segment(segment))
    }

    fn below_segment(&self, segment: &str) -> Result<Self, Action> {
        let (mut inner, mut selected) = (Vec::new(), None);
        for &(whole, action) in &self.0 {
            let path = whole
                .strip_prefix(ANY_DEPTH)
                .inspect(|_| inner.push((whole, action)))
                .unwrap_or(whole);
            match path.split_once('.') {
                Some((first, rest)) if is_same_name(first, segment) => {
                    inner.push((rest, action));
                }
                None if is_same_name(path, segment)
                    || (whole == ANY_UNKNOWN_FIELD && is_field_number(segment)) =>
                {
                    selected = selected.max(Some(action));
                }
                _ => {}
            }
        }
        selected.map_or(Ok(Self(inner)), Err)
    }

    /// Like [`Self::below`] for a field of a column. The branches of a union may be left out of a path.
    pub(super) fn below_field(
        &self,
        parent: Option<&ColumnType>,
        field: &Column,
    ) -> Result<Self, Action> {
        let mut inner = self.below(field.json_key())?;
        if let Some(ColumnType::Union(_)) = parent {
            inner.0.extend(
                self.0
                    .iter()
                    .filter(|(path, _)| !path.starts_with(ANY_DEPTH)),
            );
        }
        Ok(inner)
    }

    /// Drops the excluded columns, and gives the masked ones the type `masked`.
    pub(super) fn apply(&self, columns: &[Column], masked: &ColumnType) -> Vec<Column> {
        self.fields(None, columns, masked)
    }

    fn fields(
        &self,
        parent: Option<&ColumnType>,
        columns: &[Column],
        masked: &ColumnType,
    ) -> Vec<Column> {
        let field = |column: &Column| match self.below_field(parent, column) {
            Err(Action::Exclude) => None,
            Err(Action::Mask) => Some(Column {
                column_type: masked.clone(),
                ..column.clone()
            }),
            Ok(inner) => inner.inside(column, masked),
        };
        columns.iter().filter_map(field).collect()
    }

    fn inside(&self, column: &Column, masked: &ColumnType) -> Option<Column> {
        let fields = |fields| {
            Some(self.fields(Some(&column.column_type), fields, masked))
                .filter(|kept| !kept.is_empty())
        };
        let column_type = match &column.column_type {
            _ if self.is_empty() => return Some(column.clone()),
            ColumnType::Struct(inner) => ColumnType::Struct(fields(inner)?),
            ColumnType::Union(inner) => ColumnType::Union(fields(inner)?),
            ColumnType::List(element) => ColumnType::List(Box::new(self.inside(element, masked)?)),
            // The keys of a map are data, so a rule may select one entry and not the next.
            ColumnType::Map(_) => ColumnType::Json,
            scalar => scalar.clone(),
        };
        Some(Column {
            column_type,
            ..column.clone()
        })
    }
}

/// Returns true for a key such as `#9`.
pub(crate) fn is_field_number(key: &str) -> bool {
    key.strip_prefix('#')
        .is_some_and(|number| number.parse::<u32>().is_ok())
}
