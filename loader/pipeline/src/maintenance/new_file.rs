//! Begins a file that takes the rows of a run's files, or of exported ones.

use arrow_schema::SchemaRef;
use loader_dataset::data_file::{FileEncoding, FileOutput};
use loader_dataset::manifest::FileFormat;
use loader_store::StorePath;

use crate::dataset::OpenDataset;
use crate::encode::parquet::Compatibility;
use crate::error::Error;

/// The file keeps the format and the Parquet types of its originals. Its other settings are the job's, within its memory.
pub(super) async fn create(
    dataset: &OpenDataset,
    path: &StorePath,
    columns: &SchemaRef,
    format: FileFormat,
    compatibility: Compatibility,
) -> Result<FileOutput, Error> {
    let job = dataset.session.job();
    let mut parquet = job.output.parquet.clone();
    parquet.row_group_bytes.0 = parquet.row_group_bytes.0.min(job.engine.memory.0 / 4);
    parquet.compatibility = compatibility;

    let encoding = match format.is_parquet() {
        true => FileEncoding::Parquet(&parquet),
        false => FileEncoding::Avro(job.output.avro),
    };
    Ok(FileOutput::create(&*dataset.place.store, path, columns, encoding).await?)
}
