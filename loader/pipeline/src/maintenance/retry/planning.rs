//! Plans a retry as a load is planned, with samples of the rejected records instead of the logs.

use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::Records;
use futures::TryStreamExt as _;
use loader_dataset::commit::dataset::Dataset;
use loader_dataset::commit::staging::Staging;
use loader_dataset::manifest::{Manifest, PartitionState};
use loader_dataset::plan::{Plan, PlannedPartition};

use super::rejected_files::RejectedFile;
use crate::dataset::OpenDataset;
use crate::error::{Error, refused};
use crate::followers::{Access, DatasetHead, Planning};
use crate::now_ms;
use crate::run::job_checks::{check_job, set_columns};
use crate::run::planner::settings;
use crate::source::infer::{InferenceInput, PinnedSchema, SampleSource};
use crate::source::schemas::SchemaResolver;
use crate::source::snapshot::SourceSnapshot;

/// The size of the samples, shared among the files.
const SAMPLE_BYTES: usize = 8 << 20;

/// Returns a plan that moves no position. It changes no table.
pub(super) async fn plan(
    dataset: &OpenDataset,
    newest: &Manifest,
    files: &[RejectedFile],
    staging: Option<&Staging>,
) -> Result<Plan, Error> {
    let (place, job) = (&dataset.place, dataset.session.job());
    let identity = Dataset::require(place).await?;
    check_job(&identity, job, Some(newest))?;
    let mut topics = Vec::from_iter(files.iter().flat_map(|file| file.source.topics.clone()));
    topics.sort_by(|one, other| one.topic.cmp(&other.topic));
    topics.dedup_by(|one, other| one.topic == other.topic);
    let source = SourceSnapshot {
        retired: Vec::new(),
        cluster_id: newest.cluster_id.clone(),
        topics,
        missing: Vec::new(),
    };
    let mut plan = settings(job, &source, now_ms())?;
    (plan.base, plan.policy) = (Some(newest.run_ref()), job.rejecting_policy());
    let (samples, partitions) = (
        samples(files).await?,
        Vec::from_iter(newest.partitions.iter().map(unmoved)),
    );
    let schemas = SchemaResolver::new(
        &plan.source,
        job.source.registry.as_ref(),
        Some(place),
        staging.map(Staging::paths),
    );
    let pinned = PinnedSchema {
        dataset: &identity,
        schema: &newest.schema,
        partitions: &partitions,
    };
    let input = InferenceInput::new(
        SampleSource::Stored(&samples),
        job,
        &source,
        schemas,
        Some(pinned),
    );
    set_columns(&mut plan, input, place, &place.uri(), Some(newest)).await?;
    if let (Some(rest), None) = (&newest.schema.rest_column, &plan.schema.rest_column) {
        return Err(refused(
            "the retry would drop the rest column, and later loads that infer their columns would inherit that",
            format!("set `schema.rest_column = {rest:?}`"),
        ));
    }
    prepare_tables(dataset, newest, &mut plan, None).await?;
    Ok(plan)
}

fn unmoved(state: &PartitionState) -> PlannedPartition {
    let mut planned = PlannedPartition::new(
        state.key.topic.clone(),
        state.key.partition,
        state.end..state.end,
    );
    planned.continue_from(state);
    planned
}

/// Adds what the tables need to the plan. With `staging`, they get its columns.
pub(super) async fn prepare_tables(
    dataset: &OpenDataset,
    newest: &Manifest,
    plan: &mut Plan,
    staging: Option<&Staging>,
) -> Result<(), Error> {
    let planning = Planning {
        at: DatasetHead::new(&dataset.place, Some(newest), Access::Write),
        dataset: Dataset::require(&dataset.place).await?.uuid,
        staging: staging.map(Staging::paths),
        has_work: true,
    };
    for follower in dataset.session.followers(planning.at) {
        follower.prepare(planning, plan).await?;
    }
    Ok(())
}

/// Returns the first records of each file, newest file first.
async fn samples(files: &[RejectedFile]) -> Result<Vec<(TopicName, Records)>, Error> {
    let (mut samples, mut bytes) = (Vec::new(), 0);
    for (count, file) in (1..).zip(files.iter().rev()) {
        let share = SAMPLE_BYTES / files.len() * count;
        if bytes < share
            && let Some(batch) = file.batches().await?.try_next().await?
        {
            for record in file.records(&batch)? {
                if bytes < share {
                    bytes += record.records.size_in_bytes() + size_of::<Records>();
                    samples.push((record.topic, record.records));
                }
            }
        }
    }
    Ok(samples)
}
