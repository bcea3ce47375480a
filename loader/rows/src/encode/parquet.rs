//! Deterministic Parquet files: the same rows give the same bytes.
//!
//! A row group is encoded leaf by leaf, in fixed steps. The file's first rows decide which columns get a
//! dictionary. The writer name has no build version, and the footer has no Arrow schema, whose encoding
//! depends on the library version. Parquet's own logical types carry the types.
//!
//! One leaf at a time also means that one page, one dictionary and one compressor are alive at a time,
//! however many columns and files there are. If memory allows, a file can also encode its pages
//! [while rows arrive](ParquetEncoder::write_full_pages), with the same result.

mod bloom_filter;
mod column;
mod copy;
mod library;
mod settings;

use std::fmt;
use std::io::Write;
use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_schema::{DataType, SchemaRef};
use parquet::arrow::arrow_writer::{InMemoryPageStoreFactory, PageStoreFactory};
use parquet::basic::Encoding;
use parquet::file::metadata::KeyValue;
use parquet::file::properties::{
    DEFAULT_DATA_PAGE_ROW_COUNT_LIMIT, EnabledStatistics, WriterProperties,
};
use parquet::file::writer::SerializedFileWriter;

pub use self::bloom_filter::BloomFilter;
use self::column::{ColumnFactory, OpenColumn};
#[doc(hidden)]
pub use self::copy::EncodedGroup;
pub use self::settings::{Compatibility, Compression, DictionaryRule, ParquetSettings};
use super::dictionary::{ColumnSample, LONG_SAMPLE_ROWS};
use super::direct::PageBuffers;
use super::row_groups::bytes_of_nulls;
use super::{EncodeError, Leaf, LeafSource, contains_type};
use crate::quantity::in_bytes;

#[expect(deprecated, reason = "the path of earlier releases")]
pub use crate::released::ParquetOptions;

/// The writer name in the footer. Increase the number when the same rows give different bytes. Keep this
/// format: some readers ignore the statistics of files whose writer name they cannot parse.
pub const CREATED_BY: &str = "logferry version 9";

/// Returns true if this is the [`CREATED_BY`] of any release.
#[doc(hidden)]
#[must_use]
pub fn is_own_writer(created_by: &str) -> bool {
    created_by.starts_with("logferry ")
}

/// The size of pages and dictionaries up to which a row group may be [extended](ParquetEncoder::extend_group).
const MAX_EXTENDED_BYTES: usize = 4 << 20;
/// The least size of a row of nulls for that. The footer of fewer columns is small.
const MIN_EXTENDED_ROW_BYTES: usize = 1 << 10;

/// Writes one Parquet file, and returns the bytes of each row group in a `W`.
///
/// Memory: while a row group is encoded, one page, a dictionary of up to 1 MiB, and whatever the page store and `W`
/// keep; between row groups the footer's entries, and the [`Self::pending_bytes`].
pub struct ParquetEncoder<W: Write = Vec<u8>> {
    schema: SchemaRef,
    settings: ParquetSettings,
    /// Created at the first row group, which decides its properties.
    file: Option<SerializedFileWriter<W>>,
    /// The columns of the next row group that have begun.
    open_columns: Vec<OpenColumn>,
    /// The number of calls that have extended that row group.
    extensions: usize,
    rows: u64,
}

impl<W: Write> fmt::Debug for ParquetEncoder<W> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ParquetEncoder")
            .field("settings", &self.settings)
            .field("rows", &self.rows)
            .finish_non_exhaustive()
    }
}

impl ParquetEncoder {
    /// Creates an encoder for rows with this schema.
    ///
    /// # Errors
    /// Settings out of range.
    pub fn in_memory(schema: SchemaRef, settings: &ParquetSettings) -> Result<Self, EncodeError> {
        Self::with_settings(schema, settings)
    }
}

impl<W: Write + Send + Default> ParquetEncoder<W> {
    /// Like [`ParquetEncoder::in_memory`], for any kind of output.
    ///
    /// # Errors
    /// Settings out of range.
    pub fn with_settings(
        schema: SchemaRef,
        settings: &ParquetSettings,
    ) -> Result<Self, EncodeError> {
        settings.validate()?;
        Ok(Self {
            schema,
            settings: settings.clone(),
            file: None,
            open_columns: Vec::new(),
            extensions: 0,
            rows: 0,
        })
    }

    /// Returns true if this many rows fill a page of every column.
    #[must_use]
    pub const fn has_full_pages(&self, rows: usize) -> bool {
        // The sample that decides the properties must be complete before the first page.
        const { assert!(LONG_SAMPLE_ROWS <= DEFAULT_DATA_PAGE_ROW_COUNT_LIMIT) };
        rows > DEFAULT_DATA_PAGE_ROW_COUNT_LIMIT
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
        let mut factory = self.column_factory(&file, pages);
        self.file = Some(file);
        let (mut bytes, mut buffers) = (self.pending_bytes(), PageBuffers::default());
        for leaf in &leaves {
            match self.open_columns.get(leaf.number) {
                Some(column) => bytes -= column.bytes(),
                None => self.open_columns.push(factory.open(leaf)?),
            }
            if let Some(column) = self.open_columns.get_mut(leaf.number) {
                column.advance(leaf, rows, &mut buffers)?;
                bytes += column.bytes();
            }
            if bytes > max_bytes {
                break;
            }
        }
        if self.open_columns.len() < leaves.len() {
            return Ok(0);
        }
        let done = self
            .open_columns
            .iter_mut()
            .map(|column| *column.encoded_rows())
            .min()
            .unwrap_or(0);
        self.open_columns
            .iter_mut()
            .for_each(|column| *column.encoded_rows() -= done);
        Ok(done)
    }

    /// Takes the rows of a full row group, and returns true if the group stays open for further rows. Otherwise
    /// [`Self::write_leaves`] must follow with the same rows.
    ///
    /// Nulls fill the memory of a row group, but not its pages, so a file with many columns would consist mostly of its footer.
    #[doc(hidden)]
    pub fn extend_group(
        &mut self,
        rows: &mut dyn LeafSource,
        pages: &Arc<dyn PageStoreFactory>,
    ) -> Result<bool, EncodeError> {
        let leaves = Leaf::all(&self.schema);
        let group_bytes = in_bytes(self.settings.row_group_bytes);
        let row_bytes = bytes_of_nulls(self.schema.fields()).max(1);
        if row_bytes < MIN_EXTENDED_ROW_BYTES
            || (self.extensions + 2) * (group_bytes / row_bytes).max(1)
                > self.settings.row_group_rows
        {
            return Ok(false);
        }
        let file = self.take_file(rows, &leaves)?;
        let mut factory = self.column_factory(&file, pages);
        self.file = Some(file);
        let mut buffers = PageBuffers::default();
        let mut bytes = 0;
        for leaf in &leaves {
            if self.open_columns.len() == leaf.number {
                self.open_columns.push(factory.open(leaf)?);
            }
            // Each of the library's writers holds a compressor.
            let Some(OpenColumn::Direct(column)) = self.open_columns.get_mut(leaf.number) else {
                return Ok(false);
            };
            column.write_all_pages(leaf, rows, &mut buffers)?;
            bytes += column.encoded_bytes();
            if bytes > MAX_EXTENDED_BYTES.min(group_bytes / 16) {
                return Ok(false);
            }
        }
        self.open_columns
            .iter_mut()
            .for_each(|column| *column.encoded_rows() = 0);
        self.extensions += 1;
        Ok(true)
    }

    /// The memory that [`Self::write_full_pages`] has taken since the last row group.
    #[must_use]
    pub fn pending_bytes(&self) -> usize {
        self.open_columns.iter().map(OpenColumn::bytes).sum()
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
        let mut factory = self.column_factory(&file, pages);
        let (mut group, mut buffers) = (file.next_row_group()?, PageBuffers::default());
        let mut open_columns = std::mem::take(&mut self.open_columns).into_iter();
        for leaf in &leaves {
            let column = open_columns.next().map_or_else(|| factory.open(leaf), Ok)?;
            column.finish(leaf, rows, &mut buffers, &mut group)?;
        }
        self.extensions = 0;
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

    fn column_factory<'a>(
        &self,
        file: &SerializedFileWriter<W>,
        pages: &'a Arc<dyn PageStoreFactory>,
    ) -> ColumnFactory<'a> {
        let begun = self.open_columns.iter().map(OpenColumn::chunks).sum();
        let columns = Vec::from_iter(file.schema_descr().columns().iter().skip(begun).cloned());
        ColumnFactory {
            columns: columns.into_iter(),
            compatibility: self.settings.compatibility,
            properties: Arc::clone(file.properties()),
            pages,
        }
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
                self.settings.compatibility.file_type(&self.schema)?,
                Arc::new(self.properties(rows, leaves)?),
            )?),
        }
    }

    fn properties(
        &self,
        first_rows: &mut dyn LeafSource,
        leaves: &[Leaf],
    ) -> Result<WriterProperties, EncodeError> {
        let settings = &self.settings;
        let codec = settings.compression.codec();
        let codec = codec.map_err(|problem| EncodeError::Options { problem })?;
        let page = in_bytes(settings.data_page_bytes);
        let keys = self.calendar_keys();
        let mut properties = WriterProperties::builder()
            .set_created_by(CREATED_BY.to_owned())
            .set_key_value_metadata(Some(keys).filter(|keys| !keys.is_empty()))
            .set_compression(codec)
            .set_data_page_size_limit(page)
            .set_statistics_enabled(EnabledStatistics::Page)
            .set_dictionary_enabled(settings.dictionary != DictionaryRule::Never);
        for filter in &settings.bloom_filters {
            if let Some(path) = filter.path_in(&self.schema) {
                properties = filter.enable(path, properties);
            }
        }
        for leaf in leaves {
            let Some((path, field)) = leaf.unrepeated_field() else {
                continue;
            };
            let sample = ColumnSample::take(first_rows, leaf)?;
            let dictionary = match settings.dictionary {
                DictionaryRule::Auto => sample.repeats,
                DictionaryRule::Always => true,
                DictionaryRule::Never => false,
            };
            properties = properties.set_column_dictionary_enabled(path.clone(), dictionary);
            let is_int96 = settings.compatibility.is_int96(field.data_type());
            if settings.delta && !dictionary && is_integer(field.data_type()) && !is_int96 {
                properties =
                    properties.set_column_encoding(path.clone(), Encoding::DELTA_BINARY_PACKED);
            }
            if sample.longest > page {
                // The writer would copy such values twice over to keep their first 64 bytes.
                properties =
                    properties.set_column_statistics_enabled(path, EnabledStatistics::None);
            }
        }
        Ok(properties.build())
    }

    /// Returns the footer's keys. Without them Hive takes dates before 1582 for Julian ones, and may move `INT96`
    /// timestamps to its own time zone. Spark 3 refuses a column with a date before 1582, or a time before 1900.
    fn calendar_keys(&self) -> Vec<KeyValue> {
        let columns = DataType::Struct(self.schema.fields().clone());
        let has_dates = contains_type(&columns, &|found| *found == DataType::Date32);
        let has_times = contains_type(&columns, &|found| matches!(found, DataType::Timestamp(..)));
        let [spark_key, spark_version] = super::SPARK_CALENDAR;
        let has_int96 = self.settings.compatibility.is_int96(&columns);
        let keys = [
            (has_dates, "writer.date.proleptic", "true"),
            (has_int96, "writer.time.zone", "UTC"),
            (has_dates || has_times, spark_key, spark_version),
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

/// Returns true if Parquet stores the type as INT32 or INT64.
const fn is_integer(data_type: &DataType) -> bool {
    matches!(
        data_type,
        DataType::Int32 | DataType::Int64 | DataType::Date32 | DataType::Timestamp(_, _)
    )
}

#[cfg(test)]
mod tests;
