//! Deterministic Parquet files: the same rows give the same bytes.
//!
//! A row group is encoded leaf by leaf, in fixed steps. The file's first rows decide which columns get a
//! dictionary. The writer name has no build version, and the footer has no Arrow schema, whose encoding
//! depends on the library version. Parquet's own logical types carry the types.
//!
//! One leaf at a time also means that one page, one dictionary and one compressor are alive at a time,
//! however many columns and files there are. If memory allows, a file of flat columns can also encode its pages
//! [while rows arrive](ParquetEncoder::write_full_pages), with the same result.

use std::fmt;
use std::io::Write;
use std::str::FromStr;
use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_schema::{DataType, Field, Schema, SchemaRef};
use broker_common::sync::Mutex;
use bytesize::ByteSize;
use parquet::arrow::ArrowSchemaConverter;
use parquet::arrow::arrow_writer::{
    ArrowColumnWriter, ArrowRowGroupWriterFactory, InMemoryPageStoreFactory, PageStore,
    PageStoreArgs, PageStoreFactory, compute_leaves,
};
use parquet::basic::{Compression as Codec, Encoding, GzipLevel, Type as PhysicalType, ZstdLevel};
use parquet::errors::ParquetError;
use parquet::file::metadata::KeyValue;
use parquet::file::properties::{
    DEFAULT_DATA_PAGE_ROW_COUNT_LIMIT, EnabledStatistics, WriterProperties,
};
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::types::{ColumnPath, TypePtr};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::dictionary::{ColumnSample, SAMPLE_ROWS};
use super::flat::{FlatColumn, PageBuffers, is_flat};
use super::{EncodeError, Leaf, LeafSource, RowGroupCut, contains_type, hive3};
use crate::quantity::in_bytes;

#[expect(deprecated, reason = "the path of earlier releases")]
pub use crate::released::ParquetOptions;

/// The writer name in the footer. Increase the number when the same rows give different bytes. Keep this
/// format: some readers ignore the statistics of files whose writer name they cannot parse.
pub const CREATED_BY: &str = "logferry version 5";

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

/// The rule for using dictionary encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DictionaryRule {
    /// Per column: if at most half of the values in the file's first 8,192 rows are distinct.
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
    fn file_type(self, schema: &Schema) -> Result<TypePtr, EncodeError> {
        let standard = ArrowSchemaConverter::new().convert(schema)?;
        Ok(match self {
            Self::Standard => standard.root_schema_ptr(),
            Self::Hive3 => hive3::file_type(&standard.root_schema_ptr())?,
        })
    }

    /// Returns true if a leaf of this type is stored as `INT96`.
    fn is_int96(self, data_type: &DataType) -> bool {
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
        }
    }
}

impl ParquetSettings {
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

/// Writes one Parquet file, and returns the bytes of each row group in a `W`.
///
/// Memory: while a row group is encoded, one page, a dictionary of up to 1 MiB, and whatever the page store and `W`
/// keep; between row groups the footer's entries, and the [`Self::pending_bytes`].
pub struct ParquetEncoder<W: Write = Vec<u8>> {
    schema: SchemaRef,
    options: ParquetSettings,
    /// Created at the first row group, which decides its properties.
    file: Option<SerializedFileWriter<W>>,
    /// The columns of the next row group that have begun.
    open_columns: Vec<FlatColumn>,
    /// True once a column is known to need the library's writer.
    needs_library_writer: bool,
    rows: u64,
}

impl<W: Write> fmt::Debug for ParquetEncoder<W> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ParquetEncoder")
            .field("options", &self.options)
            .field("rows", &self.rows)
            .finish_non_exhaustive()
    }
}

impl ParquetEncoder {
    /// Creates an encoder for rows with this schema.
    ///
    /// # Errors
    /// Options out of range.
    pub fn in_memory(schema: SchemaRef, options: &ParquetSettings) -> Result<Self, EncodeError> {
        Self::with_settings(schema, options)
    }
}

impl<W: Write + Send + Default> ParquetEncoder<W> {
    /// Like [`ParquetEncoder::in_memory`], for any kind of output.
    ///
    /// # Errors
    /// Options out of range.
    pub fn with_settings(
        schema: SchemaRef,
        options: &ParquetSettings,
    ) -> Result<Self, EncodeError> {
        options.validate()?;
        Ok(Self {
            schema,
            options: options.clone(),
            file: None,
            open_columns: Vec::new(),
            needs_library_writer: false,
            rows: 0,
        })
    }

    /// Returns true if this many rows fill a page of every column, and [`Self::write_full_pages`] supports the columns.
    #[must_use]
    pub const fn has_full_pages(&self, rows: usize) -> bool {
        // The sample that decides the properties must be complete before the first page.
        const { assert!(SAMPLE_ROWS <= DEFAULT_DATA_PAGE_ROW_COUNT_LIMIT) };
        rows > DEFAULT_DATA_PAGE_ROW_COUNT_LIMIT && !self.needs_library_writer
    }

    /// Encodes the full pages among the first rows of the next row group, and stops after a column that takes
    /// [`Self::pending_bytes`] beyond `max_bytes`. Returns the number of leading rows that later calls, also that of
    /// [`Self::write_leaves`], must leave out.
    ///
    /// # Errors
    /// Those of [`Self::write_leaves`].
    pub fn write_full_pages(
        &mut self,
        rows: &mut dyn LeafSource,
        pages: &Arc<dyn PageStoreFactory>,
        max_bytes: usize,
    ) -> Result<usize, EncodeError> {
        if !self.has_full_pages(rows.rows()) {
            return Ok(0);
        }
        let leaves = Leaf::all(&self.schema);
        let file = self.take_file(rows, &leaves)?;
        let file = self.file.insert(file);
        let (properties, columns) = (
            file.properties(),
            leaves.iter().zip(file.schema_descr().columns()),
        );
        if !columns
            .clone()
            .all(|(leaf, column)| is_flat(leaf, column, properties))
        {
            self.needs_library_writer = true;
            return Ok(0);
        }
        for (leaf, column) in columns.skip(self.open_columns.len()) {
            self.open_columns.push(FlatColumn::new(
                leaf,
                column,
                properties,
                new_page_store(pages)?,
            ));
        }
        let (mut bytes, mut buffers) = (self.pending_bytes(), PageBuffers::default());
        for (leaf, column) in leaves.iter().zip(&mut self.open_columns) {
            bytes -= column.bytes();
            column.write_full_pages(leaf, rows, &mut buffers)?;
            bytes += column.bytes();
            if bytes > max_bytes {
                break;
            }
        }
        let done = self
            .open_columns
            .iter()
            .map(|column| column.encoded_rows)
            .min()
            .unwrap_or(0);
        self.open_columns
            .iter_mut()
            .for_each(|column| column.encoded_rows -= done);
        Ok(done)
    }

    /// The memory that [`Self::write_full_pages`] has taken since the last row group.
    #[must_use]
    pub fn pending_bytes(&self) -> usize {
        self.open_columns.iter().map(FlatColumn::bytes).sum()
    }

    /// Encodes one row group and returns `output` with the bytes that are ready for the file. The pages of each leaf
    /// wait in a store from `pages` until the leaf ends.
    ///
    /// # Errors
    /// The schema differs from the file's, Parquet cannot hold a value, or `rows`, `pages` or `output` fails. The encoder
    /// is then unusable.
    pub fn write_leaves(
        &mut self,
        rows: &mut dyn LeafSource,
        pages: &Arc<dyn PageStoreFactory>,
        output: W,
    ) -> Result<W, EncodeError> {
        let leaves = Leaf::all(&self.schema);
        let mut file = self.take_file(rows, &leaves)?;
        *file.inner_mut() = output;
        let properties = Arc::clone(file.properties());
        let compatibility = self.options.compatibility;
        let mut descriptors = file
            .schema_descr()
            .columns()
            .to_vec()
            .into_iter()
            .peekable();
        let (mut group, mut buffers) = (file.next_row_group()?, PageBuffers::default());
        let mut open_columns = std::mem::take(&mut self.open_columns).into_iter();
        for leaf in &leaves {
            if let Some(column) = descriptors
                .peek()
                .filter(|column| is_flat(leaf, column, &properties))
            {
                let flat = match open_columns.next() {
                    Some(flat) => flat,
                    None => FlatColumn::new(leaf, column, &properties, new_page_store(pages)?),
                };
                flat.finish(leaf, rows, &mut buffers, &mut group)?;
                descriptors.next();
                continue;
            }
            let is_int96 = compatibility.is_int96(leaf.field.data_type());
            let field = match is_int96 {
                true => hive3::int96_field(&leaf.field),
                false => Field::clone(&leaf.field),
            };
            let mut writers = writers_of(&field, compatibility, &properties, pages)?
                .split_off(leaf.repeated_keys);
            leaf.in_steps(rows, |step| {
                let columns = match is_int96 {
                    true => compute_leaves(&field, &hive3::int96_values(step, &field)?)?,
                    false => compute_leaves(&field, step)?,
                };
                for (values, writer) in columns.iter().skip(leaf.repeated_keys).zip(&mut writers) {
                    writer.write(values)?;
                }
                Ok(())
            })?;
            for (writer, column) in writers.into_iter().zip(&mut descriptors) {
                let mut chunk = writer.close()?;
                if column.physical_type() == PhysicalType::INT96 {
                    hive3::relabel(chunk.close_mut(), column)?;
                }
                chunk.append_to_row_group(&mut group)?;
            }
        }
        self.rows += group.close()?.num_rows().unsigned_abs();
        Ok(std::mem::take(self.file.insert(file).inner_mut()))
    }

    /// Ends the file. Returns its last bytes in a default `W`, and the number of its rows.
    ///
    /// # Errors
    /// The footer cannot be written.
    pub fn finish(mut self) -> Result<(W, u64), EncodeError> {
        let mut no_rows: &[RecordBatch] = &[];
        let mut file = self.take_file(&mut no_rows, &[])?;
        file.finish()?;
        Ok((std::mem::take(file.inner_mut()), self.rows))
    }

    /// Takes the file out, or begins it with the properties that `rows` decide. The file's first four bytes stay in
    /// the writer's own buffer until more follow.
    fn take_file(
        &mut self,
        rows: &mut dyn LeafSource,
        leaves: &[Leaf],
    ) -> Result<SerializedFileWriter<W>, EncodeError> {
        match self.file.take() {
            Some(file) => Ok(file),
            None => Ok(SerializedFileWriter::new(
                W::default(),
                self.options.compatibility.file_type(&self.schema)?,
                Arc::new(self.properties(rows, leaves)?),
            )?),
        }
    }

    fn properties(
        &self,
        first_rows: &mut dyn LeafSource,
        leaves: &[Leaf],
    ) -> Result<WriterProperties, EncodeError> {
        let options = &self.options;
        let codec = options.compression.codec();
        let codec = codec.map_err(|problem| EncodeError::Options { problem })?;
        let page = in_bytes(options.data_page_bytes);
        let keys = self.keys_for_hive();
        let mut properties = WriterProperties::builder()
            .set_created_by(CREATED_BY.to_owned())
            .set_key_value_metadata(Some(keys).filter(|keys| !keys.is_empty()))
            .set_compression(codec)
            .set_data_page_size_limit(page)
            .set_statistics_enabled(EnabledStatistics::Page)
            .set_dictionary_enabled(options.dictionary != DictionaryRule::Never);
        for leaf in leaves {
            let field = &leaf.field;
            if field.data_type().is_nested() {
                continue;
            }
            let sample = ColumnSample::take(first_rows, leaf)?;
            let path = ColumnPath::new(vec![field.name().clone()]);
            let dictionary = match options.dictionary {
                DictionaryRule::Auto => sample.repeats(),
                DictionaryRule::Always => true,
                DictionaryRule::Never => false,
            };
            properties = properties.set_column_dictionary_enabled(path.clone(), dictionary);
            let is_int96 = options.compatibility.is_int96(field.data_type());
            if options.delta && !dictionary && is_integer(field.data_type()) && !is_int96 {
                properties =
                    properties.set_column_encoding(path.clone(), Encoding::DELTA_BINARY_PACKED);
            }
            if sample.longest() > page {
                // The writer would copy such values twice over to keep their first 64 bytes.
                properties =
                    properties.set_column_statistics_enabled(path, EnabledStatistics::None);
            }
        }
        Ok(properties.build())
    }

    /// Returns the footer's keys. Without them Hive takes dates before 1582 for Julian ones, and may move `INT96`
    /// timestamps to its own time zone.
    fn keys_for_hive(&self) -> Vec<KeyValue> {
        let columns = DataType::Struct(self.schema.fields().clone());
        let has_dates = contains_type(&columns, &|found| *found == DataType::Date32);
        let has_int96 = self.options.compatibility.is_int96(&columns);
        let keys = [
            (has_dates, "writer.date.proleptic", "true"),
            (has_int96, "writer.time.zone", "UTC"),
        ];
        keys.into_iter()
            .filter(|(applies, ..)| *applies)
            .map(|(_, key, value)| KeyValue::new(key.to_owned(), value.to_owned()))
            .collect()
    }
}

impl ParquetEncoder {
    /// Like [`Self::write_leaves`], with everything in memory.
    ///
    /// # Errors
    /// Those of [`Self::write_leaves`].
    pub fn write_batches(&mut self, mut rows: &[RecordBatch]) -> Result<Vec<u8>, EncodeError> {
        let pages: Arc<dyn PageStoreFactory> = Arc::new(InMemoryPageStoreFactory);
        self.write_leaves(&mut rows, &pages, Vec::new())
    }
}

/// The library creates the writers of all columns of a file at once, each with a compressor and a hash table.
/// A throwaway file with one leaf yields only that leaf's writer.
fn writers_of(
    leaf: &Field,
    compatibility: Compatibility,
    properties: &Arc<WriterProperties>,
    pages: &Arc<dyn PageStoreFactory>,
) -> Result<Vec<ArrowColumnWriter>, EncodeError> {
    let schema = Arc::new(Schema::new(vec![leaf.clone()]));
    let file_type = compatibility.file_type(&schema)?;
    let file = SerializedFileWriter::new(std::io::sink(), file_type, Arc::clone(properties))?;
    let factory = ArrowRowGroupWriterFactory::new(&file, schema);
    Ok(factory
        .with_page_store_factory(Arc::clone(pages))
        .create_column_writers(0)?)
}

/// Only the library can ask a factory for a store. It does so for a throwaway writer, from which the store is withheld.
fn new_page_store(pages: &Arc<dyn PageStoreFactory>) -> Result<Box<dyn PageStore>, EncodeError> {
    struct Withholding(Arc<dyn PageStoreFactory>, Mutex<Option<Box<dyn PageStore>>>);

    impl fmt::Debug for Withholding {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            self.0.fmt(f)
        }
    }

    impl PageStoreFactory for Withholding {
        fn create(&self, column: &PageStoreArgs<'_>) -> Result<Box<dyn PageStore>, ParquetError> {
            *self.1.lock() = Some(self.0.create(column)?);
            InMemoryPageStoreFactory.create(column)
        }
    }

    let withholding = Arc::new(Withholding(Arc::clone(pages), Mutex::new(None)));
    let (field, factory) = (
        Field::new("", DataType::Boolean, false),
        Arc::clone(&withholding) as _,
    );
    writers_of(&field, Compatibility::Standard, &Arc::default(), &factory)?;
    let store = withholding.1.lock().take();
    Ok(store
        .ok_or_else(|| ParquetError::General("the writer asked for no page store".to_owned()))?)
}

/// Returns true if Parquet stores the type as INT32 or INT64.
const fn is_integer(data_type: &DataType) -> bool {
    matches!(
        data_type,
        DataType::Int32 | DataType::Int64 | DataType::Date32 | DataType::Timestamp(_, _)
    )
}

impl ParquetSettings {
    /// Returns the splitter for these row group limits.
    #[must_use]
    pub fn row_group_cut(&self) -> RowGroupCut {
        let bytes = in_bytes(self.row_group_bytes);
        RowGroupCut::new(self.row_group_rows, bytes)
    }
}

impl Compression {
    fn codec(self) -> Result<Codec, String> {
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

#[cfg(test)]
mod tests;
