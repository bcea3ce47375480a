//! Tests the cleanup and takeover of dead runs.

use std::time::Duration;

use loader_store::Operation;
use loader_store::faulty::{Fault, Rule};
use uuid::Uuid;

use super::{Bench, JOB, LEASE, dataset, first_sight};
use crate::DatasetLocation;
use crate::commit::staging::Staging;

#[tokio::test]
async fn a_lease_is_judged_by_its_owners_word() {
    let bench = Bench::new().await;
    let owner = Staging::create(&bench.location, JOB, LEASE).await.unwrap();
    let plan = first_sight("c", None);
    owner.write_plan(&plan).await.unwrap();
    // Another job may be configured with a lease timeout of zero.
    let impatient = Staging::create(&bench.location, JOB, Duration::ZERO)
        .await
        .unwrap();
    let (impatient, taken) = impatient.resume(&plan.fingerprint).await.unwrap();
    assert!(taken.is_none(), "a live run was taken over");
    impatient.clean_up(&plan.job).await.unwrap();
    assert!(
        bench
            .location
            .store
            .stat(&owner.paths().plan())
            .await
            .unwrap()
            .is_some(),
        "a live run was removed"
    );
    // A lease with that timeout, or without one, has expired by then.
    bench
        .location
        .store
        .replace(&owner.paths().lease(), bytes::Bytes::new())
        .await
        .unwrap();
    let (_, taken) = impatient.resume(&plan.fingerprint).await.unwrap();
    assert!(taken.is_some());
}

#[tokio::test]
async fn a_load_that_fails_while_scanning_for_dead_runs_leaves_nothing_behind() {
    let bench = Bench::new().await;
    let dead = bench.staged("c").await;
    dead.0.leave_for_next().await;
    for (operation, path) in [
        (Operation::List, "staging"),
        // The second read, after the claim.
        (Operation::Read, "plan.json"),
    ] {
        let staging = Staging::create(&bench.location, JOB, LEASE).await.unwrap();
        let broken = Fault::fail(|call| loader_store::Error::Io {
            operation: call.operation,
            path: call.path.clone(),
            source: "broken".into(),
        });
        let mut rule = Rule::on(operation, broken).path_contains(path);
        if operation == Operation::Read {
            rule = rule.nth(1);
        }
        bench.faults.add(rule);
        let taken = staging.resume(&dead.1.fingerprint).await;
        assert!(taken.is_err(), "{operation}");
        drop(taken);
        let left = bench
            .location
            .store
            .list(&bench.location.layout.all_staging())
            .await
            .unwrap();
        assert_eq!(left.len(), 1, "{operation}: {left:?}");
        let plan = bench
            .location
            .store
            .stat(&left[0].path.join("plan.json"))
            .await;
        assert!(plan.unwrap().is_some(), "the dead run must stay");
    }
}

#[tokio::test]
async fn leftovers_of_a_crash_during_dataset_creation_are_removed() {
    let bench = Bench::new().await;
    let left = bench
        .location
        .layout
        .hidden()
        .join(&format!("new-{}-dataset.json", Uuid::new_v4()));
    bench
        .location
        .store
        .put(&left, bytes::Bytes::new())
        .await
        .unwrap();
    let fresh = Staging::create(&bench.location, JOB, LEASE).await.unwrap();
    fresh.clean_up("job").await.unwrap();
    assert!(
        bench.location.store.stat(&left).await.unwrap().is_some(),
        "perhaps another load is just making the dataset"
    );
    let later = Staging::create(&bench.location, JOB, Duration::ZERO)
        .await
        .unwrap();
    later.clean_up("job").await.unwrap();
    assert!(bench.location.store.stat(&left).await.unwrap().is_none());
}

#[tokio::test]
async fn a_quota_or_disk_filled_by_our_own_leftovers_blocks_no_load() {
    let full = |of_quota: bool| {
        Fault::fail(move |call| {
            let (operation, path) = (call.operation, call.path.clone());
            let source = "full".into();
            if of_quota {
                return loader_store::Error::Quota {
                    operation,
                    path,
                    source,
                };
            }
            loader_store::Error::NoSpace {
                operation,
                path,
                source,
            }
        })
    };
    // Before and after the trash is emptied. A directory costs a name, its lease a block.
    for (operation, of_quota) in [
        (Operation::Mkdir, true),
        (Operation::Replace, true),
        (Operation::Replace, false),
    ] {
        let bench = Bench::new().await;
        let lease = Duration::from_millis(400);
        let plan = first_sight("c", None);
        let mut staged = Vec::new();
        for _ in 0..3 {
            let staging = Staging::create(&bench.location, JOB, lease).await.unwrap();
            staging.write_plan(&plan).await.unwrap();
            staged.push(staging);
        }
        let paths: Vec<_> = staged
            .iter()
            .map(|s| s.paths().directory().clone())
            .collect();
        let mut at_work = staged.pop().unwrap();
        let _lost = at_work.keep_lease();
        staged.pop().unwrap().leave_for_next().await;
        let rule = Rule::on(operation, full(of_quota));
        // Exempt the heartbeat of the active run.
        let at_work_name = at_work.paths().directory().name().to_owned();
        bench.faults.add(
            rule.times(2)
                .when(move |call| !call.path.as_str().contains(&at_work_name)),
        );
        Staging::create(&bench.location, JOB, lease).await.unwrap();
        let mut there = Vec::new();
        for path in &paths {
            there.push(bench.location.store.stat(path).await.unwrap().is_some());
        }
        // Killed, released, active.
        assert_eq!(there, [false, false, true], "{operation}");
    }
}

#[tokio::test]
async fn a_lease_renewed_within_a_heartbeat_belongs_to_a_live_run() {
    let bench = Bench::new().await;
    let plan = first_sight("c", None);
    let short = Duration::from_millis(600);
    let owner = Staging::create(&bench.location, JOB, short).await.unwrap();
    owner.write_plan(&plan).await.unwrap();
    // Simulates an outage during which no lease could be renewed.
    tokio::time::sleep(short).await;
    let other = Staging::create(&bench.location, JOB, short).await.unwrap();
    let renewed = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        let text = super::super::lease::text(short);
        let lease = owner.paths().lease();
        bench.location.store.replace(&lease, text).await.unwrap();
    };
    let (taken, ()) = tokio::join!(other.resume(&plan.fingerprint), renewed);
    let (other, taken) = taken.unwrap();
    assert!(taken.is_none(), "a living run was taken over");
    tokio::time::sleep(short).await;
    let (_, taken) = other.resume(&plan.fingerprint).await.unwrap();
    assert!(taken.is_none(), "its age is that when this run began");
}

#[tokio::test]
async fn assembled_output_is_removed_with_its_plan() {
    let bench = Bench::new().await;
    let (staging, plan, _) = bench.staged("c").await;
    let out = staging.paths().out(crate::layout::RunNumber(1));
    bench.location.store.mkdir(&out).await.unwrap();
    let stale = out.join("00000.parquet");
    bench
        .location
        .store
        .put(&stale, bytes::Bytes::new())
        .await
        .unwrap();
    staging.drop_plan().await.unwrap();
    assert!(bench.location.store.stat(&out).await.unwrap().is_none());
    staging.write_plan(&plan).await.unwrap();
}

#[tokio::test]
async fn concurrent_creators_of_a_dataset_continue_with_the_existing_one() {
    let bench = Bench::new().await;
    let location = DatasetLocation {
        store: std::sync::Arc::new(bench.faults.clone().into_remote(Duration::from_secs(5))),
        ..bench.location.clone()
    };
    // The request never arrives. Before the retry, another load creates the dataset and removes the temporary
    // file.
    bench
        .faults
        .add(Rule::on(Operation::Rename, Fault::LoseRequest));
    let theirs = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        let made = dataset("theirs").make(&bench.location).await.unwrap();
        let hidden = bench.location.layout.hidden();
        for entry in bench.location.store.list(&hidden).await.unwrap() {
            if entry.name().starts_with("new-") {
                bench.location.store.delete(&entry.path).await.unwrap();
            }
        }
        made
    };
    let (ours, theirs) = tokio::join!(dataset("ours").make(&location), theirs);
    assert_eq!(ours.unwrap(), theirs);
}

#[tokio::test]
async fn of_several_dead_runs_the_one_with_the_most_finished_tasks_is_taken_over() {
    let bench = Bench::new().await;
    let (first, plan, _) = bench.staged("c").await;
    let (second, ..) = bench.staged("c").await;
    let second_path = second.paths().done(0);
    bench.location.store.mkdirs(&second_path).await.unwrap();
    bench
        .location
        .store
        .mkdirs(&first.paths().task(0))
        .await
        .unwrap();
    first.leave_for_next().await;
    second.leave_for_next().await;
    let next = Staging::create(&bench.location, JOB, LEASE).await.unwrap();
    let (claimed, taken) = next.resume(&plan.fingerprint).await.unwrap();
    assert!(taken.is_some());
    let done = claimed.paths().done(0);
    assert!(bench.location.store.stat(&done).await.unwrap().is_some());
}

#[tokio::test]
async fn attempts_that_did_not_end_discard_dead_run_for_the_next_driver() {
    let bench = Bench::new().await;
    let (dead, plan, _) = bench.staged("c").await;
    let (done, attempt) = (
        dead.paths().done(0),
        dead.paths().attempt(0, Uuid::new_v4()),
    );
    for directory in [&done, &attempt] {
        bench.location.store.mkdirs(directory).await.unwrap();
        let file = directory.join("00000.part");
        let bytes = bytes::Bytes::from_static(b"x");
        bench.location.store.put(&file, bytes).await.unwrap();
    }
    dead.leave_for_next().await;
    // While the attempt exists, the disk is full for the second lease, which belongs to the claimed run.
    let staging = bench.location.layout.all_staging().to_string();
    let name = attempt.name().to_owned();
    let is_full = move |_: &loader_store::faulty::Call| {
        let runs = std::fs::read_dir(&staging).unwrap();
        let mut tasks = runs.map(|run| run.unwrap().path().join("tasks/00000"));
        tasks.any(|task| task.join(&name).try_exists().unwrap())
    };
    let full = Fault::fail(|call| loader_store::Error::NoSpace {
        operation: call.operation,
        path: call.path.clone(),
        source: "full".into(),
    });
    bench
        .faults
        .add(Rule::on(Operation::Replace, full).nth(1).when(is_full));
    let next = Staging::create(&bench.location, JOB, LEASE).await.unwrap();
    let (claimed, taken) = next.resume(&plan.fingerprint).await.unwrap();
    assert!(taken.is_some());
    let done = claimed.paths().done(0).join("00000.part");
    assert!(bench.location.store.stat(&done).await.unwrap().is_some());
}
