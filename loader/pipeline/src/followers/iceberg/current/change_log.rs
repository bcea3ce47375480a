//! One snapshot of a change log, and the columns that it gives its current-state table.

use std::collections::BTreeSet;

use arrow_schema::SchemaRef;
use loader_dataset::manifest::{FileKind, Manifest};
use loader_iceberg::evolution::fit;
use loader_iceberg::metadata::TableMetadata;
use loader_iceberg::schema::{Field, Schema};
use loader_rows::columns::TableSchema;
use loader_rows::columns::source_table::{FieldAliases, SourceKey};
use loader_rows::conform::field_id;
use loader_rows::current::{ChangeColumns, Projection};
use loader_rows::untaken::OTHERS;

use super::CurrentTable;
use super::steps::Steps;
use crate::error::{Error, refused};
use crate::followers::iceberg::current_position::{CurrentPosition, OwnColumns};
use crate::followers::iceberg::follower::{TableFollower, TableState};

pub(super) struct ChangeLog<'a> {
    pub(super) follower: &'a TableFollower,
    pub(super) state: TableState,
    /// The log's own columns.
    pub(super) stored: SchemaRef,
    last: Manifest,
    pub(super) aliases: &'a FieldAliases,
    /// The columns of the current-state table, as a run, as Iceberg and by their roles.
    pub(super) present: TableSchema,
    pub(super) wanted: NumberedSchema,
    pub(super) columns: ChangeColumns,
}

/// The schema that a current-state table needs.
pub(super) struct NumberedSchema {
    pub(super) schema: Schema,
    pub(super) last_column_id: i32,
    /// True if a column has a new id, because Iceberg cannot promote its type.
    has_replaced_column: bool,
}

impl NumberedSchema {
    /// Gives the present columns the ids that they have in the table, or else new ones.
    pub(super) fn of(present: &TableSchema, table: &TableMetadata) -> Result<Self, Error> {
        let unfit = |problem| {
            refused(
                format!("a current-state table cannot hold the column {problem}"),
                "exclude that column in the connector",
            )
        };
        let mut numbered = Self {
            schema: Schema::new(Vec::new()),
            last_column_id: table.last_column_id,
            has_replaced_column: false,
        };
        for field in Schema::from_arrow(&present.table_arrow(&[]))
            .map_err(unfit)?
            .fields
        {
            let fit_into = |stored: Option<&Field>| {
                let stored = Schema::new(Vec::from_iter(stored.cloned()));
                fit(
                    Schema::new(vec![field.clone()]),
                    &[],
                    (&stored, numbered.last_column_id),
                    false,
                )
            };
            let namesake = table
                .schema()?
                .fields
                .iter()
                .find(|stored| stored.name == field.name);
            let promoted = fit_into(namesake)
                .ok()
                .filter(|fitted| checksum(&fitted.written) == checksum(&fitted.table));
            numbered.has_replaced_column |= promoted.is_none();
            let fitted = promoted.map_or_else(|| fit_into(None), Ok).map_err(unfit)?;
            numbered.last_column_id = fitted.last_column_id;
            numbered.schema.fields.extend(fitted.table.fields);
        }
        Ok(numbered)
    }

    pub(super) fn field_ids(&self) -> Vec<i32> {
        self.schema.all_fields().map(|field| field.id).collect()
    }
}

/// Covers the ids, the names and the types of all fields.
fn checksum(schema: &Schema) -> u32 {
    schema.all_fields().fold(0, |sum, field| {
        let primitive = field
            .field_type
            .children()
            .is_empty()
            .then(|| field.field_type.to_string());
        crc32c::crc32c_append(
            sum,
            format!(
                "{} {} {}\n",
                field.id,
                field.name,
                primitive.unwrap_or_default()
            )
            .as_bytes(),
        )
    })
}

impl CurrentTable<'_> {
    /// Call it after reading the `table`, so that the log is at least as new. Returns `None` before its first run.
    pub(super) async fn open_log(
        &self,
        table: &TableMetadata,
    ) -> Result<Option<ChangeLog<'_>>, Error> {
        let state = self.log.open().await?;
        let Some(last) = self.log.last_run(&state).await? else {
            return Ok(None);
        };
        let present = last.schema.present();
        let log = state.metadata();

        let (ids, wanted) = match &present.source_table {
            Some(source) if source.key == SourceKey::Dropped && self.config.uses_record_key() => {
                let settings = self.settings_table();
                return Err(refused(
                    "the newest events have no key, so the current-state table is no longer updated",
                    format!(
                        "give the database's table a key again; or in {settings}, name the columns that identify a row in `key`, or set `log_only = true` and drop this table"
                    ),
                ));
            }
            Some(_) => {
                let wanted = NumberedSchema::of(&present, table)?;
                (wanted.field_ids(), wanted)
            }
            None => (
                last.table.clone().unwrap_or_default().field_ids,
                NumberedSchema {
                    schema: log.schema()?.clone(),
                    last_column_id: table.last_column_id.max(log.last_column_id),
                    has_replaced_column: false,
                },
            ),
        };
        let columns = ChangeColumns::new(
            wanted.schema.to_arrow(),
            (&present, &ids),
            &self.config.key_in(&present),
        );
        let columns = columns.map_err(|name| {
            refused(
                format!(
                    "`[current]` needs the column `{name}`, which the table {} lacks",
                    self.log.name()
                ),
                "correct `current.key`, or load into a new dataset",
            )
        })?;
        Ok(Some(ChangeLog {
            follower: self.log,
            stored: log.schema()?.to_arrow(),
            state,
            last,
            aliases: &self.config.aliases,
            present,
            wanted,
            columns,
        }))
    }
}

impl ChangeLog<'_> {
    pub(super) fn key_ids(&self) -> Vec<i32> {
        self.columns
            .key
            .fields()
            .iter()
            .filter_map(|field| field_id(field))
            .collect()
    }

    /// Returns true if a field's column stays as the table has it, or absent.
    fn keeps_column(&self, field: &str, table: &TableMetadata) -> bool {
        let column = self
            .present
            .columns
            .iter()
            .find(|column| column.json_key() == field);
        let name = column.map_or(field, |column| &column.name);
        let found = |schema: &Schema| schema.fields.iter().find(|own| own.name == name).cloned();
        let is_dropped = self
            .present
            .source_table
            .iter()
            .any(|source| source.dropped.contains(field));
        field != OTHERS
            && !is_dropped
            && table
                .schema()
                .is_ok_and(|schema| found(schema) == found(&self.wanted.schema))
    }

    fn used_aliases(&self) -> FieldAliases {
        let used = |field: &String| {
            let source = self
                .present
                .source_table
                .as_ref()
                .filter(|source| source.column(field).is_some())?;
            Some((
                field.clone(),
                source
                    .names_of(field, self.aliases)
                    .into_iter()
                    .skip(1)
                    .map(str::to_owned)
                    .collect(),
            ))
        };
        self.aliases.keys().filter_map(used).collect()
    }

    pub(super) fn has_new_columns(&self, position: &CurrentPosition) -> bool {
        let both = self
            .present
            .source_table
            .as_ref()
            .zip(position.columns.as_ref());
        both.is_some_and(|(source, own)| {
            source.version != own.version || checksum(&self.wanted.schema) != own.checksum
        })
    }

    /// Returns true if the log has only gained events since a position, and earlier ones still give the table's rows.
    pub(super) fn continues(&self, position: &CurrentPosition, table: &TableMetadata) -> bool {
        let converts_alike = match (&self.present.source_table, &position.columns) {
            (Some(source), Some(own)) => {
                (source.rebuild_version..=source.version).contains(&own.version)
                    && (source.version == own.version
                        || own
                            .rest_fields
                            .iter()
                            .all(|field| self.keeps_column(field, table)))
                    && own.aliases == self.used_aliases()
                    && table
                        .schema()
                        .is_ok_and(|schema| checksum(schema) == own.checksum)
                    && !self.wanted.has_replaced_column
            }
            (source, own) => source.is_none() && own.is_none(),
        };
        converts_alike
            && position.key_ids == self.key_ids()
            && self
                .state
                .metadata()
                .follows_only_by(position.log_snapshot_id, &["append", "replace"])
    }

    /// Returns `None` if the table has the log's columns.
    pub(super) fn own_columns(&self, rest_fields: BTreeSet<String>) -> Option<OwnColumns> {
        Some(OwnColumns {
            run: self.last.number,
            version: self.present.source_table.as_ref()?.version,
            aliases: self.used_aliases(),
            checksum: checksum(&self.wanted.schema),
            rest_fields,
        })
    }

    /// Returns `None` if the table has the log's columns.
    pub(super) fn projection(&self, steps: &Steps) -> Option<Projection> {
        self.present.source_table.as_ref()?;
        let last = self.last.file_schema(FileKind::Data);
        Some(Projection::new(
            &self.present,
            self.aliases,
            SchemaRef::clone(&self.columns.all),
            &steps.columns,
            &self.stored,
            &last,
        ))
    }
}
