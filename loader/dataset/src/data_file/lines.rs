//! Reads a file that another program has written as bytes, or as lines of JSON if it is Parquet.

use std::sync::Arc;

use arrow_schema::{DataType, Field, FieldRef, Fields, Schema, TimeUnit};
use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use loader_rows::encode::json;
use loader_rows::partitioner::UUID_MARK;
use loader_store::ops::with_retries;
use parquet::arrow::parquet_to_arrow_schema;
use parquet::basic::{LogicalType, Type};
use parquet::schema::types::ColumnDescPtr;

use super::{BLOCK_BYTES, ParquetFile, StoredFile};
use crate::Error;

type Blocks = BoxStream<'static, Result<Bytes, Error>>;

#[doc(hidden)]
impl StoredFile {
    pub fn blocks(self) -> Blocks {
        let blocks = stream::iter(0..self.bytes.div_ceil(BLOCK_BYTES)).then(move |block| {
            let (file, range) = (
                self.clone(),
                block * BLOCK_BYTES..self.bytes.min((block + 1) * BLOCK_BYTES),
            );
            async move {
                let bytes = with_retries(&*file.store, || {
                    file.store.read_range(&file.path, range.clone())
                })
                .await?;
                if bytes.len() as u64 == range.end - range.start {
                    Ok(bytes)
                } else {
                    Err(file.invalid("it has become shorter"))
                }
            }
        });
        blocks.boxed()
    }

    pub fn json_lines(self) -> BoxFuture<'static, Result<Blocks, Error>> {
        Box::pin(async move {
            let opened = ParquetFile::open(self.clone()).await?;
            let layout = opened.footer().file_metadata().schema_descr();
            let mut types = layout.columns().iter();
            let plain =
                parquet_to_arrow_schema(layout, None).map_err(|error| self.invalid(error))?;
            let fields = Fields::from_iter(
                plain
                    .fields()
                    .iter()
                    .map(|field| with_logical_types(field, &mut types)),
            );
            let batches = opened.rows(Some(Arc::new(Schema::new(fields))), None, None)?;
            Ok(batches
                .map(move |rows| {
                    json::lines(&rows?)
                        .map(Bytes::from)
                        .map_err(|problem| self.invalid(problem))
                })
                .boxed())
        })
    }
}

/// Spark and Hive store instants as INT96. In nanoseconds, the years after 2262 would overflow. Arrow also lacks the mark of a UUID.
fn with_logical_types(field: &Field, leaves: &mut std::slice::Iter<'_, ColumnDescPtr>) -> FieldRef {
    Arc::new(
        field.clone().with_data_type(match field.data_type() {
            DataType::Struct(fields) => DataType::Struct(
                fields
                    .iter()
                    .map(|inner| with_logical_types(inner, leaves))
                    .collect(),
            ),
            DataType::List(element) => DataType::List(with_logical_types(element, leaves)),
            DataType::Map(entries, is_sorted) => {
                DataType::Map(with_logical_types(entries, leaves), *is_sorted)
            }
            other => match leaves.next() {
                Some(leaf) if leaf.physical_type() == Type::INT96 => {
                    DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()))
                }
                Some(leaf) if leaf.logical_type_ref() == Some(&LogicalType::Uuid) => {
                    let mut marked = field.clone();
                    marked
                        .metadata_mut()
                        .insert(UUID_MARK.0.to_owned(), UUID_MARK.1.to_owned());
                    return Arc::new(marked);
                }
                _ => other.clone(),
            },
        }),
    )
}
