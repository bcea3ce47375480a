//! Checks that the store calls of `status` and `verify --newest` do not grow with the number of runs.

use std::sync::Arc;

use loader_dataset::DatasetLocation;
use loader_dataset::commit::compose::CompletedTasks;
use loader_dataset::commit::dataset::Dataset;
use loader_dataset::commit::run_log::publish;
use loader_dataset::commit::staging::Staging;
use loader_dataset::layout::{Layout, MANIFEST, PRUNED};
use loader_dataset::manifest::Manifest;
use loader_dataset::plan::{Plan, PlannedPartition, PlannedSource};
use loader_store::faulty::{Call, FaultyStore};
use loader_store::{LocalStore, Operation, StorePath};

use super::status::status;
use super::verify::{VerifyOptions, verify};
use crate::error::Error;
use crate::job::JobConfig;

const MANY: i32 = 40;

struct Bench {
    _directory: tempfile::TempDir,
    store: FaultyStore,
    place: DatasetLocation,
}

impl Bench {
    /// Creates a dataset in which each run records one more empty partition.
    async fn with_runs(count: i32) -> Self {
        let directory = tempfile::TempDir::new().unwrap();
        let store = FaultyStore::new(Arc::new(LocalStore::new()));
        let place = DatasetLocation {
            store: Arc::new(store.clone()),
            layout: Layout::new(StorePath::new(directory.path().to_str().unwrap()).unwrap()),
        };
        let mut plan = Plan::new("j", PlannedSource::default(), 0);
        let dataset = Dataset::new("j", "", plan.schema.clone(), plan.grouping.clone(), 0);
        dataset.make(&place).await.unwrap();
        let (mut base, no_tasks) = (None, CompletedTasks::default());
        for partition in 0..count {
            plan.base = base.as_ref().map(Manifest::run_ref);
            plan.partitions = vec![PlannedPartition::new("t".parse().unwrap(), partition, 0..0)];
            let staging = Staging::create(&place, "j", std::time::Duration::MAX)
                .await
                .unwrap();
            base = Some(
                publish(&place, &staging, &plan, &no_tasks, base, None)
                    .await
                    .unwrap(),
            );
            staging.discard().await;
        }
        Self {
            _directory: directory,
            store,
            place,
        }
    }

    /// Returns the store calls that `work` makes.
    async fn calls_of<T>(&self, work: impl Future<Output = Result<T, Error>>) -> Vec<Call> {
        let before = self.store.calls().len();
        work.await.unwrap();
        self.store.calls().split_off(before)
    }
}

fn reads_of_manifests(calls: &[Call]) -> usize {
    let is_manifest =
        |call: &&Call| call.operation == Operation::Read && call.path.name() == MANIFEST;
    calls.iter().filter(is_manifest).count()
}

#[tokio::test]
async fn status_reads_one_manifest_and_looks_at_few_runs() {
    let bench = Bench::with_runs(MANY).await;
    let job: JobConfig = toml::from_str(
        "[source]\nbrokers = ['b:9092']\ntopics = ['t']\n[output]\ndataset = '/d'\n",
    )
    .unwrap();
    let no_source = || {
        Err(broker_client::Error::UnknownTopic {
            topic: "t".parse().unwrap(),
        })
    };
    let calls = bench
        .calls_of(status(&bench.place, &job, &[], no_source()))
        .await;
    assert_eq!(reads_of_manifests(&calls), 1, "{calls:?}");
    let looks = calls.iter().filter(|call| call.path.name() == PRUNED);
    assert!(looks.count() <= 6, "{calls:?}");
    let lists = calls.iter().filter(|c| c.operation == Operation::List);
    assert_eq!(
        lists.count(),
        4,
        "the dataset, removals, rewrites and staging: {calls:?}"
    );
}

#[tokio::test]
async fn verifying_the_newest_run_reads_two_manifests_and_one_run() {
    let bench = Bench::with_runs(MANY).await;
    let options = VerifyOptions {
        newest_only: true,
        ..VerifyOptions::default()
    };
    let calls = bench.calls_of(verify(&bench.place, options)).await;
    assert_eq!(reads_of_manifests(&calls), 2, "{calls:?}");
    let others = calls.iter().filter(|call| {
        let path = call.path.as_str();
        path.contains("run=") && !path.contains("run=000040")
    });
    assert_eq!(others.count(), 1, "the manifest before: {calls:?}");
    // Without the option, all runs are read.
    let calls = bench
        .calls_of(verify(&bench.place, VerifyOptions::default()))
        .await;
    assert_eq!(reads_of_manifests(&calls), 40);
}
