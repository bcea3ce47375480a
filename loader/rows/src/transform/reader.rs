//! Turns one record into at most one row: filters it, decodes its key and its value, and redacts the result.

use arrow_array::ArrayRef;
use arrow_schema::ArrowError;
use broker_avro::framing::SchemaId;
use broker_protocol::record::Record;
use jiff::tz::TimeZone;

use super::policy::TombstonePolicy;
use super::{TransformError, TransformSettings};
use crate::aliases::{AliasSources, PathAliases};
use crate::columns::{Column, ColumnType, TableSchema, is_of_key};
use crate::decode::{
    Decoder, FoundSchema, ParsedSchema, RecordPart, Refusal, ValueFormat, count_placeholders,
    is_null_payload, restore_placeholders,
};
use crate::filter::Filter;
use crate::privacy::Redactor;
use crate::untaken::{Kind, Untaken};

#[derive(Debug)]
pub(super) struct RecordReader {
    pub(super) values: Decoder,
    /// Renders keys as JSON.
    keys: Option<Box<Decoder>>,
    filter: Option<Filter>,
    pub(super) redactor: Option<Redactor>,
    has_envelope: bool,
    pub(super) has_changes: bool,
    /// True if a current-state table needs the placeholders, and the truncates, which have no key.
    is_change_log: bool,
    /// True if a converter's null counts as a tombstone. Otherwise it is a bad record.
    reads_null_payloads: bool,
    /// The contradicted keys, and the placeholders and the unopened values in the finished rows.
    findings: Untaken,
    aliases: PathAliases,
    /// The types of the rows; `None` if their fields have the names of the job's own schema, or no lasting numbers.
    writer_types: Option<Vec<String>>,
    /// The part whose schema the last refusal needs.
    pub(super) needed_schema_part: RecordPart,
}

/// Returns the fields of a row by which a current-state table identifies it.
fn identifying_fields(settings: &TransformSettings) -> Vec<String> {
    let schema = settings.schema.before_redaction();
    let source_key = settings
        .schema
        .source_table
        .as_ref()
        .map(|table| table.key.fields());
    let fields_of = |column: &Column| match (&column.column_type, &source_key) {
        _ if !is_of_key(column.json_key()) => vec![column.json_key().to_owned()],
        (_, Some(fields)) => fields.iter().map(|field| (*field).to_owned()).collect(),
        (ColumnType::Struct(parts), None) => parts
            .iter()
            .map(|part| part.json_key().to_owned())
            .collect(),
        _ => Vec::new(),
    };
    let key = schema
        .columns
        .iter()
        .filter(|column| settings.row_key.contains(&column.name));
    key.flat_map(fields_of).collect()
}

impl RecordReader {
    pub(super) fn new(
        settings: &TransformSettings,
        format: &ValueFormat,
        zone: TimeZone,
    ) -> Result<Self, TransformError> {
        let schema = &settings.schema;
        let is_private = schema.privacy.is_some();
        let keys = settings
            .key_format
            .as_ref()
            .map(Decoder::for_rendering)
            .transpose()?;
        let filter = (!schema.filter.is_empty())
            .then(|| Filter::new(&schema.filter, &schema.aliases, format));
        Ok(Self {
            values: Decoder::for_format(format, &schema.before_redaction())?
                .in_zone(zone)
                .with_leniency(settings.leniency)
                .with_owner(&settings.owner)
                .with_exact_keys(
                    schema.source_table.is_none()
                        && schema.columns.iter().any(|column| {
                            is_of_key(column.json_key()) && settings.row_key.contains(&column.name)
                        }),
                )
                .checking_key(identifying_fields(settings))
                .withholding(is_private),
            keys: keys.map(|keys| Box::new(keys.withholding(is_private))),
            filter: filter.transpose()?,
            redactor: schema
                .privacy
                .clone()
                .map(|privacy| Redactor::new(privacy, format)),
            is_change_log: !settings.row_key.is_empty(),
            reads_null_payloads: (format.has_envelope()
                || (format.is_json() && !settings.row_key.is_empty()))
                && matches!(
                    settings.policy.tombstones,
                    TombstonePolicy::Write | TombstonePolicy::Skip
                ),
            has_envelope: format.has_envelope(),
            has_changes: format.has_changes(),
            findings: Untaken::default(),
            aliases: schema.aliases.clone(),
            writer_types: (!format.has_reader() && !format.numbers_fields_by_position())
                .then(|| schema.record_types.clone()),
            needed_schema_part: RecordPart::Value,
        })
    }

    /// Returns true if the record's value is a converter's null, which stands for a tombstone.
    #[inline(always)]
    pub(super) fn has_null_payload(&self, record: &Record<'_>) -> bool {
        self.reads_null_payloads && record.value.is_some_and(is_null_payload)
    }

    /// Returns false if the filter leaves the record out. Otherwise the next row gets the record's decoded key.
    #[inline(always)]
    pub(super) fn select(&mut self, record: &Record<'_>) -> Result<bool, Refusal> {
        match (&self.filter, &self.keys) {
            (None, None) => Ok(true),
            _ => self.filter_and_decode_key(record),
        }
    }

    fn filter_and_decode_key(&mut self, record: &Record<'_>) -> Result<bool, Refusal> {
        let filter = self.filter.as_ref();
        self.needed_schema_part = RecordPart::Value;
        if let Some(filter) = filter
            && !filter.takes_value(record, &mut self.values)?
        {
            return Ok(false);
        }
        let Some(keys) = &mut self.keys else {
            return Ok(true);
        };
        let key = RecordPart::Key
            .of(record)
            .map(|key| keys.render(key))
            .transpose();
        let key = key.map_err(|refusal| match refusal {
            Refusal::Bad(reject) => Refusal::bad(format!("the key: {}", reject.reason)),
            needs @ Refusal::Needs(_) => {
                self.needed_schema_part = RecordPart::Key;
                needs
            }
        })?;
        let key = key.as_deref().unwrap_or("null");
        self.values.set_key(key);
        filter
            .filter(|_| !self.is_change_log || record.key.is_some())
            .map_or(Ok(true), |filter| filter.takes_key(key))
    }

    /// Counts the event just decoded if it contradicts its key. `sample` names its record.
    #[inline]
    pub(super) fn check_key(&mut self, sample: impl FnOnce() -> String) {
        if self.is_change_log
            && let Some(field) = self.values.contradicted_key_field()
        {
            self.findings
                .add(Kind::ContradictedKeys, field, 1, || Some(sample()));
        }
    }

    pub(super) fn learn(&mut self, id: SchemaId, schema: FoundSchema) {
        let schema =
            schema.and_then(|schema| self.check_private_fields(id, &schema).map(|()| schema));
        match (self.needed_schema_part, &mut self.keys) {
            (RecordPart::Key, Some(keys)) => keys.learn_schema(id, schema),
            _ => self.values.learn_schema(id, schema),
        }
    }

    /// Refuses a schema that the plan's samples lacked, if it has a private field under a new name.
    fn check_private_fields(&self, id: SchemaId, schema: &ParsedSchema) -> Result<(), String> {
        let mut sources = AliasSources::default();
        match (self.needed_schema_part, &self.writer_types) {
            (RecordPart::Key, _) => sources.keys.push(schema.clone()),
            (_, Some(types)) => {
                (sources.values, sources.types) = (vec![schema.clone()], types.clone());
            }
            (_, None) => {}
        }
        match self
            .redactor
            .as_ref()
            .and_then(|redactor| redactor.privacy.uncovered(&self.aliases, &sources))
        {
            Some((old, new)) => Err(format!(
                "{id} has the field `{old}` as `{new}`; name that in `[privacy]` too, and in `records.rare_fields`"
            )),
            None => Ok(()),
        }
    }

    pub(super) fn forget_schemas(&mut self) {
        self.values.forget_schemas();
        if let Some(keys) = &mut self.keys {
            keys.forget_schemas();
        }
    }

    /// Returns all rows as they may be stored, one array for each of `columns` and one for the rest column.
    pub(super) fn finish(&mut self, columns: &[Column]) -> Result<Vec<ArrayRef>, ArrowError> {
        let arrays = self.values.finish()?;
        if self.has_envelope {
            count_placeholders(columns, &arrays, &mut self.findings);
        }
        let Some(redactor) = &mut self.redactor else {
            return Ok(arrays);
        };
        let mut redacted = redactor.rows(columns, &arrays, &mut self.findings)?;
        if self.is_change_log {
            arrays
                .iter()
                .zip(&mut redacted)
                .for_each(|(plain, masked)| restore_placeholders(plain, masked));
        }
        Ok(redacted)
    }

    /// Adds the leftovers to an account, except the excluded fields and those inside masked ones.
    pub(super) fn report(&self, schema: &TableSchema, account: &mut Untaken) {
        self.values.report(account);
        account.merge(&self.findings);
        if let Some(table) = &schema.source_table {
            account
                .retain(|kind, name| kind != Kind::EmptyColumns || !table.dropped.contains(name));
        }
        if let Some(privacy) = &schema.privacy {
            account.retain(|kind, path| {
                !matches!(
                    kind,
                    Kind::RestFields
                        | Kind::EmptyFields
                        | Kind::DroppedFields
                        | Kind::UnavailableValues
                ) || !privacy.hides_name(path)
            });
        }
    }
}
