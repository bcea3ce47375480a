use loader_dataset::manifest::LeftOut;
use loader_pipeline::job::{IcebergConfig, OutputConfig, SourceConfig};
use loader_pipeline::maintenance::status::{PartitionStatus, TableStatus};
use loader_pipeline::run::load::LoadFailure;
use serde_json::{from_value, json};

use super::*;
use crate::{CurrentStatus, Period};

const HOUR: i64 = 3_600_000;
const NOW: i64 = 1_000 * HOUR;
const RECENT: Option<i64> = Some(NOW - HOUR);
const OLD: Option<i64> = Some(NOW - 3 * HOUR);

/// Changes the state of a healthy table, and returns the names of its problems. That of a warning ends with a question mark.
fn verdict(change: impl FnOnce(&mut Status)) -> String {
    let source = SourceConfig::new(Vec::new(), vec!["t".to_owned()]);
    let mut job = JobConfig::new(String::new(), source, OutputConfig::new("/t".to_owned()));
    job.iceberg.insert(IcebergConfig::default()).maintain_every = Some(Period::days(1));
    let limits = from_value(json!({"max_age": "2h", "max_silence": "2h", "max_lag": 100})).unwrap();

    let mut status = Status::default();
    (
        status.last_load_ms,
        status.planned_at_ms,
        status.no_records_since_ms,
    ) = (RECENT, RECENT, RECENT);
    status.partitions = vec![PartitionStatus::default()];
    status.table = Some(TableStatus::default());
    status.current = Some(CurrentStatus::default());
    change(&mut status);

    let name = |problem: HealthProblem| {
        format!(
            "{}{}",
            problem.name,
            if problem.is_critical() { "" } else { "?" }
        )
    };
    loader_pipeline::joined(
        problems(&job, "/t", &status, limits, NOW)
            .into_iter()
            .map(name),
        " ",
    )
}

fn fail(status: &mut Status, exit: Exit) {
    status.failure = Some(LoadFailure::new(NOW, exit.code(), String::new()));
}

fn fail_step(status: &mut Status, step: Step, exit: Exit, since_ms: Option<i64>) {
    let mut note = StepFailure::new(step, exit, "");
    note.since_ms = since_ms.unwrap();
    status.failed_steps.push(note);
}

fn stuck() -> Vec<LeftOut> {
    from_value(json!([{"topic": "t", "partition": 0, "reason": ""}])).unwrap()
}

fn table(status: &mut Status) -> &mut TableStatus {
    status.table.as_mut().unwrap()
}

#[test]
fn an_outage_counts_only_once_it_has_lasted() {
    assert_eq!(verdict(|status| fail(status, Exit::Unavailable)), "");
    assert_eq!(verdict(|status| fail(status, Exit::Data)), "load-failed");
    assert_eq!(verdict(|status| status.last_load_ms = OLD), "load-overdue");
    assert_eq!(verdict(|status| status.last_load_ms = None), "load-overdue");

    for (since_ms, expected) in [(RECENT, "table-unusable?"), (OLD, "table-unusable")] {
        let found = verdict(|status| {
            let table = table(status);
            table.error = Some(String::new());
            table.is_unreachable = true;
            table.pending_since_ms = since_ms;
        });
        assert_eq!(found, expected);
    }
    for (exit, since_ms, expected) in [
        (Exit::Unavailable, RECENT, "maintenance-failed?"),
        (Exit::Unavailable, OLD, "maintenance-failed"),
        (Exit::Data, RECENT, "maintenance-failed"),
    ] {
        assert_eq!(
            verdict(|status| fail_step(status, Step::Maintenance, exit, since_ms)),
            expected
        );
    }
}

#[test]
fn an_export_is_behind_once_it_is_late_or_has_failed_for_a_lasting_reason() {
    for (since_ms, exit, expected) in [
        (RECENT, None, ""),
        (OLD, None, "export-behind"),
        (RECENT, Some(Exit::Unavailable), "export-behind?"),
        (OLD, Some(Exit::Unavailable), "export-behind"),
        (RECENT, Some(Exit::Data), "export-behind"),
        (None, Some(Exit::Data), ""),
    ] {
        let found = verdict(|status| {
            status.export.get_or_insert_default().pending_since_ms = since_ms;
            if let Some(exit) = exit {
                fail_step(status, Step::Export, exit, Some(NOW));
            }
        });
        assert_eq!(found, expected, "{since_ms:?} {exit:?}");
    }
}

#[test]
fn a_step_is_late_once_it_has_been_due_for_the_maximum_age() {
    for (since_ms, expected) in [
        (RECENT, ""),
        (OLD, "hive-behind table-behind falling-behind"),
    ] {
        let found = verdict(|status| {
            status.hive_pending_since_ms = since_ms;
            status.waiting_since_ms = since_ms;
            table(status).pending_since_ms = since_ms;
            status.current.as_mut().unwrap().pending_since_ms = since_ms;
        });
        assert_eq!(found, expected);
    }
    let current = |status: &mut Status| status.current.as_mut().unwrap().pending_since_ms = OLD;
    assert_eq!(verdict(current), "current-behind");

    for (hours, expected) in [(49, ""), (51, "maintenance-failed")] {
        assert_eq!(
            verdict(|status| table(status).maintained_ms = Some(NOW - hours * HOUR)),
            expected
        );
    }
}

#[test]
fn loads_that_have_stopped_are_one_problem_whatever_follows_from_it() {
    let stopped = |status: &mut Status| {
        let long_ago = Some(NOW - 100 * HOUR);
        (
            status.last_load_ms,
            status.waiting_since_ms,
            status.hive_pending_since_ms,
        ) = (long_ago, long_ago, long_ago);
        table(status).maintained_ms = long_ago;
        status.partitions[0].lag = Some(1_000);
    };
    let with = |cause: fn(&mut Status)| {
        verdict(|status| {
            stopped(status);
            cause(status);
        })
    };
    assert_eq!(with(|_| {}), "load-overdue");
    assert_eq!(with(|status| fail(status, Exit::Usage)), "load-failed");
    assert_eq!(with(|status| fail(status, Exit::OffsetsGone)), "source-gap");
    assert_eq!(
        with(|status| (status.gaps, status.unavailable) = (stuck(), stuck())),
        "source-gap"
    );
    assert_eq!(
        with(|status| table(status).error = Some(String::new())),
        "table-unusable"
    );
}

#[test]
fn a_topic_is_silent_only_if_it_is_known_to_have_nothing_new() {
    let silent = |change: fn(&mut Status)| {
        verdict(|status| {
            status.no_records_since_ms = OLD;
            change(status);
        })
    };
    assert_eq!(silent(|_| {}), "topic-silent");
    assert_eq!(silent(|status| status.partitions[0].lag = Some(100)), "");
    assert_eq!(
        silent(|status| status.partitions[0].lag = Some(101)),
        "falling-behind"
    );
    assert_eq!(silent(|status| status.unavailable = stuck()), "lag-unknown");
    assert_eq!(
        silent(|status| (status.unavailable, status.left_out) = (stuck(), stuck())),
        "partition-unavailable"
    );
}

#[test]
fn changed_data_is_named_by_its_kind_and_is_critical_only_under_an_alert() {
    let sum = |kind, edit| json!({"kind": kind, "field": "f", "first_run": 1, "last_run": 1, "count": 20, "records": 20, "edit": edit});
    let column = json!({"name": "f", "type": "string"});
    let sums = json!([
        sum("misfits", None),
        sum("unsampled", None),
        sum("emptied", None),
        sum("emptied", Some(column))
    ]);
    let alert = |rejected, missed| json!({"first_run": 1, "last_run": 1, "rejected": rejected, "bad_times": 0, "missed_values": missed});
    for (drift, alert, expected) in [
        (
            &sums,
            json!(null),
            "type-changed? field-renamed? column-missing? column-empty?",
        ),
        (
            &sums,
            alert(0, 80),
            "type-changed field-renamed column-missing column-empty",
        ),
        (
            &json!([sum("misfits", None)]),
            alert(20, 0),
            "records-rejected type-changed?",
        ),
        (
            &json!([sum("bad_times", None)]),
            json!(null),
            "times-wrong?",
        ),
        (&json!([]), alert(0, 20), "column-missing"),
    ] {
        let found = verdict(|status| {
            status.drift = from_value(drift.clone()).unwrap();
            status.alert = from_value(alert).unwrap();
        });
        assert_eq!(found, expected);
    }
}
