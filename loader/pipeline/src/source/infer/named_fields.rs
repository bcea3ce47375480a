//! Checks the fields that a job names against the samples: the paths of columns, the filter, and `[privacy]`.
//!
//! A misspelt field would let a filter drop every record, or let a private value through.

use std::collections::{BTreeMap, BTreeSet};

use super::writers::WriterSchemas;
use super::{InferenceInput, RowFormat};
use crate::aliases::{AliasSources, PathAliases};
use crate::columns::{Column, ColumnType, KEY_FIELD, TableSchema, is_of_key, with_key};
use crate::decode::json::{FieldLookup, has_key, lookup};
use crate::decode::{RecordPart, ValueFormat};
use crate::error::Error;
use crate::job::RecordFormat;
use crate::privacy::Privacy;

/// The findings of the samples at one path.
#[derive(Default)]
struct Evidence {
    /// The other spellings of the path.
    aliases: Vec<String>,
    is_key: bool,
    is_found: bool,
    has_other_name: bool,
    is_in_scalar: bool,
    /// A list that the path leads through.
    list: Option<String>,
}

/// The evidence on the paths of columns and conditions, and the paths of privacy rules that no sample has.
#[derive(Default)]
struct Survey<'a> {
    paths: BTreeMap<&'a str, Evidence>,
    /// Each with all its spellings.
    unselected: BTreeMap<&'a str, Vec<String>>,
    /// The parts of which some record was read.
    sampled: BTreeSet<RecordPart>,
}

fn part_of(path: &str) -> RecordPart {
    if is_of_key(path) {
        RecordPart::Key
    } else {
        RecordPart::Value
    }
}

impl Survey<'_> {
    fn add(&mut self, part: RecordPart, json: &str) {
        self.sampled.insert(part);
        for (path, evidence) in self
            .paths
            .iter_mut()
            .filter(|(path, evidence)| part_of(path) == part && !evidence.is_key)
        {
            let is_found = |other: &String| matches!(lookup(json, other), FieldLookup::Found(_));
            evidence.has_other_name |= evidence.aliases.iter().any(is_found);
            match lookup(json, path) {
                FieldLookup::Found(_) => {
                    evidence.is_found = true;
                    evidence.is_key |= has_key(json, path);
                }
                FieldLookup::InList(list) => evidence.list = Some(list),
                FieldLookup::InScalar => evidence.is_in_scalar = true,
                _ => {}
            }
        }
        let selects = |path: &String| Privacy::selects(path, json);
        self.unselected
            .retain(|_, spellings| !spellings.iter().any(selects));
    }
}

fn through_list(path: &str, list: &str) -> Error {
    Error::Refused {
        problem: format!(
            "the path `{path}` leads through the list `{list}`, and a path leads only through objects"
        ),
        remedy: format!("load `{list}` as a list or as `json`, and take it apart in the query"),
    }
}

impl InferenceInput<'_> {
    pub(super) fn filter_fields(&self) -> impl Iterator<Item = &str> {
        self.job
            .records
            .filter
            .iter()
            .filter_map(|condition| condition.field.as_deref())
    }

    fn private_fields(&self) -> impl Iterator<Item = &str> {
        let rules = self
            .job
            .privacy
            .iter()
            .flat_map(|privacy| privacy.mask.iter().chain(&privacy.exclude));
        rules.map(String::as_str)
    }

    /// Finds the other spellings of the paths that the filter and `[privacy]` name.
    pub(super) async fn aliases(&self) -> Result<PathAliases, Error> {
        let private = self
            .private_fields()
            .flat_map(|path| self.private_paths(path));
        let paths: Vec<_> = self
            .filter_fields()
            .map(str::to_owned)
            .chain(private)
            .collect();
        let parsed = |writers: WriterSchemas| {
            writers
                .found
                .into_iter()
                .filter_map(|(_, found)| found.ok())
        };
        let mut sources = AliasSources::default();
        if !paths.is_empty()
            && self.job.records.format.language().is_some()
            && !self.format_with(None).numbers_fields_by_position()
        {
            let reader = self.reader().await?;
            sources
                .values
                .extend(reader.iter().filter_map(|reader| reader.parse().ok()));
            sources.values.extend(parsed(
                self.writers(&self.format_with(reader), RecordPart::Value)
                    .await?,
            ));
            if self.job.records.format == RecordFormat::Protobuf {
                sources.types = self.message_types().await?;
            }
        }
        if let Some(format) = self.key_format().filter(|_| !paths.is_empty()) {
            sources
                .keys
                .extend(parsed(self.writers(&format, RecordPart::Key).await?));
        }
        let earlier = self.pinned.map(|pinned| &pinned.schema.aliases);
        Ok(PathAliases::find(
            paths.iter().map(String::as_str),
            earlier,
            &sources,
        ))
    }

    /// Returns the headers that the filter names and the samples lack.
    async fn missing_headers(&self) -> Result<BTreeSet<&str>, Error> {
        let conditions = self.job.records.filter.iter();
        let headers = conditions.filter_map(|condition| condition.header.as_deref());
        let (mut missing, mut has_samples) = (BTreeSet::from_iter(headers), false);
        if !missing.is_empty() {
            self.try_to_sample(&mut |_, record| {
                has_samples = true;
                missing.retain(|wanted| {
                    record
                        .headers
                        .into_iter()
                        .all(|(name, _)| name != wanted.as_bytes())
                });
            })
            .await?;
        }
        missing.retain(|_| has_samples);
        Ok(missing)
    }

    /// Decides which fields with a dot are paths, and checks the fields of the filter and of `[privacy]`.
    pub(super) async fn check_named_fields(&self, found: &mut RowFormat) -> Result<(), Error> {
        let undecided = self.inherit_paths(found);
        let (mut survey, aliases) = (Survey::default(), &found.schema.aliases);
        let paths = undecided
            .iter()
            .map(String::as_str)
            .chain(self.filter_fields());
        let evidence = |path| Evidence {
            aliases: aliases.spellings(path).into_iter().skip(1).collect(),
            ..Evidence::default()
        };
        survey
            .paths
            .extend(paths.map(|path| (path, evidence(path))));
        let private = self.private_fields().filter(|path| *path != KEY_FIELD);
        survey
            .unselected
            .extend(private.map(|path| (path, aliases.spellings(path))));
        for (part, format) in [
            (RecordPart::Value, Some(found.format.clone())),
            (RecordPart::Key, self.key_format()),
        ] {
            let is_wanted = survey
                .paths
                .keys()
                .chain(survey.unselected.keys())
                .any(|path| part_of(path) == part);
            if let Some(format) = format.filter(|_| is_wanted && !self.is_idle()) {
                let mut add = |json: &str| match part {
                    RecordPart::Key => survey.add(part, &with_key(json)),
                    _ => survey.add(part, json),
                };
                self.sample_as_json(&format, part, &mut add).await?;
            }
        }
        for (path, evidence) in &survey.paths {
            if let Some(list) = evidence.list.as_ref().filter(|_| !evidence.is_found) {
                return Err(through_list(path, list));
            }
            if undecided.iter().any(|field| field == path) && is_path(path, evidence, &found.schema)
            {
                found.schema.paths.insert((*path).to_owned());
            }
        }
        let unfound = self.filter_fields().filter(|field| {
            survey
                .paths
                .get(field)
                .is_some_and(|evidence| !evidence.is_found && !evidence.has_other_name)
        });
        let fields = unfound.chain(survey.unselected.keys().copied());
        let fields = fields
            .filter(|field| survey.sampled.contains(&part_of(field)))
            .map(|field| ("field", field));
        let fields: Vec<_> = fields.collect();
        let headers = self
            .missing_headers()
            .await?
            .into_iter()
            .map(|header| ("header", header));
        for (kind, name) in fields.into_iter().chain(headers) {
            let is_rare = self.job.records.rare_fields.iter().any(|rare| rare == name);
            if !is_rare && !self.is_rule_for_other_table(name).await? {
                found
                    .warnings
                    .push(self.refuse_or_warn_of_missing(kind, name)?);
            }
        }
        Ok(())
    }

    /// Returns true for a rule of `[privacy]` whose column belongs to another table of the database.
    async fn is_rule_for_other_table(&self, field: &str) -> Result<bool, Error> {
        let is_only_private = self.private_fields().any(|path| path == field)
            && self.filter_fields().all(|path| path != field);
        let pinned = self.pinned.map(|pinned| pinned.schema);
        if !self.is_one_of_many_tables()
            || !is_only_private
            || pinned.is_some_and(|schema| schema.has_field(field))
        {
            return Ok(false);
        }

        // The load that first had the rule has checked its spelling.
        let rules = pinned.and_then(|schema| schema.privacy.as_ref());
        Ok(rules.is_some_and(|rules| {
            rules
                .mask
                .iter()
                .chain(&rules.exclude)
                .any(|path| path == field)
        }) || self.is_in_any_table(field).await?)
    }

    /// Gives each column that the newest run has its meaning there, and returns the other fields with a dot.
    fn inherit_paths(&self, found: &mut RowFormat) -> Vec<String> {
        let declared = self.job.schema.iter().flat_map(|table| &table.columns);
        let stated = self
            .job
            .schema
            .iter()
            .flat_map(|table| table.paths.iter().cloned());
        let (mut paths, mut undecided): (BTreeSet<_>, _) = (stated.collect(), Vec::new());
        for column in &found.schema.columns {
            let Some(field) = column.field.as_ref().filter(|field| field.contains('.')) else {
                continue;
            };
            let is_same = |known: &Column| known.name == column.name && known.json_key() == field;
            match self
                .pinned
                .filter(|pinned| pinned.schema.columns.iter().any(is_same))
            {
                Some(pinned) => paths.extend(pinned.schema.paths.get(field).cloned()),
                None if declared.clone().any(is_same)
                    && !matches!(found.format, ValueFormat::Lines(_)) =>
                {
                    undecided.push(field.clone());
                }
                None => paths.extend(found.schema.paths.get(field).cloned()),
            }
        }
        found.schema.paths = paths;
        undecided
    }

    /// Refuses a field that no sample has, or only warns of it if records were loaded with it before.
    fn refuse_or_warn_of_missing(&self, kind: &str, field: &str) -> Result<String, Error> {
        let has_loaded = |pinned: &super::PinnedSchema<'_>| {
            pinned.partitions.iter().any(|planned| {
                planned
                    .previous
                    .as_ref()
                    .is_some_and(|previous| previous.end > 0)
            })
        };
        let is_known = self.pinned.filter(has_loaded).is_some_and(|pinned| {
            let filtered = pinned
                .schema
                .filter
                .iter()
                .filter_map(|condition| condition.field.as_ref().or(condition.header.as_ref()));
            let mut known = pinned
                .schema
                .privacy
                .iter()
                .flat_map(|privacy| privacy.mask.iter().chain(&privacy.exclude))
                .chain(filtered);
            known.any(|known| known == field)
        });
        let problem = format!(
            "no sampled record has the {kind} `{field}`, which `records.filter` or `[privacy]` names"
        );
        let remedy = match field.split_once('.') {
            Some(("after" | "before" | "payload", inner)) if self.job.records.has_envelope() => {
                format!("name the row's field without its envelope, as `{inner}`")
            }
            _ => format!(
                "check its spelling with `logferry cat`; if it is right, set `records.rare_fields = [{field:?}]`"
            ),
        };
        match is_known {
            true => Ok(format!("{problem}; {remedy}")),
            false => Err(Error::Refused { problem, remedy }),
        }
    }
}

/// A field with a dot is a path, unless a sample has such a key, or its start is no object in the samples or the columns.
fn is_path(field: &str, evidence: &Evidence, schema: &TableSchema) -> bool {
    let mut starts = schema
        .columns
        .iter()
        .filter(|column| field.split('.').next() == Some(column.json_key()));
    let has_scalar_column =
        starts.any(|column| !matches!(column.column_type, ColumnType::Struct(_)));
    !evidence.is_key && (evidence.is_found || !(evidence.is_in_scalar || has_scalar_column))
}
