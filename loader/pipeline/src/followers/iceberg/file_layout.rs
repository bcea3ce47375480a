//! The codec, the bloom filters and the sort order of a table's files, as the table and the job ask for them.

use arrow_schema::{Fields, SchemaRef};
use bytesize::ByteSize;
use loader_iceberg::commit::Commit;
use loader_iceberg::metadata::TableMetadata;
use loader_iceberg::schema::Schema;
use loader_iceberg::sort_order::SortField;
use loader_rows::erasure::renamed_path;
use loader_rows::sort::SortColumn;

use super::follower::{TableChange, TableFollower, TableState};
use crate::encode::parquet::{BloomFilter, ParquetSettings};
use crate::error::Error;
use crate::job::IcebergConfig;

const BLOOM_FILTER_ENABLED: &str = "write.parquet.bloom-filter-enabled.column.";
const BLOOM_FILTER_FPP: &str = "write.parquet.bloom-filter-fpp.column.";
const BLOOM_FILTER_MAX_BYTES: &str = "write.parquet.bloom-filter-max-bytes";

/// Returns the job's settings with those of the table's properties, for files with the columns `written`.
pub(crate) fn parquet_settings(
    own: &ParquetSettings,
    table: &TableMetadata,
    written: &Fields,
) -> Result<ParquetSettings, Error> {
    let mut settings = with_codec(own, table);
    let enabled = table
        .properties
        .keys()
        .filter(|key| key.starts_with(BLOOM_FILTER_ENABLED) && table.property(key) == Some(true));
    for path in enabled.filter_map(|key| key.strip_prefix(BLOOM_FILTER_ENABLED)) {
        let column = renamed_path(path, table.schema()?.to_arrow().fields(), written)
            .unwrap_or_else(|| path.to_owned());
        let filter = BloomFilter::new(
            column,
            table.property(&format!("{BLOOM_FILTER_FPP}{path}")),
            table.property(BLOOM_FILTER_MAX_BYTES).map(ByteSize),
        );
        if let Some(problem) = filter.problem() {
            tracing::warn!(
                "{problem}; the files lack it until the table's properties are corrected"
            );
        } else if own
            .bloom_filters
            .iter()
            .all(|of_job| of_job.column != filter.column)
        {
            settings.bloom_filters.push(filter);
        }
    }
    Ok(settings)
}

/// Returns the job's settings with the table's codec, unless the job has chosen its own.
fn with_codec(own: &ParquetSettings, table: &TableMetadata) -> ParquetSettings {
    let mut settings = own.clone();
    let codec = table
        .property::<String>("write.parquet.compression-codec")
        .filter(|_| own.compression == ParquetSettings::default().compression);
    let name = match (
        codec.as_deref(),
        table.property::<u8>("write.parquet.compression-level"),
    ) {
        (None, _) | (Some("zstd"), None) => return settings,
        (Some(codec @ ("zstd" | "gzip")), Some(level)) => format!("{codec}:{level}"),
        (Some(codec), _) => codec.replace("uncompressed", "none").replace("_raw", ""),
    };
    match name.parse() {
        Ok(compression) => settings.compression = compression,
        Err(_) => tracing::warn!(
            "logferry lacks the table's codec {name}, and writes {}",
            own.compression
        ),
    }
    settings
}

/// Returns the id of a field by which rows can be sorted.
pub(crate) fn sortable_id(schema: &Schema, path: &str) -> Option<i32> {
    let field = schema.field_at(path)?;
    field.field_type.children().is_empty().then_some(field.id)
}

/// Adds `iceberg.sort_by` to a commit. A name is that of the `written` columns, or else the table's. While the table lacks one
/// of them, its order stays.
pub(super) fn set_sort_order(
    commit: &mut Commit,
    config: &IcebergConfig,
    table: &TableMetadata,
    written: &Schema,
) -> Result<(), Error> {
    let columns = table.schema()?;
    let fields = config.sort_columns().map(|(path, is_descending)| {
        let id = sortable_id(written, path).or_else(|| sortable_id(columns, path))?;
        Some(SortField::identity(columns.field(id)?.id, is_descending))
    });
    if config.sort_by.is_some()
        && let Some(fields) = fields.collect()
    {
        commit.set_sort_order(table, fields);
    }
    Ok(())
}

/// Gives a table the order of a job that was edited since its last run, whose columns these are.
pub(crate) struct SetSortOrder(pub(crate) SchemaRef);

impl TableChange for SetSortOrder {
    async fn decide(
        &mut self,
        follower: &TableFollower,
        state: &TableState,
    ) -> Result<Option<Commit>, Error> {
        let mut commit = state.commit();
        if let Ok(written) = Schema::from_arrow(&self.0) {
            set_sort_order(&mut commit, &follower.config, state.metadata(), &written)?;
        }
        Ok(Some(commit).filter(|commit| !commit.is_empty()))
    }
}

/// A table's sort order, for rows with the table's columns.
#[derive(Debug, Default)]
pub(crate) struct TableOrder {
    /// `None` if the table has no order that can be followed.
    pub(crate) id: Option<i32>,
    pub(crate) columns: Vec<SortColumn>,
}

impl TableOrder {
    pub(crate) fn of(table: &TableMetadata) -> Result<Self, Error> {
        let order = table.sort_order();
        let schema = table.schema()?.to_arrow();
        let mut columns = Vec::new();
        for field in &order.fields {
            let Some(column) = SortColumn::new(
                schema.fields(),
                field.source_id,
                &field.transform,
                field.options(),
            ) else {
                tracing::warn!(
                    "cannot sort by {} of the field with the id {}, so merges ignore the table's sort order; change it, or set `iceberg.sort_by`",
                    field.transform,
                    field.source_id
                );
                return Ok(Self::default());
            };
            columns.push(column);
        }
        Ok(Self {
            id: (!columns.is_empty()).then_some(order.order_id),
            columns,
        })
    }
}
