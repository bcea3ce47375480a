//! Turns one record into at most one row: filters it, decodes its key and its value, and redacts the result.

use arrow_array::ArrayRef;
use arrow_schema::ArrowError;
use broker_avro::framing::SchemaId;
use broker_protocol::record::Record;
use jiff::tz::TimeZone;

use super::{TransformError, TransformSettings};
use crate::aliases::FieldAliases;
use crate::columns::{Column, TableSchema};
use crate::decode::{Decoder, FoundSchema, Language, RecordPart, Refusal, ValueFormat};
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
    /// The names of the private fields, if the writers' schemas give them.
    private_fields: Option<FieldAliases>,
    /// The part whose schema the last refusal needs.
    pub(super) needed_schema_part: RecordPart,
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
                .withholding(is_private),
            keys: keys.map(|keys| Box::new(keys.withholding(is_private))),
            filter: filter.transpose()?,
            redactor: schema.privacy.clone().map(|privacy| Redactor {
                privacy,
                key: None,
                is_protobuf: format.language() == Language::Protobuf,
            }),
            private_fields: (is_private && !format.has_reader()).then(|| schema.aliases.clone()),
            needed_schema_part: RecordPart::Value,
        })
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
        filter.map_or(Ok(true), |filter| filter.takes_key(key))
    }

    pub(super) fn learn(&mut self, id: SchemaId, schema: FoundSchema) {
        let schema = schema.and_then(|schema| {
            match self.private_fields.as_ref().and_then(|aliases| aliases.unknown_name(&schema)) {
                Some((old, new)) => Err(format!(
                    "{id} renames the field `{old}` to `{new}`; name that in `[privacy]` too, and in `records.rare_fields`"
                )),
                None => Ok(schema),
            }
        });
        match (self.needed_schema_part, &mut self.keys) {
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

    /// Adds the leftovers to an account, except the excluded fields and those inside masked ones.
    pub(super) fn report(&self, schema: &TableSchema, account: &mut Untaken) {
        self.values.report(account);
        if let Some(privacy) = &schema.privacy {
            account.retain(|kind, path| {
                !matches!(kind, Kind::RestFields | Kind::DroppedFields) || !privacy.hides_name(path)
            });
        }
    }
}
