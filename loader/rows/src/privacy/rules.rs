//! Matches the paths of privacy rules with keys, one level at a time.
//!
//! Case does not count, a list is no level, and a key may contain dots.

use broker_avro::schema::short_name;

use crate::aliases::is_same_name;
use crate::columns::{Column, ColumnType};

/// The start of a path that applies at any depth.
const ANY_DEPTH: &str = "*.";

/// The path for the keys such as `#9`, under which JSON has the Protobuf fields that a schema lacks.
const ANY_UNKNOWN_FIELD: &str = "*.#";

/// The fate of a field. If several rules select it, the greatest wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Action {
    Mask,
    Exclude,
}

/// The rules for the inside of one value.
#[derive(Debug, Clone, Default)]
pub(super) struct Rules<'a> {
    rules: Vec<Rule<'a>>,
    /// True if a key in JSON may be the name of a union's branch.
    has_unions: bool,
}

#[derive(Debug, Clone, Copy)]
struct Rule<'a> {
    /// The rest of the path.
    path: &'a str,
    action: Action,
    /// True directly below a field of the path, which may be a union.
    may_meet_branch: bool,
}

impl<'a> Rules<'a> {
    pub(super) fn new(
        rules: impl IntoIterator<Item = (&'a str, Action)>,
        has_unions: bool,
    ) -> Self {
        let rule = |(path, action)| Rule {
            path,
            action,
            may_meet_branch: false,
        };
        Self {
            rules: rules.into_iter().map(rule).collect(),
            has_unions,
        }
    }

    /// Adds a rule that excludes the Protobuf fields without a name, any of which may be a private one.
    pub(super) fn without_unknown_fields(mut self) -> Self {
        self.rules
            .extend(Self::new([(ANY_UNKNOWN_FIELD, Action::Exclude)], false).rules);
        self
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    /// Returns the rules for the inside of a field, or the action if one selects the field itself.
    pub(super) fn below(&self, key: &str) -> Result<Self, Action> {
        key.split('.')
            .try_fold(self.clone(), |rules, segment| rules.below_segment(segment))
    }

    fn below_segment(&self, segment: &str) -> Result<Self, Action> {
        let (mut rules, mut selected) = (Vec::new(), None);
        for &rule in &self.rules {
            let path = rule
                .path
                .strip_prefix(ANY_DEPTH)
                .inspect(|_| rules.push(rule))
                .unwrap_or(rule.path);
            match path.split_once('.') {
                Some((first, path)) if is_same_name(first, segment) => {
                    rules.push(rule.at(path, true));
                }
                None if is_same_name(path, segment)
                    || (rule.path == ANY_UNKNOWN_FIELD && segment.starts_with('#')) =>
                {
                    selected = selected.max(Some(rule.action));
                }
                _ => {}
            }
        }
        selected.map_or(Ok(Self { rules, ..*self }), Err)
    }

    /// Like [`Self::below`] for a union's branch. A path may name it with or without its namespace, or leave it out.
    fn below_branch(&self, label: &str) -> Result<Self, Action> {
        let (mut inner, name) = (self.below(label)?, short_name(label));
        for &rule in self.rules.iter().filter(|rule| rule.may_meet_branch) {
            // The items of a list may be a union too.
            inner.rules.push(rule.at(rule.path, label == "array"));
            let mut segments = rule.path.split_inclusive('.');
            if segments.any(|segment| is_same_name(segment.trim_end_matches('.'), name)) {
                match rule
                    .path
                    .get(rule.path.len() - segments.map(str::len).sum::<usize>()..)
                {
                    None | Some("") => return Err(rule.action),
                    Some(path) => inner.rules.push(rule.at(path, true)),
                }
            }
        }
        Ok(inner)
    }

    /// Like [`Self::below`] for a member of a JSON object.
    pub(super) fn below_member(&self, key: &str) -> Result<Self, Action> {
        if self.has_unions {
            self.below_branch(key)
        } else {
            self.below(key)
        }
    }

    /// Like [`Self::below`] for a field of a column.
    pub(super) fn below_field(
        &self,
        parent: Option<&ColumnType>,
        field: &Column,
    ) -> Result<Self, Action> {
        match parent {
            Some(ColumnType::Union(_)) => self.below_branch(field.json_key()),
            _ => self.below(field.json_key()),
        }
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

impl<'a> Rule<'a> {
    const fn at(self, path: &'a str, may_meet_branch: bool) -> Self {
        Self {
            path,
            action: self.action,
            may_meet_branch,
        }
    }
}
