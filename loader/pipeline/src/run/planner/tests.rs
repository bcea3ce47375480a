use broker_client::EpochEnd;
use broker_client::protocol::ids::{TopicId, TopicName};
use broker_client::protocol::record::RecordFingerprint;
use loader_dataset::commit::compose::{CompletedTasks, compose};
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{GapReason, LoadedRange};
use loader_dataset::plan::Moved;
use loader_dataset::report::AttemptReport;
use uuid::Uuid;

use super::*;
use crate::error::LostOffsets;
use crate::job::StartAt;
use crate::partitioner::Grouping;
use crate::source::snapshot::{LogOffsets, PartitionSnapshot, TopicSnapshot};

const NOW: i64 = 1_796_000_000_000;

fn topic(name: &str) -> TopicName {
    name.parse().unwrap()
}

fn job(extra: &str) -> JobConfig {
    let text = format!(
        "[source]\nbrokers = ['b:9092']\ntopics = ['t']\n{extra}\n[output]\ndataset = '/d'\n"
    );
    toml::from_str(&text).unwrap()
}

fn log(earliest: i64, end: i64) -> LogOffsets {
    LogOffsets {
        earliest,
        end,
        leader_epoch: 0,
        start_at: Some(earliest),
        ..LogOffsets::default()
    }
}

fn source(logs: &[Result<LogOffsets, &str>]) -> SourceSnapshot {
    let partitions = logs
        .iter()
        .zip(0..)
        .map(|(log, partition)| PartitionSnapshot {
            partition,
            offsets: log.map_err(str::to_owned),
        });
    SourceSnapshot {
        retired: Vec::new(),
        cluster_id: "c".to_owned(),
        topics: vec![TopicSnapshot {
            gaps: Vec::new(),
            origin: None,
            topic: topic("t"),
            topic_id: Some(TopicId(Uuid::from_u128(1))),
            compacted: false,
            is_purged: false,
            partitions: partitions.collect(),
        }],
        missing: Vec::new(),
    }
}

fn request<'a>(
    job: &'a JobConfig,
    schema: &'a TableSchema,
    newest: Option<&'a Manifest>,
    source: &'a SourceSnapshot,
) -> PlanRequest<'a> {
    PlanRequest {
        job,
        schema,
        newest,
        source,
        accept_gap: false,
        now_ms: NOW,
    }
}

fn schema() -> TableSchema {
    TableSchema::default()
}

fn planned(job: &JobConfig, newest: Option<&Manifest>, source: &SourceSnapshot) -> Plan {
    plan(&request(job, &schema(), newest, source)).unwrap()
}

/// The manifest after all of `plan` was loaded, in a topic where every offset is a row.
fn loaded(plan: &Plan, base: Option<&Manifest>) -> Manifest {
    let mut selection = CompletedTasks::default();
    for task in &plan.tasks {
        let mut report = AttemptReport::default();
        report.task = task.task;
        for range in &task.ranges {
            let mut loaded =
                LoadedRange::new(range.topic.clone(), range.partition, range.start..range.end);
            (loaded.counts.rows, loaded.leader_epoch) = (range.start.abs_diff(range.end), 0);
            report.ranges.push(loaded);
        }
        selection.reports.insert(task.task, report);
    }
    compose(plan, &selection, Uuid::from_u128(9), base)
}

fn ranges(plan: &Plan) -> Vec<(i32, i64, i64)> {
    plan.partitions
        .iter()
        .map(|p| (p.partition, p.start, p.end))
        .collect()
}

fn lost(result: Result<Plan, Error>) -> Vec<LostOffsets> {
    match result {
        Err(Error::OffsetsGone { lost }) => lost,
        other => panic!("expected lost offsets, got {other:?}"),
    }
}

/// The source may delete records or truncate its log during the snapshot.
#[test]
fn a_log_that_ends_before_it_begins_is_taken_as_empty() {
    let job = job("");
    let logs = [Ok(log(50, 40)), Ok(log(3, 7))];
    let plan = planned(&job, None, &source(&logs));
    assert_eq!(ranges(&plan), [(0, 50, 50), (1, 3, 7)]);
}

#[test]
fn the_next_run_starts_where_the_newest_ended() {
    let job = job("");
    let first = planned(&job, None, &source(&[Ok(log(0, 10)), Ok(log(3, 7))]));
    assert_eq!(ranges(&first), [(0, 0, 10), (1, 3, 7)]);
    let manifest = loaded(&first, None);
    let second = planned(
        &job,
        Some(&manifest),
        &source(&[Ok(log(0, 12)), Ok(log(3, 7))]),
    );
    assert_eq!(ranges(&second), [(0, 10, 12), (1, 7, 7)]);
    assert_eq!(second.base, Some(manifest.run_ref()));
    let manifest = loaded(&second, Some(&manifest));
    assert_eq!(manifest.number, RunNumber(2));
    let third = planned(
        &job,
        Some(&manifest),
        &source(&[Ok(log(0, 12)), Ok(log(3, 7))]),
    );
    assert!(!third.is_worth_publishing());
}

#[test]
fn a_partition_that_appears_later_starts_at_its_earliest_even_under_latest() {
    let job = job("start = 'latest'");
    let at_end = |earliest, end| LogOffsets {
        start_at: Some(end),
        ..log(earliest, end)
    };
    let first = planned(&job, None, &source(&[Ok(at_end(0, 10))]));
    assert_eq!(ranges(&first), [(0, 10, 10)]);
    assert!(first.is_worth_publishing(), "a first sight is recorded");
    let manifest = loaded(&first, None);
    let second = planned(
        &job,
        Some(&manifest),
        &source(&[Ok(at_end(0, 10)), Ok(at_end(2, 5))]),
    );
    assert_eq!(ranges(&second), [(0, 10, 10), (1, 2, 5)]);
}

#[test]
fn a_partition_without_a_leader_is_left_out_and_keeps_its_position() {
    let job = job("");
    let first = planned(&job, None, &source(&[Ok(log(0, 10)), Ok(log(0, 10))]));
    let manifest = loaded(&first, None);
    let second = planned(
        &job,
        Some(&manifest),
        &source(&[Err("no leader"), Ok(log(0, 20))]),
    );
    assert_eq!(ranges(&second), [(1, 10, 20)]);
    assert_eq!(second.left_out.len(), 1);
    let manifest = loaded(&second, Some(&manifest));
    let ends: Vec<_> = manifest
        .partitions
        .iter()
        .map(|s| (s.key.partition, s.start, s.end))
        .collect();
    assert_eq!(ends, [(0, 10, 10), (1, 10, 20)]);
}

#[test]
fn every_way_in_which_offsets_are_gone_stops_the_plan_and_can_be_accepted() {
    let job = job("");
    let manifest = loaded(&planned(&job, None, &source(&[Ok(log(0, 20))])), None);
    let recreated = {
        let mut source = source(&[Ok(log(0, 5))]);
        source.topics[0].topic_id = Some(TopicId(Uuid::from_u128(2)));
        source
    };
    let epoch = |leader_epoch, end_offset| {
        Some(EpochEnd {
            leader_epoch,
            end_offset,
        })
    };
    let cases = [
        (source(&[Ok(log(50, 100))]), GapReason::Retention, 50),
        (source(&[Ok(log(0, 15))]), GapReason::Truncation, 15),
        (
            source(&[Ok(LogOffsets {
                previous_epoch: epoch(0, 18),
                ..log(0, 30)
            })]),
            GapReason::Truncation,
            18,
        ),
        (
            source(&[Ok(LogOffsets {
                previous_epoch: epoch(-1, -1),
                ..log(4, 30)
            })]),
            GapReason::Truncation,
            4,
        ),
        (recreated, GapReason::TopicRecreated, 0),
    ];
    for (source, expected, resume) in cases {
        let schema = schema();
        let mut request = request(&job, &schema, Some(&manifest), &source);
        match &lost(plan(&request))[..] {
            [
                LostOffsets::Broken {
                    reason,
                    previous_end,
                    start,
                    ..
                },
            ] => {
                assert_eq!((*reason, *previous_end, *start), (expected, 20, resume));
            }
            other => panic!("{other:?}"),
        }
        request.accept_gap = true;
        let plan = plan(&request).unwrap();
        assert_eq!(plan.partitions[0].start, resume, "{expected:?}");
        let gap = &plan.accepted_gaps[0];
        assert_eq!(
            (gap.reason, gap.previous_end, gap.start),
            (expected, 20, resume)
        );
    }
}

#[test]
fn the_last_record_and_the_epochs_decide_where_a_broken_log_resumes() {
    use GapReason::{TopicRecreated, Truncation};
    use broker_client::RecordMatch::{Different, Same, Unknown};

    let first = planned(&job(""), None, &source(&[Ok(log(0, 20))]));
    let mut position = loaded(&first, None).partitions.remove(0);
    position.last_record = Some(RecordFingerprint::new(17, 0));
    // (has an id, record, log, its leader epoch, end of the position's epoch, expected)
    let cases = [
        (true, Same, 0..30, 0, 30, None),
        (true, Unknown, 20..30, 1, 25, None),
        (true, Same, 0..30, 1, 10, Some((Truncation, 10))),
        (true, Different, 2..30, 1, 10, Some((Truncation, 10))),
        (true, Different, 2..30, 1, 19, Some((Truncation, 2))),
        (true, Different, 2..30, 0, 30, Some((Truncation, 2))),
        (false, Different, 0..30, 0, 30, Some((TopicRecreated, 0))),
        (false, Unknown, 0..5, 0, 5, Some((TopicRecreated, 0))),
        (false, Unknown, 0..5, 1, 5, Some((TopicRecreated, 0))),
        (false, Different, 0..30, -1, 10, Some((TopicRecreated, 0))),
        (
            true,
            Unknown,
            25..30,
            1,
            10,
            Some((GapReason::Retention, 25)),
        ),
        (false, Unknown, 2..5, 0, 5, Some((TopicRecreated, 2))),
        (false, Same, 0..18, 0, 18, Some((Truncation, 18))),
    ];
    for case in cases {
        let (has_id, record, offsets, leader_epoch, end_offset, expected) = case.clone();
        let mut topic = source(&[]).topics.remove(0);
        topic.topic_id = topic.topic_id.filter(|_| has_id);
        let log = LogOffsets {
            leader_epoch,
            last_record: Some(record),
            previous_epoch: Some(EpochEnd {
                leader_epoch: 0,
                end_offset,
            }),
            ..log(offsets.start, offsets.end)
        };
        assert_eq!(
            log.break_after(&position, topic.topic_id),
            expected,
            "{case:?}"
        );
    }

    // An earlier position's record shows that a topic without an id is still the same.
    for (has_foreign_epochs, resume) in [(false, 10), (true, 4)] {
        let log = LogOffsets {
            last_record: Some(Unknown),
            confirmed_end: Some(4),
            has_foreign_epochs,
            ..log(0, 10)
        };
        assert_eq!(log.break_after(&position, None), Some((Truncation, resume)));
    }
}

#[test]
fn a_partition_that_was_always_empty_is_not_truncated_by_a_new_epoch() {
    let job = job("");
    let manifest = loaded(&planned(&job, None, &source(&[Ok(log(0, 0))])), None);
    let unknown = EpochEnd {
        leader_epoch: -1,
        end_offset: -1,
    };
    let source = source(&[Ok(LogOffsets {
        previous_epoch: Some(unknown),
        ..log(0, 5)
    })]);
    assert_eq!(
        ranges(&planned(&job, Some(&manifest), &source)),
        [(0, 0, 5)]
    );
}

#[test]
fn an_epoch_that_reaches_our_end_is_not_a_truncation() {
    let job = job("");
    let manifest = loaded(&planned(&job, None, &source(&[Ok(log(0, 20))])), None);
    let epoch = Some(EpochEnd {
        leader_epoch: 0,
        end_offset: 20,
    });
    let source = source(&[Ok(LogOffsets {
        previous_epoch: epoch,
        ..log(0, 30)
    })]);
    assert_eq!(
        ranges(&planned(&job, Some(&manifest), &source)),
        [(0, 20, 30)]
    );
}

#[test]
fn a_loaded_topic_that_is_gone_is_lost_and_a_new_one_that_never_was_is_a_mistake() {
    let job = job("");
    let manifest = loaded(&planned(&job, None, &source(&[Ok(log(0, 20))])), None);
    let gone = SourceSnapshot {
        retired: Vec::new(),
        cluster_id: "c".to_owned(),
        topics: Vec::new(),
        missing: vec![topic("t")],
    };
    let schema = schema();
    let found = lost(plan(&request(&job, &schema, Some(&manifest), &gone)));
    assert!(matches!(
        found[..],
        [LostOffsets::TopicGone {
            previous_end: 20,
            ..
        }]
    ));
    let error = plan(&request(&job, &schema, None, &gone)).unwrap_err();
    assert!(matches!(error, Error::UnknownTopics { .. }), "{error}");
}

#[test]
fn a_missing_partition_is_given_up_only_for_a_recreated_topic() {
    let (mut job, schema) = (job(""), schema());
    let both = source(&[Ok(log(0, 20)), Ok(log(0, 20))]);
    let manifest = loaded(&planned(&job, None, &both), None);
    let accepting = |job: &JobConfig, manifest: &Manifest, source: &SourceSnapshot| {
        let mut request = request(job, &schema, Some(manifest), source);
        request.accept_gap = true;
        plan(&request)
    };
    let mut one = source(&[Ok(log(0, 20))]);
    assert_eq!(lost(accepting(&job, &manifest, &one)).len(), 1);
    one.topics[0].topic_id = Some(TopicId(Uuid::from_u128(2)));
    let recreated = accepting(&job, &manifest, &one).unwrap();
    assert_eq!(ranges(&recreated), [(0, 0, 20), (1, 0, 0)]);

    // An unrelated cluster, whose job wrongly claims to continue the first one.
    one.cluster_id = "other".to_owned();
    let manifest = loaded(&planned(&job, Some(&manifest), &one), Some(&manifest));
    job.source.continues_cluster = Some("c".to_owned());
    assert_eq!(lost(accepting(&job, &manifest, &one)).len(), 1);
}

#[test]
fn a_topic_that_moved_to_another_cluster_needs_a_word() {
    let mut job = job("");
    let manifest = loaded(&planned(&job, None, &source(&[Ok(log(0, 20))])), None);
    let mut mirror = source(&[Ok(log(0, 30))]);
    mirror.cluster_id = "mirror".to_owned();
    let schema = schema();
    let error = plan(&request(&job, &schema, Some(&manifest), &mirror))
        .unwrap_err()
        .to_string();
    assert!(error.contains("continues_cluster = \"c\""), "{error}");
    job.source.continues_cluster = Some("c".to_owned());
    let moved = planned(&job, Some(&manifest), &mirror);
    assert_eq!(ranges(&moved), [(0, 20, 30)]);
    let after = loaded(&moved, Some(&manifest));
    assert_eq!(after.partitions.len(), 1);
    assert_eq!(
        (
            after.partitions[0].key.cluster_id.as_str(),
            after.partitions[0].end
        ),
        ("mirror", 30)
    );
    assert_eq!(ranges(&planned(&job, Some(&after), &mirror)), [(0, 30, 30)]);
}

#[test]
fn two_clusters_with_the_same_topic_name_are_two_sequences() {
    let job = job("");
    let manifest = loaded(&planned(&job, None, &source(&[Ok(log(0, 20))])), None);
    let mut other = source(&[Ok(log(0, 7))]);
    other.cluster_id = "d".to_owned();
    other.topics[0].topic_id = Some(TopicId(Uuid::from_u128(77)));
    let second = planned(&job, Some(&manifest), &other);
    assert_eq!(ranges(&second), [(0, 0, 7)]);
    let both = loaded(&second, Some(&manifest));
    assert_eq!(both.partitions.len(), 2);
    let third = planned(&job, Some(&both), &source(&[Ok(log(0, 21))]));
    assert_eq!(ranges(&third), [(0, 20, 21)]);
    // A plan made on the first manifest still continues the second: its own partitions did not move.
    assert_eq!(
        planned(&job, Some(&manifest), &source(&[Ok(log(0, 21))])).continues(Some(&both)),
        Ok(())
    );
}

#[test]
fn a_plan_does_not_continue_a_manifest_in_which_its_partitions_moved() {
    let job = job("");
    let manifest = loaded(&planned(&job, None, &source(&[Ok(log(0, 20))])), None);
    let mine = planned(&job, Some(&manifest), &source(&[Ok(log(0, 30))]));
    assert_eq!(mine.continues(Some(&manifest)), Ok(()));
    let theirs = loaded(
        &planned(&job, Some(&manifest), &source(&[Ok(log(0, 25))])),
        Some(&manifest),
    );
    let moved = mine.continues(Some(&theirs)).unwrap_err();
    assert!(
        matches!(
            moved,
            Moved::Partition {
                planned: Some(20),
                found: Some(25),
                ..
            }
        ),
        "{moved}"
    );
    assert!(mine.continues(None).is_err());
    let first = planned(&job, None, &source(&[Ok(log(0, 20))]));
    assert!(
        first.continues(Some(&manifest)).is_err(),
        "someone else saw the partition first"
    );
}

#[test]
fn large_ranges_are_cut_and_small_ones_share_a_task() {
    let mut config = job("");
    config.limits.task_bytes = bytesize::ByteSize::b(1_000);
    let sized = |end, bytes| {
        Ok(LogOffsets {
            bytes: Some(bytes),
            ..log(0, end)
        })
    };
    let plan = planned(
        &config,
        None,
        &source(&[
            sized(100, 2_500),
            sized(10, 300),
            sized(10, 300),
            Ok(log(0, 0)),
        ]),
    );
    let cut: Vec<Vec<(i32, i64, i64)>> = plan
        .tasks
        .iter()
        .map(|t| {
            t.ranges
                .iter()
                .map(|r| (r.partition, r.start, r.end))
                .collect()
        })
        .collect();
    assert_eq!(
        cut,
        [
            vec![(0, 0, 33)],
            vec![(0, 33, 66)],
            vec![(0, 66, 100)],
            vec![(1, 0, 10), (2, 0, 10)]
        ]
    );
}

#[test]
fn the_limit_of_offsets_cuts_the_end() {
    let mut config = job("");
    config.limits.max_offsets_per_partition = Some(4);
    assert_eq!(
        ranges(&planned(&config, None, &source(&[Ok(log(2, 100))]))),
        [(0, 2, 6)]
    );
}

#[test]
fn the_fingerprint_ignores_the_engine_and_nothing_else() {
    let one = job("");
    let mut engine = one.clone();
    engine.engine.threads = Some(3);
    assert_eq!(fingerprint(&one).unwrap(), fingerprint(&engine).unwrap());
    let mut other = one.clone();
    other.source.start = StartAt::Latest;
    assert_ne!(fingerprint(&one).unwrap(), fingerprint(&other).unwrap());
}

#[test]
fn hours_become_complete_once_every_log_is_loaded_past_the_grace() {
    let mut config = job("");
    config.grouping = toml::from_str(
        "keys = [{name='dt', time='%Y-%m-%d'}, {name='hour', time='%H'}]\nevent_time = ['record timestamp']",
    )
    .unwrap();
    config.completeness = Some(toml::from_str("grace = '15m'").unwrap());
    let until = |complete_until, end| {
        Ok(LogOffsets {
            complete_until: Some(complete_until),
            ..log(0, end)
        })
    };
    let plan = planned(&config, None, &source(&[until(5, 9), until(9, 9)]));
    assert_eq!(plan.complete_hours.len(), 1);
    let hour = &plan.complete_hours[0];
    assert_eq!(
        hour.hour_start_ms + 3_600_000,
        plan.complete_before_ms.unwrap()
    );
    assert!(plan.complete_before_ms.unwrap() + 15 * 60_000 <= NOW);
    // A run without new claims still records the last claimed hour.
    let mut next = loaded(&plan, None);
    next.complete_hours.clear();
    assert_eq!(completeness::newest(&next).as_ref(), Some(hour));
    let mut half_loaded = loaded(
        &planned(&job(""), None, &source(&[Ok(log(0, 5)), Ok(log(0, 5))])),
        None,
    );
    let mut elsewhere = half_loaded.partitions[0].clone();
    elsewhere.key.topic = topic("other");
    half_loaded.partitions.push(elsewhere);
    let other_job = planned(
        &config,
        Some(&half_loaded),
        &source(&[until(5, 9), until(9, 9)]),
    );
    assert!(
        other_job.complete_hours.is_empty(),
        "a partition of the dataset is not this job's"
    );
    config.limits.max_offsets_per_partition = Some(4);
    let cut_short = planned(&config, None, &source(&[until(5, 9), until(9, 9)]));
    assert!(
        cut_short.complete_hours.is_empty(),
        "not loaded past the boundary"
    );
}

#[test]
fn only_a_grouping_with_one_directory_an_hour_can_claim_hours() {
    let grouping =
        |keys: &str| -> Grouping { toml::from_str(&format!("keys = [{keys}]")).unwrap() };
    let (day, hour) = ("{name='dt', time='%Y-%m-%d'}", "{name='hour', time='%H'}");
    assert!(completeness::is_hourly(&grouping(&format!(
        "{day}, {hour}"
    ))));
    assert!(!completeness::is_hourly(&grouping(day)));
    assert!(!completeness::is_hourly(&grouping(&format!(
        "{day}, {hour}, {{name='m', time='%M'}}"
    ))));
    assert!(!completeness::is_hourly(&grouping(&format!(
        "{day}, {{name='c', column='c'}}"
    ))));
}

#[test]
fn a_plan_that_only_claims_hours_does_not_continue_its_own_published_run() {
    let mut config = job("");
    config.completeness = Some(toml::from_str("grace = '15m'").unwrap());
    let logs = source(&[Ok(LogOffsets {
        complete_until: Some(5),
        ..log(0, 9)
    })]);
    let manifest = loaded(&planned(&job(""), None, &logs), None);
    let claims = planned(&config, Some(&manifest), &logs);
    assert!(claims.tasks.is_empty() && !claims.complete_hours.is_empty());
    assert_eq!(claims.continues(Some(&manifest)), Ok(()));
    let published = loaded(&claims, Some(&manifest));
    assert_eq!(claims.continues(Some(&published)), Err(Moved::Claims));
}

#[test]
fn a_dead_runs_plan_is_not_resumed_over_a_changed_log() {
    let job = job("");
    let plan = planned(&job, None, &source(&[Ok(log(0, 10))]));
    assert!(plan.still_fits(&planned(&job, None, &source(&[Ok(log(0, 12))]))));
    let truncated = planned(&job, None, &source(&[Ok(log(0, 8))]));
    assert!(!plan.still_fits(&truncated));
    let another_leader = LogOffsets {
        leader_epoch: 1,
        ..log(0, 12)
    };
    assert!(!plan.still_fits(&planned(&job, None, &source(&[Ok(another_leader)]))));
    let mut recreated = source(&[Ok(log(0, 12))]);
    recreated.topics[0].topic_id = Some(TopicId(Uuid::from_u128(2)));
    assert!(!plan.still_fits(&planned(&job, None, &recreated)));
}

/// Resumes a first plan for the offsets 0..10 on another log, and returns the ranges of the tasks.
fn resumed(finished: &[u32], offsets: LogOffsets, accepts_expiry: bool) -> Option<Vec<(i64, i64)>> {
    let old = planned(&job(""), None, &source(&[Ok(log(0, 10))]));
    let fresh = planned(&job(""), None, &source(&[Ok(offsets)]));
    let finished = finished.iter().copied().collect();
    let merged = resumption::merge(&old, &finished, fresh, accepts_expiry)?;
    let ranges = merged.tasks.iter().flat_map(|task| &task.ranges);
    Some(ranges.map(|range| (range.start, range.end)).collect())
}

#[test]
fn a_dead_plan_is_extended_only_if_it_has_finished_tasks_that_still_fit() {
    assert_eq!(
        resumed(&[0], log(0, 25), false).unwrap(),
        [(0, 10), (10, 25)]
    );
    assert_eq!(resumed(&[0], log(0, 7), false), None);
    assert_eq!(resumed(&[], log(0, 25), false), None);
    assert_eq!(resumed(&[], log(0, 10), false).unwrap(), [(0, 10)]);
}

#[test]
fn a_resumed_plan_covers_the_offsets_that_have_expired_since() {
    for earliest in [5, 15, 25] {
        assert_eq!(
            resumed(&[0], log(earliest, 25), true).unwrap(),
            [(0, 10), (10, 25)]
        );
    }
}
