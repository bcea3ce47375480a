//! Deterministic Parquet files: the same rows give the same bytes.
//!
//! A row group is encoded leaf by leaf, in fixed steps. The file's first rows decide which columns get a
//! dictionary. The writer name has no build version, and the footer has no Arrow schema, whose encoding
//! depends on the library version. Parquet's own logical types carry the types.
//!
//! One leaf at a time also means that one page, one dictionary and one compressor are alive at a time,
//! however many columns and files there are. If memory allows, a file of flat columns can also encode its pages
//! [while rows arrive](ParquetEncoder::write_full_pages), with the same result.

mod settings;

use std::fmt;
use std::io::Write;
use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_schema::{DataType, Field, Schema, SchemaRef};
use broker_common::sync::Mutex;
use parquet::arrow::arrow_writer::{
    ArrowColumnWriter, ArrowRowGroupWriterFactory, InMemoryPageStoreFactory, PageStore,
    PageStoreArgs, PageStoreFactory, compute_leaves,
};
use parquet::basic::{Encoding, Type as PhysicalType};
use parquet::errors::ParquetError;
use parquet::file::metadata::KeyValue;
use parquet::file::properties::{
    DEFAULT_DATA_PAGE_ROW_COUNT_LIMIT, EnabledStatistics, WriterProperties,
};
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::types::ColumnPath;

pub use self::settings::{Compatibility, Compression, DictionaryRule, ParquetSettings};
use super::dictionary::{ColumnSample, SAMPLE_ROWS};
use super::flat::{FlatColumn, PageBuffers, is_flat};
use super::{EncodeError, Leaf, LeafSource, contains_type, hive3, nan};
use crate::quantity::in_bytes;

#[expect(deprecated, reason = "the path of earlier releases")]
pub use crate::released::ParquetOptions;

/// The writer name in the footer. Increase the number when the same rows give different bytes. Keep this
/// format: some readers ignore the statistics of files whose writer name they cannot parse.
pub const CREATED_BY: &str = "logferry version 6";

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
    open_columns: Vec<FlatColumn>,
    /// True once a column is known to need the library's writer.
    needs_library_writer: bool,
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
        let compatibility = self.settings.compatibility;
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
                let (bytes, chunk) = flat.finish(leaf, rows, &mut buffers)?;
                group.append_column(&bytes, chunk)?;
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
            let mut has_nan = false;
            leaf.in_steps(rows, |step| {
                has_nan = has_nan || nan::has_nan(step);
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
                if has_nan {
                    nan::remove_bounds(chunk.close_mut())?;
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
        let keys = self.keys_for_hive();
        let mut properties = WriterProperties::builder()
            .set_created_by(CREATED_BY.to_owned())
            .set_key_value_metadata(Some(keys).filter(|keys| !keys.is_empty()))
            .set_compression(codec)
            .set_data_page_size_limit(page)
            .set_statistics_enabled(EnabledStatistics::Page)
            .set_dictionary_enabled(settings.dictionary != DictionaryRule::Never);
        for leaf in leaves {
            let field = &leaf.field;
            if field.data_type().is_nested() {
                continue;
            }
            let sample = ColumnSample::take(first_rows, leaf)?;
            let path = ColumnPath::new(vec![field.name().clone()]);
            let dictionary = match settings.dictionary {
                DictionaryRule::Auto => sample.repeats(),
                DictionaryRule::Always => true,
                DictionaryRule::Never => false,
            };
            properties = properties.set_column_dictionary_enabled(path.clone(), dictionary);
            let is_int96 = settings.compatibility.is_int96(field.data_type());
            if settings.delta && !dictionary && is_integer(field.data_type()) && !is_int96 {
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
        let has_int96 = self.settings.compatibility.is_int96(&columns);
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

#[cfg(test)]
mod tests;
