//! A table whose metadata file a Hive Metastore names.

use std::collections::BTreeMap;

use async_trait::async_trait;
use loader_dataset::failpoint;
use loader_hive::{Column, IcebergPointer, Metastore, TableName};

use super::{CatalogEntry, CommitOutcome, DELETES_OLD_METADATA, Table, encode};
use crate::commit::{Commit, NewTable};
use crate::io::FileIo;
use crate::metadata::TableMetadata;
use crate::schema::{Field, Type};
use crate::{Error, Result};

const METADATA_LOCATION: &str = "metadata_location";

/// A table in a Metastore.
#[derive(Debug)]
pub struct HiveEntry {
    io: FileIo,
    metastore: Metastore,
    name: TableName,
}

impl HiveEntry {
    /// Names a table.
    #[must_use]
    pub const fn new(io: FileIo, metastore: Metastore, name: TableName) -> Self {
        Self {
            io,
            metastore,
            name,
        }
    }

    /// Writes a metadata file under a name of Iceberg's usual form, and returns what the Metastore should say.
    async fn write(
        &self,
        metadata: &TableMetadata,
        previous: Option<&str>,
    ) -> Result<(String, IcebergPointer)> {
        let number_of = |uri: &str| {
            uri.rsplit('/')
                .next()?
                .split('-')
                .next()?
                .parse::<u64>()
                .ok()
        };
        let number = previous.and_then(number_of).map_or(0, |number| number + 1);
        let name = |uuid| format!("{number:05}-{uuid}.metadata.json");
        let uri = self
            .io
            .write_new(&metadata.uri("metadata"), &name, encode(metadata)?)
            .await?;
        failpoint!("table.metadata_written");
        let main = metadata.main();
        let total = |key: &str| main?.summary.get(key).cloned();
        let properties = [
            (METADATA_LOCATION, Some(uri.clone())),
            ("previous_metadata_location", previous.map(str::to_owned)),
            ("table_type", Some("ICEBERG".to_owned())),
            ("uuid", Some(metadata.table_uuid.to_string())),
            ("numFiles", total("total-data-files")),
            ("numRows", total("total-records")),
            ("totalSize", total("total-files-size")),
            ("snapshot-count", Some(metadata.snapshots.len().to_string())),
            (
                "current-snapshot-id",
                main.map(|main| main.snapshot_id.to_string()),
            ),
            (
                "current-snapshot-timestamp-ms",
                main.map(|main| main.timestamp_ms.to_string()),
            ),
            // Other writers keep these copies for display, and they would now be stale.
            ("current-snapshot-summary", None),
            ("current-schema", None),
            ("COLUMN_STATS_ACCURATE", None),
        ];
        let column = |field: &Field| Column {
            name: field.name.to_lowercase(),
            hive_type: hive_type(&field.field_type),
        };
        let pointer = IcebergPointer::new(
            metadata.location.clone(),
            metadata.schema()?.fields.iter().map(column).collect(),
            BTreeMap::from(properties.map(|(key, value)| (key.to_owned(), value))),
            metadata.property("engine.hive.enabled").unwrap_or(false),
        );
        Ok((uri, pointer))
    }

    /// Swaps the pointer, if it still names `expected`.
    async fn swap(&self, expected: &str, pointer: &IcebergPointer) -> Result<CommitOutcome> {
        let found = self.metastore.table(&self.name).await?;
        let Some(table) =
            found.filter(|table| table.property(METADATA_LOCATION).as_deref() == Some(expected))
        else {
            return Ok(CommitOutcome::Conflict);
        };
        Ok(
            match self
                .metastore
                .alter_iceberg_table(&table, pointer, (METADATA_LOCATION, expected))
                .await
            {
                Ok(()) => CommitOutcome::Committed,
                // Even a refusal may answer the repetition of a request that had its effect.
                Err(error) => CommitOutcome::Unknown(error.into()),
            },
        )
    }
}

/// The Metastore's columns are for display, and it refuses names that are not words.
fn hive_type(field_type: &Type) -> String {
    let inner = || {
        field_type
            .children()
            .iter()
            .map(|field| hive_type(&field.field_type))
    };
    match field_type {
        Type::Long => "bigint".to_owned(),
        Type::Time | Type::Uuid => "string".to_owned(),
        Type::Timestamptz => "timestamp".to_owned(),
        Type::Fixed(_) => "binary".to_owned(),
        Type::Decimal(digits, scale) => format!("decimal({digits},{scale})"),
        Type::List(_) => format!("array<{}>", inner().collect::<String>()),
        Type::Map(_) => format!("map<{}>", inner().collect::<Vec<_>>().join(",")),
        Type::Struct(fields) => {
            let word = |field: &Field| {
                field
                    .name
                    .to_lowercase()
                    .replace(|c: char| !c.is_ascii_alphanumeric(), "_")
            };
            let named = fields
                .iter()
                .zip(inner())
                .map(|(field, inner)| format!("{}:{inner}", word(field)));
            format!("struct<{}>", named.collect::<Vec<_>>().join(","))
        }
        same_in_hive => same_in_hive.to_string(),
    }
}

#[async_trait]
impl CatalogEntry for HiveEntry {
    fn name(&self) -> String {
        self.name.to_string()
    }

    async fn load(&self) -> Result<Option<Table>> {
        let Some(table) = self.metastore.table(&self.name).await? else {
            return Ok(None);
        };
        let is_iceberg = table
            .property("table_type")
            .is_some_and(|kind| kind.eq_ignore_ascii_case("iceberg"));
        let metadata_uri = table
            .property(METADATA_LOCATION)
            .filter(|_| is_iceberg)
            .ok_or_else(|| {
                Error::unsupported(
                    format!("{} is not an Iceberg table", self.name),
                    "choose another name for `iceberg.table`",
                )
            })?;
        let metadata = TableMetadata::parse(&self.io.read(&metadata_uri).await?, &metadata_uri)?;
        Ok(Some(Table {
            metadata,
            metadata_uri,
        }))
    }

    async fn create(&self, table: &NewTable) -> Result<CommitOutcome> {
        let database = &self.name.database;
        if !self.metastore.has_database(database).await? {
            let problem = format!("the Metastore has no database `{database}`");
            return Err(Error::unsupported(
                problem,
                "create it, or correct `iceberg.table`",
            ));
        }
        let (_, pointer) = self
            .write(&table.deleting_old_metadata().metadata(), None)
            .await?;
        Ok(
            match self
                .metastore
                .create_iceberg_table(&self.name, &pointer)
                .await
            {
                Ok(true) => CommitOutcome::Committed,
                Ok(false) => CommitOutcome::Conflict,
                Err(error) => CommitOutcome::Unknown(error.into()),
            },
        )
    }

    async fn commit(&self, base: &Table, commit: &Commit) -> Result<CommitOutcome> {
        let (metadata, dropped) = commit.apply(&base.metadata, &base.metadata_uri);
        let (uri, pointer) = self.write(&metadata, Some(&base.metadata_uri)).await?;
        let lock = match base
            .metadata
            .property("engine.hive.lock-enabled")
            .unwrap_or(true)
        {
            true => Some(self.metastore.lock(&self.name).await?),
            false => None,
        };
        let outcome = self.swap(&base.metadata_uri, &pointer).await;
        if let Some(lock) = lock
            && let Err(error) = self.metastore.unlock(lock).await
        {
            tracing::warn!(%error, table = %self.name, "cannot release the table's lock");
        }
        let needless = match outcome {
            Ok(CommitOutcome::Conflict) => vec![uri],
            Ok(CommitOutcome::Committed)
                if metadata.property(DELETES_OLD_METADATA) == Some(true) =>
            {
                dropped
            }
            _ => Vec::new(),
        };
        for uri in needless {
            if let Err(error) = self.io.delete(&uri).await {
                tracing::warn!(
                    error = loader_store::chain(&error),
                    uri,
                    "cannot delete an old metadata file"
                );
            }
        }
        outcome
    }
}
