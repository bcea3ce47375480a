//! A file whose rows a step reads.

use std::sync::Arc;

use arrow_schema::SchemaRef;
use loader_dataset::data_file::StoredFile;
use loader_dataset::exports::FileColumns;
use loader_dataset::manifest::FileFormat;
use roaring::RoaringTreemap;

use crate::columns::TableSchema;

/// An intact file with rows of one directory.
#[derive(Debug)]
pub(super) struct Source {
    pub(super) file: StoredFile,
    pub(super) rows: u64,
    pub(super) columns: Arc<SourceColumns>,
    /// The positions of the rows that are left out.
    pub(super) repeats: RoaringTreemap,
}

/// The columns that the files of one run share.
#[derive(Debug)]
pub(super) struct SourceColumns {
    /// Their position in a step's record.
    pub(super) position: usize,
    pub(super) schema: TableSchema,
    pub(super) stored: SchemaRef,
    pub(super) format: FileFormat,
}

impl Source {
    pub(super) fn new(file: StoredFile, rows: u64, columns: Arc<SourceColumns>) -> Self {
        Self {
            file,
            rows,
            columns,
            repeats: RoaringTreemap::new(),
        }
    }
}

impl SourceColumns {
    pub(super) fn new(columns: &FileColumns, position: usize) -> Arc<Self> {
        Arc::new(Self {
            position,
            schema: columns.schema.clone(),
            stored: columns.schema.to_arrow(),
            format: columns.format,
        })
    }
}
