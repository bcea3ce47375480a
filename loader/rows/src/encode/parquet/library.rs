//! Encodes a leaf with the `parquet` crate's own writer: maps, decimals, `INT96` and differences.

use std::fmt;
use std::io::Write;
use std::sync::Arc;

use arrow_array::{Array, ArrayRef};
use arrow_schema::{ArrowError, DataType, Field, Schema};
use arrow_select::concat::concat;
use broker_common::sync::Mutex;
use parquet::arrow::arrow_writer::{
    ArrowColumnWriter, ArrowRowGroupWriterFactory, InMemoryPageStoreFactory, PageStore,
    PageStoreArgs, PageStoreFactory, compute_leaves,
};
use parquet::basic::Type as PhysicalType;
use parquet::errors::ParquetError;
use parquet::file::properties::WriterProperties;
use parquet::file::writer::{SerializedFileWriter, SerializedRowGroupWriter};
use parquet::schema::types::ColumnDescPtr;

use super::settings::Compatibility;
use crate::encode::{EncodeError, Leaf, LeafSource, RowGroupCut, hive3, nan};

/// The maximum number of rows of a step: as many as the Parquet writer puts into a page.
const STEP_ROWS: usize = 20_000;
/// The maximum bytes of a step, unless it is a single row. A step stays in the processor's cache.
const STEP_BYTES: usize = 256 << 10;
/// The memory of a writer's compressor, which it does not report.
const COMPRESSOR_BYTES: usize = 2 << 20;

/// The chunks of one leaf: its values, and the keys of the maps that begin with it. The writers get the rows in steps
/// that depend on the values alone, not on the source's pieces.
pub(super) struct LibraryColumn {
    /// The lock only keeps an encoder `Sync`.
    writers: Mutex<Vec<ArrowColumnWriter>>,
    columns: Vec<ColumnDescPtr>,
    /// The leaf's field as the writers get it, if it has `INT96`.
    int96_field: Option<Field>,
    has_nan: bool,
    /// The first rows of the source, which the writers have already.
    pub(super) encoded_rows: usize,
}

impl LibraryColumn {
    /// Takes the file's `columns`, beginning with the first column of this leaf.
    pub(super) fn new(
        leaf: &Leaf,
        columns: &[ColumnDescPtr],
        compatibility: Compatibility,
        properties: &Arc<WriterProperties>,
        pages: &Arc<dyn PageStoreFactory>,
    ) -> Result<Self, EncodeError> {
        let int96_field = compatibility
            .is_int96(leaf.field.data_type())
            .then(|| hive3::int96_field(&leaf.field));
        let writers = writers_of(
            int96_field.as_ref().unwrap_or(&leaf.field),
            compatibility,
            properties,
            pages,
        )?
        .split_off(leaf.repeated_keys);
        Ok(Self {
            columns: columns.iter().take(writers.len()).cloned().collect(),
            writers: Mutex::new(writers),
            int96_field,
            has_nan: false,
            encoded_rows: 0,
        })
    }

    pub(super) const fn chunks(&self) -> usize {
        self.columns.len()
    }

    /// The memory of its writers and their pages.
    pub(super) fn bytes(&self) -> usize {
        let bytes = |writer: &ArrowColumnWriter| {
            writer.memory_size() + writer.get_estimated_total_bytes() + COMPRESSOR_BYTES
        };
        self.writers.lock().iter().map(bytes).sum()
    }

    /// Writes the steps that no further row can change, and returns the values after them.
    pub(super) fn write_full_steps(
        &mut self,
        leaf: &Leaf,
        rows: &mut dyn LeafSource,
    ) -> Result<Vec<ArrayRef>, EncodeError> {
        leaf.in_parts(
            rows,
            self.encoded_rows,
            RowGroupCut::new(STEP_ROWS, STEP_BYTES),
            |parts| self.write(leaf, &joined(parts)?),
        )
    }

    fn write(&mut self, leaf: &Leaf, step: &ArrayRef) -> Result<(), EncodeError> {
        self.has_nan = self.has_nan || nan::has_nan(step);
        self.encoded_rows += step.len();
        let columns = match &self.int96_field {
            Some(field) => compute_leaves(field, &hive3::int96_values(step, field)?)?,
            None => compute_leaves(&leaf.field, step)?,
        };
        for (values, writer) in columns
            .iter()
            .skip(leaf.repeated_keys)
            .zip(&mut *self.writers.lock())
        {
            writer.write(values)?;
        }
        Ok(())
    }

    /// Encodes the remaining rows.
    pub(super) fn finish<W: Write + Send>(
        mut self,
        leaf: &Leaf,
        rows: &mut dyn LeafSource,
        group: &mut SerializedRowGroupWriter<'_, W>,
    ) -> Result<(), EncodeError> {
        let last = self.write_full_steps(leaf, rows)?;
        if !last.is_empty() {
            self.write(leaf, &joined(last)?)?;
        }
        for (writer, column) in self.writers.lock().drain(..).zip(self.columns) {
            let mut chunk = writer.close()?;
            if column.physical_type() == PhysicalType::INT96 {
                hive3::relabel(chunk.close_mut(), column)?;
            }
            if self.has_nan {
                nan::remove_bounds(chunk.close_mut())?;
            }
            chunk.append_to_row_group(group)?;
        }
        Ok(())
    }
}

/// Joins parts into an array that shows nothing of the rows around them. The Parquet writer cuts pages differently
/// when an array, or the child of a list, merely could hold nulls.
fn joined(mut parts: Vec<ArrayRef>) -> Result<ArrayRef, ArrowError> {
    if let [only] = parts.as_slice() {
        let idle_nulls = only.nulls().is_some() && only.null_count() == 0;
        if !idle_nulls && !only.data_type().is_nested() {
            return Ok(Arc::clone(only));
        }
        // `concat` copies only if there are two.
        parts.push(only.slice(0, 0));
    }
    concat(&parts.iter().map(|part| &**part).collect::<Vec<_>>())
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
pub(super) fn new_page_store(
    pages: &Arc<dyn PageStoreFactory>,
) -> Result<Box<dyn PageStore>, EncodeError> {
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
