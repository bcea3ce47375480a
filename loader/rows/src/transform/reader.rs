//! Turns one record into at most one row: filters it, decodes its key and its value, and redacts the result.

use arrow_array::ArrayRef;
use arrow_schema::ArrowError;
use broker_avro::framing::SchemaId;
use broker_protocol::record::Record;
use jiff::tz::TimeZone;

use super::{TransformError, TransformSettings};
use crate::columns::{Column, KEY_FIELD, TableSchema};
use crate::decode::{Decoder, FoundSchema, RecordPart, Refusal, UnusableFormat, ValueFormat};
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
    /// The part whose schema the last refusal needs.
    pub(super) needy_part: RecordPart,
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
        let filter = (!schema.filter.is_empty()).then(|| Filter::new(&schema.filter));
        Ok(Self {
            values: Decoder::for_format(format, &schema.before_redaction())?
                .in_zone(zone)
                .withholding(is_private),
            keys: keys.map(|keys| Box::new(keys.withholding(is_private))),
            filter: filter.transpose().map_err(UnusableFormat::Setting)?,
            redactor: schema
                .privacy
                .clone()
                .map(|privacy| Redactor { privacy, key: None }),
            needy_part: RecordPart::Value,
        })
    }

    /// Returns false if the filter leaves the record out. Otherwise the next row gets the record's decoded key.
    #[inline(always)]
    pub(super) fn select(&mut self, record: &Record<'_>) -> Result<bool, Refusal> {
        match (&self.filter, &self.keys) {
            (None, None) => Ok(true),
            _ => self.select_slowly(record),
        }
    }

    fn select_slowly(&mut self, record: &Record<'_>) -> Result<bool, Refusal> {
        let filter = self.filter.as_ref();
        if filter.is_some_and(|filter| !filter.takes_headers(record.headers)) {
            return Ok(false);
        }
        self.needy_part = RecordPart::Value;
        let by_value = filter.filter(|filter| filter.reads(false));
        if let Some((filter, value)) = by_value.zip(RecordPart::Value.of(record))
            && !filter
                .takes_fields(&self.values.render(value)?, false)
                .map_err(Refusal::bad)?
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
                self.needy_part = RecordPart::Key;
                needs
            }
        })?;
        let key = key.as_deref().unwrap_or("null");
        self.values.set_key(key);
        match filter.filter(|filter| filter.reads(true)) {
            Some(filter) => filter
                .takes_fields(&format!("{{\"{KEY_FIELD}\":{key}}}"), true)
                .map_err(Refusal::bad),
            None => Ok(true),
        }
    }

    pub(super) fn learn(&mut self, id: SchemaId, schema: FoundSchema) {
        match (self.needy_part, &mut self.keys) {
            (RecordPart::Key, Some(keys)) => keys.learn_schema(id, schema),
            _ => self.values.learn_schema(id, schema),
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
        match &self.redactor {
            Some(redactor) => redactor.rows(columns, &arrays),
            None => Ok(arrays),
        }
    }

    /// Adds the leftovers to an account, except the excluded fields.
    pub(super) fn report(&self, schema: &TableSchema, account: &mut Untaken) {
        self.values.report(account);
        if let Some(privacy) = &schema.privacy {
            account.retain(|kind, path| {
                !matches!(kind, Kind::RestFields | Kind::DroppedFields) || !privacy.excludes(path)
            });
        }
    }
}
