//! The settings of Parquet files, as a job file has them.

use std::fmt;
use std::str::FromStr;

use arrow_schema::{DataType, Schema};
use bytesize::ByteSize;
use parquet::arrow::ArrowSchemaConverter;
use parquet::basic::{Compression as Codec, GzipLevel, ZstdLevel};
use parquet::schema::types::{Type, TypePtr};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::BloomFilter;
use crate::encode::{EncodeError, RowGroupCut, contains_type, hive3};
use crate::partitioner::UUID_MARK;
use crate::quantity::in_bytes;

/// The page compression. Text form: `none`, `snappy`, `lz4`, `gzip` or `zstd`, the last two with an optional
/// level: `zstd:1`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Compression {
    /// No compression.
    None,
    /// Snappy.
    Snappy,
    /// LZ4 in its raw form, `LZ4_RAW` in Parquet.
    Lz4,
    /// Gzip, level 0 to 9.
    Gzip(u8),
    /// Zstandard, level 1 to 22.
    Zstd(u8),
}

impl Compression {
    pub(super) fn codec(self) -> Result<Codec, String> {
        Ok(match self {
            Self::None => Codec::UNCOMPRESSED,
            Self::Snappy => Codec::SNAPPY,
            Self::Lz4 => Codec::LZ4_RAW,
            Self::Gzip(level) => Codec::GZIP(
                GzipLevel::try_new(u32::from(level))
                    .map_err(|_| format!("gzip has no level {level}, only 0 to 9"))?,
            ),
            Self::Zstd(level) => Codec::ZSTD(
                ZstdLevel::try_new(i32::from(level))
                    .map_err(|_| format!("zstd has no level {level}, only 1 to 22"))?,
            ),
        })
    }
}

impl FromStr for Compression {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (name, level) = match text.split_once(':') {
            Some((name, level)) => (name, Some(level)),
            None => (text, None),
        };
        let level = match level.map(|level| level.trim().parse::<u8>()) {
            Some(Ok(level)) => Some(level),
            Some(Err(_)) => return Err(format!("`{text}`: the level is not a number")),
            None => None,
        };
        let parsed = match (name.trim(), level) {
            ("none", None) => Self::None,
            ("snappy", None) => Self::Snappy,
            ("lz4", None) => Self::Lz4,
            ("gzip", level) => Self::Gzip(level.unwrap_or(6)),
            ("zstd", level) => Self::Zstd(level.unwrap_or(3)),
            ("none" | "snappy" | "lz4", Some(_)) => {
                return Err(format!("`{text}`: {name} has no levels"));
            }
            _ => {
                return Err(format!(
                    "`{text}` is not one of none, snappy, lz4, gzip[:0-9], zstd[:1-22]"
                ));
            }
        };
        parsed.codec().map(|_| parsed)
    }
}

impl fmt::Display for Compression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => f.write_str("none"),
            Self::Snappy => f.write_str("snappy"),
            Self::Lz4 => f.write_str("lz4"),
            Self::Gzip(level) => write!(f, "gzip:{level}"),
            Self::Zstd(level) => write!(f, "zstd:{level}"),
        }
    }
}

impl Serialize for Compression {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Compression {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        String::deserialize(from)?
            .parse()
            .map_err(serde::de::Error::custom)
    }
}

/// The rule for using dictionary encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DictionaryRule {
    /// Per column: if the values in the file's first rows repeat.
    #[default]
    Auto,
    /// Every column gets a dictionary.
    Always,
    /// No column gets a dictionary.
    Never,
}

/// The readers whose Parquet types the files use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Compatibility {
    /// The types of today's Parquet specification.
    #[default]
    Standard,
    /// Timestamps are `INT96`, and all decimals are byte arrays. Hive 3 reads no others.
    Hive3,
}

impl Compatibility {
    /// Returns true for the default.
    #[must_use]
    pub const fn is_standard(&self) -> bool {
        matches!(self, Self::Standard)
    }

    /// Returns the Parquet schema for these columns.
    pub(super) fn file_type(self, schema: &Schema) -> Result<TypePtr, EncodeError> {
        let standard = ArrowSchemaConverter::new().convert(schema)?;
        Ok(match self {
            Self::Standard => with_uuids(standard.root_schema(), schema)?,
            Self::Hive3 => hive3::file_type(&standard.root_schema_ptr())?,
        })
    }

    /// Returns true if a leaf of this type is stored as `INT96`.
    pub(super) fn is_int96(self, data_type: &DataType) -> bool {
        self == Self::Hive3
            && contains_type(data_type, &|found| matches!(found, DataType::Timestamp(..)))
    }
}

/// Options of Parquet files.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "RawParquetSettings")]
#[non_exhaustive]
pub struct ParquetSettings {
    /// Default `zstd:1`, which compresses column pages about as well as level 3 in two thirds of the CPU
    /// time. In a job file for [`Compatibility::Hive3`] the default is `snappy`, which needs no native library.
    pub compression: Compression,
    /// A row group ends at this many rows. Default 1,048,576.
    pub row_group_rows: usize,
    /// The maximum unencoded size of a row group's values. At most 512 MiB. Default 64 MiB.
    #[serde(with = "crate::quantity::byte_size")]
    pub row_group_bytes: ByteSize,
    /// Size of a data page before compression. Default 1 MiB.
    #[serde(with = "crate::quantity::byte_size")]
    pub data_page_bytes: ByteSize,
    /// Default `auto`.
    pub dictionary: DictionaryRule,
    /// Write integers, dates and timestamps without a dictionary as differences (`DELTA_BINARY_PACKED`):
    /// smaller, but Impala and fastparquet cannot read it. Default false.
    pub delta: bool,
    /// Default `standard`.
    #[serde(skip_serializing_if = "Compatibility::is_standard")]
    pub compatibility: Compatibility,
    /// Default: none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub bloom_filters: Vec<BloomFilter>,
}

/// [`ParquetSettings`] as a file has them. The default of one key depends on another.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct RawParquetSettings {
    compression: Option<Compression>,
    row_group_rows: Option<usize>,
    #[serde(deserialize_with = "crate::quantity::byte_size::optional")]
    row_group_bytes: Option<ByteSize>,
    #[serde(deserialize_with = "crate::quantity::byte_size::optional")]
    data_page_bytes: Option<ByteSize>,
    dictionary: DictionaryRule,
    delta: bool,
    compatibility: Compatibility,
    bloom_filters: Vec<BloomFilter>,
}

impl From<RawParquetSettings> for ParquetSettings {
    fn from(written: RawParquetSettings) -> Self {
        let usual = Self::default();
        Self {
            compression: written.compression.unwrap_or(match written.compatibility {
                Compatibility::Standard => usual.compression,
                Compatibility::Hive3 => Compression::Snappy,
            }),
            row_group_rows: written.row_group_rows.unwrap_or(usual.row_group_rows),
            row_group_bytes: written.row_group_bytes.unwrap_or(usual.row_group_bytes),
            data_page_bytes: written.data_page_bytes.unwrap_or(usual.data_page_bytes),
            dictionary: written.dictionary,
            delta: written.delta,
            compatibility: written.compatibility,
            bloom_filters: written.bloom_filters,
        }
    }
}

impl Default for ParquetSettings {
    fn default() -> Self {
        Self {
            compression: Compression::Zstd(1),
            row_group_rows: 1 << 20,
            row_group_bytes: ByteSize::mib(64),
            data_page_bytes: ByteSize::mib(1),
            dictionary: DictionaryRule::Auto,
            delta: false,
            compatibility: Compatibility::Standard,
            bloom_filters: Vec::new(),
        }
    }
}

impl ParquetSettings {
    /// Returns the splitter for these row group limits.
    #[must_use]
    pub fn row_group_cut(&self) -> RowGroupCut {
        let bytes = in_bytes(self.row_group_bytes);
        RowGroupCut::new(self.row_group_rows, bytes)
    }

    /// Reports every option out of its range.
    ///
    /// # Errors
    /// All problems in one text.
    pub fn validate(&self) -> Result<(), EncodeError> {
        let mut problems = Vec::new();
        if let Err(problem) = self.compression.codec() {
            problems.push(problem);
        }
        if self.compatibility == Compatibility::Hive3 && self.compression == Compression::Lz4 {
            problems.push(
                "Hive 3 cannot read the compression lz4; remove that key, or use gzip".to_owned(),
            );
        }
        problems.extend(self.bloom_filters.iter().filter_map(BloomFilter::problem));
        if self.row_group_rows == 0 {
            problems.push("row_group_rows is 0".to_owned());
        }
        for (name, size) in [
            ("row_group_bytes", self.row_group_bytes),
            ("data_page_bytes", self.data_page_bytes),
        ] {
            if !(ByteSize::kib(4)..=ByteSize::mib(512)).contains(&size) {
                problems.push(format!("{name} is {size}, but must be 4 KiB to 512 MiB"));
            }
        }
        if problems.is_empty() {
            return Ok(());
        }
        Err(EncodeError::Options {
            problem: problems.join("; "),
        })
    }
}

/// Gives the columns of UUIDs their logical type.
fn with_uuids(root: &Type, schema: &Schema) -> parquet::errors::Result<TypePtr> {
    let columns = root
        .get_fields()
        .iter()
        .zip(schema.fields())
        .map(|(column, field)| {
            if field.extension_type_name() != Some(UUID_MARK.1) {
                return Ok(TypePtr::clone(column));
            }
            let (info, bytes) = (
                column.get_basic_info(),
                Type::primitive_type_builder(
                    column.name(),
                    parquet::basic::Type::FIXED_LEN_BYTE_ARRAY,
                )
                .with_length(16),
            );
            bytes
                .with_logical_type(Some(parquet::basic::LogicalType::Uuid))
                .with_repetition(info.repetition())
                .with_id(info.has_id().then(|| info.id()))
                .build()
                .map(TypePtr::new)
        });
    Type::group_type_builder(root.name())
        .with_fields(columns.collect::<Result<_, _>>()?)
        .build()
        .map(TypePtr::new)
}
