//! The encoder of one leaf in one row group, of either kind.

use std::io::Write;
use std::sync::Arc;

use parquet::arrow::arrow_writer::PageStoreFactory;
use parquet::file::properties::WriterProperties;
use parquet::file::writer::SerializedRowGroupWriter;
use parquet::schema::types::ColumnDescPtr;

use super::library::{LibraryColumn, new_page_store};
use super::settings::Compatibility;
use crate::encode::direct::{DirectColumn, PageBuffers, is_direct};
use crate::encode::{EncodeError, Leaf, LeafSource};

pub(super) enum OpenColumn {
    Direct(Box<DirectColumn>),
    Library(LibraryColumn),
}

/// Opens the leaves of a row group in their order.
pub(super) struct ColumnFactory<'a> {
    /// The file's columns that have not begun.
    pub(super) columns: std::vec::IntoIter<ColumnDescPtr>,
    pub(super) compatibility: Compatibility,
    pub(super) properties: Arc<WriterProperties>,
    pub(super) pages: &'a Arc<dyn PageStoreFactory>,
}

impl ColumnFactory<'_> {
    pub(super) fn open(&mut self, leaf: &Leaf) -> Result<OpenColumn, EncodeError> {
        let opened = match self.columns.as_slice() {
            [column, ..] if is_direct(leaf, column, &self.properties) => {
                OpenColumn::Direct(Box::new(DirectColumn::new(
                    leaf,
                    column,
                    &self.properties,
                    new_page_store(self.pages)?,
                )))
            }
            columns => OpenColumn::Library(LibraryColumn::new(
                leaf,
                columns,
                self.compatibility,
                &self.properties,
                self.pages,
            )?),
        };
        self.columns.by_ref().take(opened.chunks()).for_each(drop);
        Ok(opened)
    }
}

impl OpenColumn {
    /// The number of the file's columns that it writes.
    pub(super) const fn chunks(&self) -> usize {
        match self {
            Self::Direct(_) => 1,
            Self::Library(column) => column.chunks(),
        }
    }

    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Direct(column) => column.bytes(),
            Self::Library(column) => column.bytes(),
        }
    }

    /// The first rows of the source, which it does not read again.
    pub(super) fn encoded_rows(&mut self) -> &mut usize {
        match self {
            Self::Direct(column) => &mut column.encoded_rows,
            Self::Library(column) => &mut column.encoded_rows,
        }
    }

    /// Encodes as many rows as give the same bytes whatever follows.
    pub(super) fn advance(
        &mut self,
        leaf: &Leaf,
        rows: &mut dyn LeafSource,
        buffers: &mut PageBuffers,
    ) -> Result<(), EncodeError> {
        match self {
            Self::Direct(column) => column.write_full_pages(leaf, rows, buffers).map(drop),
            Self::Library(column) => column.write_full_steps(leaf, rows).map(drop),
        }
    }

    pub(super) fn finish<W: Write + Send>(
        self,
        leaf: &Leaf,
        rows: &mut dyn LeafSource,
        buffers: &mut PageBuffers,
        group: &mut SerializedRowGroupWriter<'_, W>,
    ) -> Result<(), EncodeError> {
        match self {
            Self::Direct(column) => {
                let (bytes, chunk) = column.finish(leaf, rows, buffers)?;
                Ok(group.append_column(&bytes, chunk)?)
            }
            Self::Library(column) => column.finish(leaf, rows, group),
        }
    }
}
