//! Lets a name mean its record's field, whether a load or a sample has put that into a column or into the rest column.
//!
//! ```text
//! stored columns and rest ─► merge ─► the statement's columns
//!                              └─► a value that does not fit is counted, and widens the type for the next start
//! ```

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use broker_common::sync::Mutex;
use datafusion::arrow::array::{
    Array as _, ArrayRef, AsArray as _, LargeStringArray, RecordBatch, RecordBatchOptions,
    StringArray, new_null_array,
};
use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion::arrow::error::ArrowError;
use loader_rows::columns::{Column, ColumnType, TableSchema};
use loader_rows::decode::json::{FieldLookup, lookup, members};
use loader_rows::field_counts::type_at;
use loader_rows::merge::{member, merged_json};

use super::merge::ColumnMerge;
use super::whole_record::{RecordLayout, WHOLE_RECORD};
use super::{TableOptions, fine_times, types};
use crate::json;
use crate::observer::Omissions;
use crate::statement::{Mentions, Selection};

/// The fields of one table that a statement names.
#[derive(Debug, Clone)]
pub(crate) struct RecordFields {
    table: String,
    /// The columns of the runs and of the tail.
    stored: SchemaRef,
    pub(super) rest: Option<String>,
    /// The keys or paths of each stored column that the statement names.
    keys: HashMap<String, Vec<String>>,
    /// The columns whose keys the statement looks up in the rest column, with these keys.
    sought_in_rest: BTreeMap<String, String>,
    /// The columns that read a field which the statement names and no column is called after, with their paths.
    renamed: BTreeSet<(String, String)>,
    /// The same for the fields that belong inside a struct column, which lacks them because it cannot grow.
    promoted: BTreeSet<(String, String)>,
    mentions: Arc<Mentions>,
    keeps_nanoseconds: bool,
    /// The types that hold all values so far, where they differ from the stored ones.
    learnt: Arc<Mutex<BTreeMap<String, DataType>>>,
    /// Set if the statement names [`WHOLE_RECORD`].
    whole_record: Option<RecordLayout>,
    omissions: Arc<Omissions>,
}

fn root(path: &str) -> &str {
    path.split('.').next().unwrap_or(path)
}

/// Returns for each of the `rows` the JSON that the rest column has under one of these keys.
fn leftovers<'a>(
    rest: Option<&'a StringArray>,
    keys: &[String],
    rows: usize,
) -> Vec<Option<&'a str>> {
    let leftover = |row| {
        let rest = rest.filter(|rest| rest.is_valid(row))?.value(row);
        keys.iter().find_map(|key| match lookup(rest, key) {
            FieldLookup::Found(json) if json != "null" => Some(json),
            _ => None,
        })
    };
    (0..rows).map(leftover).collect()
}

/// Returns the columns that hold a field which a struct of the statement lacks, with their paths.
fn promoted_columns(runs: &[&TableSchema], mentions: &Mentions) -> BTreeSet<(String, String)> {
    let is_used = |path: &str| {
        let selection = path
            .split('.')
            .try_fold(mentions.selection(), Selection::below);
        mentions.words.contains(root(path)) && selection.is_some()
    };

    let mut promoted = BTreeSet::new();
    for run in runs.iter().filter(|run| !run.paths.is_empty()) {
        for column in &run.columns {
            let path = column.json_key();
            let lacks_field = |outer: &Column| {
                outer.name == root(path)
                    && matches!(outer.column_type, ColumnType::Struct(_))
                    && type_at(outer, path).is_none()
            };
            if run.paths.contains(path) && is_used(path) && run.columns.iter().any(lacks_field) {
                promoted.insert((column.name.clone(), path.to_owned()));
            }
        }
    }
    promoted
}

impl RecordFields {
    /// `runs` has the columns that `stored` unites, newest first.
    pub(super) fn new(
        table: &str,
        stored: SchemaRef,
        runs: &[&TableSchema],
        options: &TableOptions,
        omissions: &Arc<Omissions>,
    ) -> Self {
        let mentions = &options.mentions;
        let rest = runs.iter().find_map(|run| run.rest_column.clone());
        let (mut keys, mut sought_in_rest) = (HashMap::new(), BTreeMap::new());
        let mut renamed = BTreeSet::new();
        for column in runs.iter().rev().flat_map(|run| &run.columns) {
            let named = column.fields().filter(|path| {
                mentions.words.contains(root(path)) && stored.fields().find(root(path)).is_none()
            });
            renamed.extend(named.map(|path| (column.name.clone(), path.to_owned())));
            if mentions.has_all_columns || mentions.words.contains(&column.name) {
                keys.insert(
                    column.name.clone(),
                    column.fields().map(str::to_owned).collect(),
                );
            }
            let sought = column.fields().filter(|key| {
                rest.as_ref()
                    .is_some_and(|rest| mentions.looks_up(rest, key))
            });
            sought_in_rest.extend(sought.map(|key| (column.name.clone(), key.to_owned())));
        }
        Self {
            table: table.to_owned(),
            whole_record: (mentions.words.contains(WHOLE_RECORD)
                && stored.fields().find(WHOLE_RECORD).is_none()
                && !runs.is_empty())
            .then(|| RecordLayout::of(runs)),
            stored,
            rest,
            keys,
            sought_in_rest,
            renamed,
            promoted: promoted_columns(runs, mentions),
            mentions: Arc::clone(mentions),
            keeps_nanoseconds: options.keeps_nanoseconds,
            learnt: Arc::default(),
            omissions: Arc::clone(omissions),
        }
    }

    /// Returns the same fields, which share what they learn.
    pub(super) fn reporting_to(&self, omissions: &Arc<Omissions>) -> Self {
        Self {
            omissions: Arc::clone(omissions),
            ..self.clone()
        }
    }

    /// Returns the table's columns with all that was learnt.
    pub(super) fn schema(&self) -> SchemaRef {
        let mut fields = self.stored.fields().clone();
        for (name, learnt) in &*self.learnt.lock() {
            fields = types::with_field(&fields, name, types::settled(learnt));
        }
        if self.whole_record.is_some() {
            fields = types::with_field(&fields, WHOLE_RECORD, json::JSON);
        }
        Arc::new(Schema::new(fields))
    }

    /// Returns the keys under which the rest column may have values of a column.
    pub(super) fn keys_of<'a>(&'a self, column: &'a Field) -> &'a [String] {
        match self.keys.get(column.name()) {
            Some(keys) => keys,
            // A hidden column only repeats the leftovers of its owner.
            None if fine_times::owner_of_leftovers(column.name()).is_some() => &[],
            None if self.stored.fields().find(column.name()).is_none() => {
                std::slice::from_ref(column.name())
            }
            None => &[],
        }
    }

    /// Returns true if a column may differ from the stored one even without leftovers.
    pub(super) fn is_changed(&self, column: &Field) -> bool {
        self.learnt.lock().contains_key(column.name())
            || self
                .promoted
                .iter()
                .any(|(_, path)| root(path) == column.name())
            || (self.is_rest(column) && !self.copied_to_rest().is_empty())
            || (self.keeps_nanoseconds
                && fine_times::in_nanoseconds(column.data_type()) != *column.data_type())
    }

    /// Gives the renamed fields columns of their own, whose types a survey then finds. Returns true if the survey must
    /// read other columns than the rest column.
    pub(super) fn add_renamed(&self) -> bool {
        for (_, path) in &self.renamed {
            self.learnt
                .lock()
                .entry(root(path).to_owned())
                .or_insert(DataType::Null);
        }
        !self.renamed.is_empty() || !self.promoted.is_empty()
    }

    /// Returns the columns whose values also count as leftovers, each with the keys that lead to them.
    fn copied_to_rest(&self) -> Vec<(&String, Vec<&str>)> {
        let renamed = self
            .renamed
            .iter()
            .filter(|(_, path)| self.learnt.lock().contains_key(root(path)))
            .chain(&self.promoted);
        let sought = self
            .sought_in_rest
            .iter()
            .map(|(name, key)| (name, vec![&**key]));
        sought
            .chain(renamed.map(|(name, path)| (name, path.split('.').collect())))
            .collect()
    }

    fn is_renamed(&self, column: &Field) -> bool {
        self.renamed
            .iter()
            .chain(&self.promoted)
            .any(|(_, path)| root(path) == column.name())
    }

    fn is_rest(&self, column: &Field) -> bool {
        self.rest.as_ref() == Some(column.name())
    }

    /// Returns the stored columns from which [`Self::assemble`] makes the `wanted` ones.
    pub(super) fn inputs(&self, wanted: &Schema, has_leftovers: bool) -> SchemaRef {
        let shows_rest = wanted
            .fields()
            .iter()
            .any(|column| self.is_rest(column) || self.is_renamed(column));
        let copied = self.copied_to_rest();
        let whole_record = self
            .whole_record
            .as_ref()
            .filter(|_| wanted.fields().find(WHOLE_RECORD).is_some());
        let is_needed = |column: &&Arc<Field>| {
            wanted.fields().find(column.name()).is_some()
                || whole_record.is_some_and(|layout| layout.needs(column.name()))
                || ((has_leftovers || shows_rest) && self.is_rest(column))
                || (shows_rest && copied.iter().any(|(name, _)| *name == column.name()))
        };
        Arc::new(Schema::new(Vec::from_iter(
            self.stored.fields().iter().filter(is_needed).cloned(),
        )))
    }

    fn rest_of<'a>(&self, inputs: &'a RecordBatch) -> Option<&'a StringArray> {
        inputs.column_by_name(self.rest.as_ref()?)?.as_string_opt()
    }

    pub(super) fn assemble(
        &self,
        inputs: &RecordBatch,
        wanted: &SchemaRef,
    ) -> Result<RecordBatch, ArrowError> {
        let columns = wanted
            .fields()
            .iter()
            .map(|column| match self.rest_of(inputs) {
                _ if column.name() == WHOLE_RECORD
                    && let Some(layout) = &self.whole_record =>
                {
                    layout.render(inputs)
                }
                rest if let Some(owner) = fine_times::owner_of_leftovers(column.name()) => {
                    let keys = self.keys.get(owner).map_or_default(Vec::as_slice);
                    let leftovers = leftovers(rest, keys, inputs.num_rows());
                    Ok(Arc::new(LargeStringArray::from(leftovers)) as ArrayRef)
                }
                Some(rest) if self.is_rest(column) => self.with_sought_fields(rest.clone(), inputs),
                Some(rest) if self.is_renamed(column) => self.column(
                    column,
                    inputs,
                    self.with_sought_fields(rest.clone(), inputs)?
                        .as_string_opt(),
                ),
                rest => self.column(
                    column,
                    inputs,
                    rest.filter(|rest| rest.null_count() < rest.len()),
                ),
            });
        let options = RecordBatchOptions::new().with_row_count(Some(inputs.num_rows()));
        RecordBatch::try_new_with_options(
            Arc::clone(wanted),
            columns.collect::<Result<_, _>>()?,
            &options,
        )
    }

    fn with_sought_fields(
        &self,
        mut rest: StringArray,
        inputs: &RecordBatch,
    ) -> Result<ArrayRef, ArrowError> {
        for (name, keys) in self.copied_to_rest() {
            let Some(column) = inputs.column_by_name(name) else {
                continue;
            };
            let objects = json::as_in_records(column)?.into_iter().map(|json| {
                Some(
                    keys.iter()
                        .rfold(json?, |json, key| format!("{{{}}}", member(key, &json))),
                )
            });
            rest = objects
                .zip(&rest)
                .map(|(object, rest)| merged_json(object.as_deref(), rest))
                .collect();
        }
        Ok(Arc::new(rest))
    }

    fn column(
        &self,
        column: &Field,
        inputs: &RecordBatch,
        rest: Option<&StringArray>,
    ) -> Result<ArrayRef, ArrowError> {
        let (name, wanted, keys) = (column.name(), column.data_type(), self.keys_of(column));
        let stored = inputs
            .column_by_name(name)
            .cloned()
            .unwrap_or_else(|| new_null_array(&DataType::Null, inputs.num_rows()));
        if stored.data_type() == wanted && (rest.is_none() || keys.is_empty()) {
            return Ok(stored);
        }
        let (leftovers, all) = (
            leftovers(rest, keys, inputs.num_rows()),
            self.mentions.selection(),
        );
        let (selection, mut merge, mut widening) =
            (all.below(name).unwrap_or(all), ColumnMerge::default(), 0);
        for json in leftovers
            .iter()
            .flatten()
            .filter(|json| types::widened(wanted, json, selection, 0).is_some())
        {
            self.learn(name, wanted, json);
            widening += 1;
        }
        let merged = merge.merge(&stored, &leftovers, wanted, selection)?;
        if !merge.rounded_times.is_empty() {
            self.omissions
                .rounded_times
                .lock()
                .add(&merge.rounded_times);
            self.learn_of_finer_times(name, wanted);
        }
        self.omissions.add(
            &self.table,
            &format!("values of `{name}` that its type does not hold exactly"),
            merge.misfits.max(widening),
            || {
                let (rest, key) = (
                    self.rest.as_deref().unwrap_or_default(),
                    keys.first().unwrap_or(name),
                );
                format!("`{rest} ->> '{key}'` has them all as text")
            },
        );
        Ok(merged)
    }

    fn learn_of_finer_times(&self, name: &str, present: &DataType) {
        let mut learnt = self.learnt.lock();
        let known = learnt.get(name).unwrap_or(present);
        let finer = fine_times::in_nanoseconds(known);
        if self.keeps_nanoseconds && finer != *known {
            learnt.insert(name.to_owned(), finer);
        }
    }

    /// Learns of finer times in the named columns whose fields may have them, before any record has shown one.
    pub(super) fn expect_finer_times(&self, may_be_finer: impl Fn(&str) -> bool) {
        for column in self.stored.fields() {
            if self.keys_of(column).iter().any(|key| may_be_finer(key)) {
                self.learn_of_finer_times(column.name(), column.data_type());
            }
        }
    }

    fn learn(&self, name: &str, present: &DataType, json: &str) {
        let mut learnt = self.learnt.lock();
        let known = learnt
            .entry(name.to_owned())
            .or_insert_with(|| present.clone());
        if let Some(wider) = self
            .mentions
            .selection()
            .below(name)
            .and_then(|selection| types::widened(known, json, selection, 0))
        {
            *known = wider;
        }
    }

    /// Learns the types of all named fields in some rows of the rest column, also of those without a column.
    pub(super) fn survey(&self, rows: &RecordBatch) {
        for rest in self.rest_of(rows).into_iter().flatten().flatten() {
            for (key, json) in members(rest.as_bytes()).unwrap_or_default() {
                let mut readers = self
                    .keys
                    .iter()
                    .filter(|(_, keys)| keys.iter().any(|own| *own == key));
                if let Some((_, column)) =
                    readers.find_map(|(name, _)| self.stored.fields().find(name))
                {
                    self.learn(column.name(), column.data_type(), json);
                }
                if self.mentions.words.contains(&*key) && self.stored.fields().find(&key).is_none()
                {
                    self.learn(&key, &DataType::Null, json);
                }
            }
        }
    }
}
