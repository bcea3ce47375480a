//! Writes the rows of several files in order. Reading, sorting and encoding each have a thread.

use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_schema::{ArrowError, SchemaRef};
use futures::TryStreamExt as _;
use loader_dataset::data_file::FileOutput;
use loader_rows::sort::SortColumn;
use tokio::runtime::Handle;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;

use crate::encode::Leaf;
use crate::error::{Error, internal, spill_or_encode_error};
use crate::followers::iceberg::TableFile;
use crate::followers::iceberg::rewrite::Rewriter;
use crate::job::EngineConfig;
use crate::maintenance::external_sort::ExternalSort;

/// The batches that may wait between two threads.
const QUEUED_BATCHES: usize = 2;

/// Appends the rows of `inputs` to `output` in this order, within the rewriter's memory for one file.
pub(super) async fn write_sorted(
    rewriter: &Rewriter<'_>,
    engine: &EngineConfig,
    order: &[SortColumn],
    inputs: &[TableFile],
    mut output: FileOutput,
) -> Result<FileOutput, Error> {
    let memory = usize::try_from(rewriter.memory / 2).unwrap_or(usize::MAX);
    let directory = engine.spill_directory();
    let sort = ExternalSort::new(
        order.to_vec(),
        Leaf::all(&rewriter.schema).len(),
        memory,
        directory.clone(),
    );
    let (unsorted_sender, unsorted) = channel(QUEUED_BATCHES);
    let (sorted_sender, mut sorted) = channel(QUEUED_BATCHES);

    let reading = on_own_thread(read(
        inputs.to_vec(),
        Arc::clone(&rewriter.schema),
        unsorted_sender,
    ));
    let sorting = async {
        let done = spawn_blocking(move || sort_between(unsorted, sort, &sorted_sender)).await;
        done.map_err(|error| internal("a merge has panicked", error))?
            .map_err(|error| spill_or_encode_error(&directory, error.into()))
    };
    let writing = on_own_thread(async move {
        while let Some(rows) = sorted.recv().await {
            output.write(&rows).await?;
        }
        Ok(output)
    });
    let ((), (), output) = futures::try_join!(reading, sorting, writing)?;
    Ok(output)
}

async fn read(
    inputs: Vec<TableFile>,
    schema: SchemaRef,
    unsorted: Sender<RecordBatch>,
) -> Result<(), Error> {
    for input in &inputs {
        let mut batches = input.rows(&schema).await?;
        while let Some(rows) = batches.try_next().await? {
            if unsorted.send(rows).await.is_err() {
                // The sort has failed, and reports why.
                return Ok(());
            }
        }
    }
    Ok(())
}

fn sort_between(
    mut unsorted: Receiver<RecordBatch>,
    mut sort: ExternalSort,
    sorted: &Sender<RecordBatch>,
) -> Result<(), ArrowError> {
    while let Some(rows) = unsorted.blocking_recv() {
        sort.push(&rows)?;
    }
    let done = sort.finish(|rows| {
        sorted
            .blocking_send(rows)
            .map_err(|closed| ArrowError::ExternalError(closed.into()))
    });
    // If the writer has failed, it reports why.
    if sorted.is_closed() { Ok(()) } else { done }
}

/// Runs work that would keep the runtime's threads from their timers. Dropping the future stops it.
async fn on_own_thread<T: Send + 'static>(
    work: impl Future<Output = Result<T, Error>> + Send + 'static,
) -> Result<T, Error> {
    let stop = CancellationToken::new();
    let _stops_when_dropped = stop.clone().drop_guard();
    let runtime = Handle::current();
    let done = spawn_blocking(move || runtime.block_on(stop.run_until_cancelled(work))).await;
    done.map_err(|error| internal("a merge has panicked", error))?
        .ok_or_else(|| Error::Internal {
            what: "a merge was cancelled".to_owned(),
            source: None,
        })?
}
