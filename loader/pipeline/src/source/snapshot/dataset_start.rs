//! Finds the offsets at which another dataset begins, so that a backfill ends exactly there.

use std::collections::BTreeMap;

use broker_client::{Client, TopicMetadata};
use loader_dataset::DatasetLocation;
use loader_dataset::commit::dataset::Dataset;
use loader_dataset::commit::latest::{latest_number, read_manifest};
use loader_dataset::commit::packer::is_freed;
use loader_dataset::commit::rewind_cleanup::is_rewound;
use loader_dataset::history::RewoundRuns;
use loader_dataset::layout::{Layout, RunNumber};

use crate::error::{Error, refused};
use crate::job::JobConfig;
use crate::job::placeholders::{ORIGINAL, TOPIC};
use crate::source::known_positions::KnownPositions;

const REMEDY: &str =
    "name the `output.dataset` of the job that has the later records, and load that job first";

/// Returns the first offset of each partition in the oldest run that has the topic and was not rewound.
pub(super) async fn offsets(
    client: &Client,
    job: &JobConfig,
    location: &str,
    cluster_id: &str,
    topic: &TopicMetadata,
) -> Result<BTreeMap<i32, i64>, Error> {
    let templates = [location, &job.output.dataset];
    let origin = match templates.iter().any(|path| path.contains(ORIGINAL)) {
        true => client.topic_origin(&topic.name).await?,
        false => None,
    };
    let original = origin.as_ref().map_or(&topic.name, |origin| &origin.topic);
    let [location, own] = templates.map(|path| {
        path.replace(TOPIC, topic.name.as_str())
            .replace(ORIGINAL, original.as_str())
    });
    let stores = crate::job::clients::stores(job, loader_store::Patience::default());
    let open = async |location: &str| {
        let (store, root) = stores.open(location).await?;
        let place = DatasetLocation {
            store,
            layout: Layout::new(root),
        };
        Ok::<_, Error>((
            Dataset::read(&place).await?.map(|dataset| dataset.uuid),
            place,
        ))
    };
    let (uuid, place) = open(&location).await?;
    let (own_uuid, _) = open(&own).await?;
    if uuid.is_some() && uuid == own_uuid {
        return Err(refused(
            format!("`source.end` names the job's own dataset, {location}"),
            REMEDY,
        ));
    }
    let newest = match uuid {
        Some(_) => latest_number(&place).await?,
        None => None,
    };
    let mut rewound = None;
    for number in (1..=newest.map_or(0, |run| run.0)).map(RunNumber) {
        let run = read_manifest(&place, number).await?;
        let known = KnownPositions::new(
            &run.partitions,
            cluster_id,
            job.source.continues_cluster.as_deref(),
            [(&topic.name, topic.topic_id)].into_iter(),
        );
        let starts: BTreeMap<_, _> = known
            .of_topic(&topic.name)
            .filter(|state| !state.is_of_other_topic(topic.topic_id))
            .map(|state| (state.key.partition, state.start))
            .collect();
        if starts.is_empty() || is_rewound(&place, number).await? {
            continue;
        }
        if rewound.is_none() && is_freed(&place, &run).await? {
            rewound = Some(RewoundRuns::read(&place).await?);
        }
        if !rewound.as_ref().is_some_and(|runs| runs.contains(number)) {
            return Ok(starts);
        }
    }
    Err(refused(
        format!(
            "`source.end` names {location}, where no run has loaded {} from this cluster",
            topic.name
        ),
        REMEDY,
    ))
}
