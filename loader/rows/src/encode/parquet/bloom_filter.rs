//! The settings of a column's bloom filters.

use arrow_schema::Schema;
use bytesize::ByteSize;
use parquet::arrow::ArrowSchemaConverter;
use parquet::file::properties::WriterPropertiesBuilder;
use parquet::schema::types::ColumnPath;
use serde::{Deserialize, Serialize};

/// A bloom filter for one column in each row group. Its defaults are Iceberg's.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(from = "WrittenBloomFilter")]
#[non_exhaustive]
pub struct BloomFilter {
    /// The column, or the path of a field in it, such as `user.id` or `tags.element`.
    pub column: String,
    /// The probability of a false positive. Default 0.01.
    pub fpp: f64,
    /// The size limit of each filter. Default 1 MiB.
    #[serde(with = "crate::quantity::byte_size")]
    pub max_bytes: ByteSize,
}

#[derive(Deserialize)]
#[serde(
    untagged,
    deny_unknown_fields,
    expecting = "a column's name, or a table with `column`, `fpp` and `max_bytes`"
)]
enum WrittenBloomFilter {
    Name(String),
    Table {
        column: String,
        fpp: Option<f64>,
        #[serde(default, deserialize_with = "crate::quantity::byte_size::optional")]
        max_bytes: Option<ByteSize>,
    },
}

impl From<WrittenBloomFilter> for BloomFilter {
    fn from(written: WrittenBloomFilter) -> Self {
        match written {
            WrittenBloomFilter::Name(column) => Self::new(column, None, None),
            WrittenBloomFilter::Table {
                column,
                fpp,
                max_bytes,
            } => Self::new(column, fpp, max_bytes),
        }
    }
}

impl PartialEq for BloomFilter {
    fn eq(&self, other: &Self) -> bool {
        self.column == other.column
            && self.fpp.total_cmp(&other.fpp).is_eq()
            && self.max_bytes == other.max_bytes
    }
}

impl Eq for BloomFilter {}

impl BloomFilter {
    /// Takes the default for each `None`.
    #[must_use]
    pub fn new(column: String, fpp: Option<f64>, max_bytes: Option<ByteSize>) -> Self {
        Self {
            column,
            fpp: fpp.unwrap_or(0.01),
            max_bytes: max_bytes.unwrap_or(ByteSize::mib(1)),
        }
    }

    /// Describes a setting that is out of range.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        let is_valid = self.fpp > 0.0
            && self.fpp < 1.0
            && (ByteSize(32)..=ByteSize::mib(128)).contains(&self.max_bytes);
        (!is_valid).then(|| format!("the bloom filter of `{}` needs an fpp between 0 and 1, and a size of 32 B to 128 MiB", self.column))
    }

    /// Finds its column in a file with this schema.
    #[must_use]
    #[doc(hidden)]
    pub fn path_in(&self, schema: &Schema) -> Option<ColumnPath> {
        let layout = ArrowSchemaConverter::new().convert(schema).ok()?;
        let mut paths = layout.columns().iter().map(|column| column.path());
        paths.find(|path| self.is_for(path)).cloned()
    }

    /// Returns true for the path of its column. As in Iceberg, its name lacks the groups that Parquet adds to lists and maps.
    #[must_use]
    #[doc(hidden)]
    pub fn is_for(&self, path: &ColumnPath) -> bool {
        let path = path.string();
        path == self.column
            || path.replace(".list.", ".").replace(".key_value.", ".") == self.column
    }

    /// A writer starts with the largest filter, and halves it at the end as often as its values allow.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a positive estimate"
    )]
    pub(super) fn enable(
        &self,
        path: ColumnPath,
        properties: WriterPropertiesBuilder,
    ) -> WriterPropertiesBuilder {
        // The library takes a number of values, and rounds their size up to a power of two.
        let bytes = f64::from(1 << self.max_bytes.0.ilog2());
        let values_per_byte = -(1.0 - self.fpp.powf(0.125)).ln();
        let values = (0.75 * bytes * values_per_byte) as u64;
        properties
            .set_column_bloom_filter_fpp(path.clone(), self.fpp)
            .set_column_bloom_filter_max_ndv(path, values.max(1))
    }
}
