//! Tests the commit protocol against a store that fails or loses responses at a chosen call.

mod leftovers;
mod prune;
mod shape;

use std::sync::Arc;

use broker_protocol::ids::TopicId;
use loader_rows::columns::TableSchema;
use loader_rows::partitioner::Grouping;
use loader_store::faulty::{Fault, FaultyStore, Gate, Rule};
use loader_store::{LocalStore, Operation, StorePath};
use uuid::Uuid;

use super::compose::CompletedTasks;
use super::dataset::Dataset;
use super::latest::{latest_manifest, run_numbers};
use super::run_log::publish;
use super::staging::Staging;
use crate::DatasetLocation;
use crate::error::Error;
use crate::layout::{Layout, RunNumber};
use crate::manifest::Manifest;
use crate::plan::{Plan, PlannedPartition, PlannedSource};

const JOB: &str = "";
const LEASE: std::time::Duration = std::time::Duration::from_secs(60);

struct Bench {
    _dir: tempfile::TempDir,
    faults: FaultyStore,
    location: DatasetLocation,
}

/// Simulates a store that does not respond.
fn no_answer() -> Fault {
    Fault::fail(|call| loader_store::Error::OutcomeUnknown {
        operation: call.operation,
        path: call.path.clone(),
        source: "no route to host".into(),
    })
}

impl Bench {
    async fn new() -> Self {
        let dir = tempfile::TempDir::new().unwrap();
        let faults = FaultyStore::new(Arc::new(LocalStore::new()));
        let root = StorePath::new(dir.path().to_str().unwrap()).unwrap();
        let location = DatasetLocation {
            store: Arc::new(faults.clone()),
            layout: Layout::new(root),
        };
        for directory in [location.layout.all_staging(), location.layout.trash()] {
            location.store.mkdirs(&directory).await.unwrap();
        }
        Self {
            _dir: dir,
            faults,
            location,
        }
    }

    /// Stages the smallest publishable run: one that sees its partitions for the first time.
    async fn staged(&self, cluster: &str) -> (Staging, Plan, Option<Manifest>) {
        let base = latest_manifest(&self.location).await.unwrap();
        let plan = first_sight(cluster, base.as_ref());
        let staging = Staging::create(&self.location, JOB, LEASE).await.unwrap();
        staging.write_plan(&plan).await.unwrap();
        (staging, plan, base)
    }

    async fn publish(
        &self,
        (staging, plan, base): &(Staging, Plan, Option<Manifest>),
    ) -> Result<Manifest, Error> {
        publish(
            &self.location,
            staging,
            plan,
            &CompletedTasks::default(),
            base.clone(),
            None,
        )
        .await
    }

    async fn runs(&self) -> Vec<u64> {
        run_numbers(&self.location)
            .await
            .unwrap()
            .into_iter()
            .map(|run| run.0)
            .collect()
    }
}

fn dataset(job: &str) -> Dataset {
    Dataset::new(job, "c0", TableSchema::default(), Grouping::default(), 0)
}

/// Plans a run that only records the position of an empty partition.
fn first_sight(cluster: &str, newest: Option<&Manifest>) -> Plan {
    let source = PlannedSource {
        cluster_id: cluster.to_owned(),
        ..PlannedSource::default()
    };
    let mut plan = Plan::new(JOB, source, 1_796_000_000_000);
    let mut partition = PlannedPartition::new("t".parse().unwrap(), 0, 5..5);
    partition.topic_id = Some(TopicId(Uuid::new_v4()));
    plan.partitions.push(partition);
    plan.base = newest.map(Manifest::run_ref);
    plan
}

#[tokio::test]
async fn a_lost_answer_to_the_publishing_rename_is_looked_up_and_not_repeated_blindly() {
    let bench = Bench::new().await;
    let staged = bench.staged("c").await;
    bench
        .faults
        .add(Rule::on(Operation::Rename, Fault::LoseAnswer).path_contains("run=000001"));
    let manifest = bench.publish(&staged).await.unwrap();
    assert_eq!(
        (manifest.uuid, manifest.number),
        (staged.0.run(), RunNumber(1))
    );
    assert_eq!(bench.runs().await, [1]);
    let renames = bench.faults.calls().into_iter().filter(|call| {
        call.operation == Operation::Rename
            && call
                .target
                .as_ref()
                .is_some_and(|to| to.name() == "run=000001")
    });
    assert_eq!(
        renames.count(),
        1,
        "it had happened: nothing was renamed again"
    );
}

#[tokio::test]
async fn an_ambiguous_rename_that_did_not_happen_is_retried() {
    let bench = Bench::new().await;
    let staged = bench.staged("c").await;
    let unknown = Fault::fail(|call| loader_store::Error::OutcomeUnknown {
        operation: call.operation,
        path: call.path.clone(),
        source: "the connection was reset".into(),
    });
    bench.faults.add(
        Rule::on(Operation::Rename, unknown)
            .path_contains("run=000001")
            .times(3),
    );
    let manifest = bench.publish(&staged).await.unwrap();
    assert_eq!(manifest.uuid, staged.0.run());
    assert_eq!(bench.runs().await, [1]);
}

#[tokio::test]
async fn a_lost_answer_after_which_another_driver_took_the_directory_is_a_fence() {
    let bench = Bench::new().await;
    let staged = bench.staged("c").await;
    let taken = staged.0.paths().directory().to_string();
    let aside = bench.location.layout.trash().join("taken").to_string();
    // The rename did not happen, its response was lost, and then another driver claimed the directory.
    let lost = Fault::fail(move |call| {
        std::fs::rename(&taken, &aside).unwrap();
        loader_store::Error::OutcomeUnknown {
            operation: call.operation,
            path: call.path.clone(),
            source: "the connection was reset".into(),
        }
    });
    bench
        .faults
        .add(Rule::on(Operation::Rename, lost).path_contains("run=000001"));
    let error = bench.publish(&staged).await.unwrap_err();
    assert!(matches!(error, Error::Fenced { .. }), "{error}");
    assert!(bench.runs().await.is_empty());
}

#[tokio::test]
async fn a_lease_that_vanishes_while_it_is_written_is_a_fence() {
    let bench = Bench::new().await;
    let vanished = Fault::fail(|call| loader_store::Error::NotFound {
        path: call.path.clone(),
    });
    bench.faults.add(Rule::on(Operation::Replace, vanished));
    let error = Staging::create(&bench.location, JOB, LEASE)
        .await
        .unwrap_err();
    assert!(matches!(error, Error::Fenced { .. }), "{error}");
}

#[tokio::test]
async fn an_unreachable_store_after_a_lost_response_gives_an_unknown_outcome() {
    let bench = Bench::new().await;
    let staged = bench.staged("c").await;
    bench
        .faults
        .add(Rule::on(Operation::Rename, Fault::LoseAnswer).path_contains("run=000001"));
    bench
        .faults
        .add(Rule::on(Operation::Mkdir, no_answer()).path_contains("settle-"));
    let error = bench.publish(&staged).await.unwrap_err();
    assert!(
        matches!(
            error,
            Error::PublishUnknown {
                number: RunNumber(1),
                ..
            }
        ),
        "{error}"
    );
    assert_eq!(bench.runs().await, [1], "it had happened");
}

#[tokio::test]
async fn a_directory_replanned_by_a_slow_driver_is_not_run_by_the_old_plan() {
    let bench = Bench::new().await;
    let (sleeper, plan, _) = bench.staged("c").await;
    // The claiming driver finds a matching plan, which is replaced before its rename.
    let other = first_sight("d", None);
    let rewritten = crate::envelope::encode(&other).unwrap();
    let path = sleeper.paths().plan().to_string();
    let awake = Fault::fail(move |call| {
        std::fs::write(&path, &rewritten).unwrap();
        std::fs::rename(
            call.path.to_string(),
            call.target.as_ref().unwrap().to_string(),
        )
        .unwrap();
        loader_store::Error::NotFound {
            path: call.path.clone(),
        }
    });
    sleeper.leave_for_next().await;
    let claimer = Staging::create(&bench.location, JOB, LEASE).await.unwrap();
    bench
        .faults
        .add(Rule::on(Operation::Rename, awake).path_contains("staging"));
    let (_, taken) = claimer.resume(&plan.fingerprint).await.unwrap();
    assert!(taken.is_none(), "an unknown claim is not ours");
}

#[tokio::test]
async fn two_clusters_rebase_and_the_same_partition_is_fenced() {
    let bench = Bench::new().await;
    let (one, two, again) = (
        bench.staged("c").await,
        bench.staged("d").await,
        bench.staged("c").await,
    );
    assert_eq!(bench.publish(&one).await.unwrap().number, RunNumber(1));
    let rebased = bench.publish(&two).await.unwrap();
    assert_eq!(
        (rebased.number, rebased.partitions.len()),
        (RunNumber(2), 2)
    );
    assert_eq!(rebased.previous.unwrap().uuid, one.0.run());
    let fenced = bench.publish(&again).await.unwrap_err();
    assert!(matches!(fenced, Error::Moved { .. }), "{fenced}");
    assert_eq!(bench.runs().await, [1, 2]);
}

#[tokio::test]
async fn a_broken_newest_manifest_is_an_error_and_never_a_fall_back() {
    let bench = Bench::new().await;
    bench.publish(&bench.staged("c").await).await.unwrap();
    bench.publish(&bench.staged("d").await).await.unwrap();
    let path = bench.location.layout.manifest(RunNumber(2)).to_string();
    let sound = std::fs::read(&path).unwrap();
    std::fs::write(&path, &sound[..sound.len() / 2]).unwrap();
    let error = latest_manifest(&bench.location).await.unwrap_err();
    assert!(matches!(error, Error::Damaged { .. }), "{error}");
    std::fs::write(&path, sound).unwrap();
    latest_manifest(&bench.location).await.unwrap();

    // `last` reveals that the newest run is missing.
    std::fs::remove_dir_all(bench.location.layout.run(RunNumber(2)).to_string()).unwrap();
    let error = latest_manifest(&bench.location)
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("was published but is missing"), "{error}");
}

#[tokio::test]
async fn a_name_that_looks_like_a_run_is_not_passed_over() {
    let bench = Bench::new().await;
    let odd = bench.location.layout.root().join("run=2");
    bench.location.store.mkdir(&odd).await.unwrap();
    let error = latest_manifest(&bench.location)
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("run=2"), "{error}");
}

#[tokio::test]
async fn a_run_published_between_two_checks_does_not_count_as_vanished() {
    let bench = Bench::new().await;
    bench.publish(&bench.staged("c").await).await.unwrap();
    let second = bench.staged("d").await;
    // A lookup of the newest run pauses after its first call, while run 2 is published and recorded in
    // `last`.
    let gate = Gate::new();
    bench
        .faults
        .add(Rule::any(Fault::PauseAnswer(gate.clone())));
    let location = bench.location.clone();
    let look = async { super::latest::latest_number(&location).await };
    let publish = async {
        gate.reached().await;
        bench.publish(&second).await.unwrap();
        gate.release();
    };
    let (newest, ()) = tokio::join!(look, publish);
    assert_eq!(newest.unwrap(), Some(RunNumber(2)));
}
