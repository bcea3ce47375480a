//! Hour completeness: finds the hours that expect no more records.
//!
//! The job assumes that a record reaches the log at most `grace` after its event time. An hour is therefore
//! complete once every partition is loaded past the first record stamped `hour end + grace`. In a mirror's copy, time
//! passes only as far as the copy is known to be complete.
//!
//! An hour is an hour on the clock of the grouping's zone. It ends when that clock leaves it for the
//! last time, so the hour that occurs twice in autumn is one hour of 120 minutes.

use std::collections::BTreeMap;

use broker_client::selection::Selection;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use loader_dataset::DatasetLocation;
use loader_dataset::commit::compose::CompletedTasks;
use loader_dataset::history::Runs;
use loader_dataset::manifest::{CompleteHour, Manifest};
use loader_dataset::plan::{Plan, PlannedPartition};

use crate::error::Error;
use crate::job::JobConfig;
use crate::partitioner::Grouping;
use crate::run::planner::PlanRequest;
use crate::untaken::Kind;

const HOUR_MS: i64 = 3_600_000;
/// All current zone offsets and transitions are multiples of this.
const QUARTER_MS: i64 = HOUR_MS / 4;
/// The quarter hours searched for a backward transition. No zone sets its clock back by more than three
/// hours.
const QUARTERS_AROUND: i64 = 16;
/// The maximum number of hours that one run declares complete ("claims"). The next run claims the rest.
const MAX_CLAIMS: i64 = 24 * 31;

/// The hours that a plan declares complete.
#[derive(Debug, Default)]
pub(crate) struct Completeness {
    pub(crate) hours: Vec<CompleteHour>,
    /// The time at which the next run's claims start.
    pub(crate) complete_before_ms: Option<i64>,
}

/// Returns the record timestamp up to which every log must be loaded to claim hours at `now_ms`: the end of
/// the last full hour plus the grace period. `None` if the job makes no claims.
pub(crate) fn boundary_ms(job: &JobConfig, now_ms: i64) -> Option<i64> {
    let grace = job.completeness.as_ref()?.grace.as_ms();
    Some(HourCalendar::of(&job.grouping)?.last_end(now_ms - grace)? + grace)
}

/// Decides which hours become complete.
pub(crate) fn claim(
    request: &PlanRequest<'_>,
    partitions: &[PlannedPartition],
    nothing_left_out: bool,
) -> Completeness {
    let before = request
        .newest
        .and_then(|manifest| manifest.complete_before_ms);
    let unchanged = Completeness {
        hours: Vec::new(),
        complete_before_ms: before,
    };
    let Some(completeness) = &request.job.completeness else {
        return unchanged;
    };
    if !nothing_left_out || !all_loaded(request, partitions) {
        return unchanged;
    }
    for copy in request.source.stale_copies(request.now_ms) {
        tracing::warn!("completeness waits: {copy}");
    }
    let Some(known_ms) = request.source.complete_until_ms(request.now_ms) else {
        return unchanged;
    };
    let settled_ms = known_ms - completeness.grace.as_ms();
    HourCalendar::of(&request.job.grouping)
        .and_then(|hours| hours.claim(before, settled_ms))
        .unwrap_or(unchanged)
}

/// Extends a dataset's first claim back to the day of its earliest row, which only finished tasks show. It leaves out
/// the days of which retention or `source.start` may have cut off a part.
pub(crate) async fn extend_first_claim(
    plan: &mut Plan,
    completed: &CompletedTasks,
    place: &DatasetLocation,
) -> Result<(), Error> {
    let Some((first, until)) = plan.complete_hours.first().zip(plan.complete_before_ms) else {
        return Ok(());
    };
    // The first offset and the earliest event time of each partition.
    let mut firsts = BTreeMap::<(String, i32), (i64, i64)>::new();
    let mut note = |topic: &str, partition, offset: i64, ms: Option<i64>| {
        let ms = ms.unwrap_or(first.hour_start_ms);
        let known = firsts
            .entry((topic.to_owned(), partition))
            .or_insert((offset, ms));
        *known = (offset.min(known.0), ms.min(known.1));
    };
    for file in completed
        .reports
        .values()
        .flat_map(|task| task.files.values())
    {
        for at in &file.ranges {
            note(
                at.topic.as_str(),
                at.partition,
                at.start,
                file.min_event_time_ms,
            );
        }
    }
    let mut has_loss =
        completed.untaken().total(Kind::SkippedOffsets) > 0 || !plan.accepted_gaps.is_empty();
    let earlier = Runs::of(place).await?.visit_published(|run| {
        has_loss |= run.counts.skipped > 0 || run.accepted_gaps > 0;
        for file in &run.files {
            for at in &file.ranges {
                note(at.topic, at.partition, at.start, file.min_event_time_ms);
            }
        }
    });
    // A load needs only the newest manifest to be valid.
    let is_whole = earlier.await.is_ok() && !has_loss;
    let Some(hours) = HourCalendar::of(&plan.grouping).filter(|_| is_whole) else {
        return Ok(());
    };
    let cut = firsts.values().filter(|(offset, _)| *offset > 0);
    let after_cuts = cut
        .filter_map(|(_, ms)| Some(hours.day_around(*ms)?.1))
        .max();
    let earliest = after_cuts.or_else(|| {
        Some(
            hours
                .day_around(firsts.values().map(|(_, ms)| *ms).min()?)?
                .0,
        )
    });
    let from = earliest.unwrap_or(i64::MAX).min(first.hour_start_ms);
    // The margin keeps the claim within its limit when its start is rounded down.
    let from = from.max(until - (MAX_CLAIMS - 4) * HOUR_MS);

    if let Some(claims) = hours.claim(hours.last_end(from), until) {
        plan.complete_hours = claims.hours;
    }
    Ok(())
}

/// Returns true if every partition of the dataset is in this plan and is loaded past the boundary.
fn all_loaded(request: &PlanRequest<'_>, partitions: &[PlannedPartition]) -> bool {
    let logs = request.source.topics.iter().flat_map(|topic| {
        topic
            .partitions
            .iter()
            .map(move |p| (&topic.topic, p.partition, p.offsets.as_ref().ok()))
    });
    let loaded = logs.into_iter().all(|(topic, partition, log)| {
        // One record whose clock is ahead can precede a whole hour, so a range that a limit has cut proves nothing.
        let until = log.and_then(|log| Some(log.complete_until?.max(log.job_end())));
        let planned = partitions
            .iter()
            .find(|p| p.topic == *topic && p.partition == partition);
        matches!((until, planned), (Some(until), Some(planned)) if until <= planned.end)
    });
    let mut known = request
        .newest
        .iter()
        .flat_map(|manifest| &manifest.partitions)
        .map(|state| &state.key);
    if known
        .clone()
        .any(|key| key.cluster_id != request.source.cluster_id)
    {
        return false;
    }
    let other = known.find(|key| {
        !request.source.retired.contains(&key.topic)
            && !partitions
                .iter()
                .any(|planned| planned.topic == key.topic && planned.partition == key.partition)
    });
    if let Some(key) = other.filter(|_| loaded) {
        let source = &request.job.source;
        let topic = &key.topic;
        let remedy = match Selection::new(&source.topics, &source.exclude)
            .is_ok_and(|all| all.takes_name(topic))
        {
            true => "add exactly that name to `source.exclude`",
            false => "load it too, or delete it from the job's brokers",
        };
        tracing::warn!(
            "completeness waits: the dataset has {topic}, which this load lacks; if it is retired, {remedy}"
        );
    }
    loaded && other.is_none()
}

/// Returns true if the grouping has exactly one directory per hour.
pub(super) fn is_hourly(grouping: &Grouping) -> bool {
    let first = directory(grouping, 0);
    let last = directory(grouping, HOUR_MS - 1);
    let next = directory(grouping, HOUR_MS);
    first.is_some() && first == last && first != next
}

/// Returns the newest hour claimed by this or an earlier run.
pub(crate) fn newest(manifest: &Manifest) -> Option<CompleteHour> {
    let hours = HourCalendar::of(&manifest.grouping)?;
    hours.claim(None, manifest.complete_before_ms?)?.hours.pop()
}

/// The hours of a grouping in real time. Its methods return None for times beyond the calendar.
struct HourCalendar {
    /// Its keys name the hours.
    grouping: Grouping,
    zone: TimeZone,
}

impl HourCalendar {
    fn of(grouping: &Grouping) -> Option<Self> {
        let zone = grouping.time_zone()?;
        let grouping = match is_hourly(grouping) {
            true => grouping.clone(),
            false => Grouping {
                zone: grouping.zone.clone(),
                ..Grouping::default()
            },
        };
        Some(Self { grouping, zone })
    }

    /// Claims the hours from `before` on that have ended at `settled_ms`.
    fn claim(&self, before: Option<i64>, settled_ms: i64) -> Option<Completeness> {
        let until = self.last_end(settled_ms)?;
        // `extend_first_claim` adds the earlier hours to a first claim.
        let from = before.or_else(|| self.last_end(until - 1))?;
        let until = until.min(self.last_end(from + MAX_CLAIMS * HOUR_MS)?);
        let mut hours = Vec::new();
        let mut latest = i64::MIN;
        for quarter in 0..(until - from) / QUARTER_MS {
            let hour_start_ms = from + quarter * QUARTER_MS;
            let shown = self.shown(hour_start_ms)?;
            if shown > latest {
                latest = shown;
                let directory = directory(&self.grouping, shown)?;
                hours.push(CompleteHour {
                    directory,
                    hour_start_ms,
                });
            }
        }
        let complete_before_ms = Some(until.max(from));
        Some(Completeness {
            hours,
            complete_before_ms,
        })
    }

    /// Returns the start of the day of an instant, and of the next day.
    fn day_around(&self, ms: i64) -> Option<(i64, i64)> {
        let day = self
            .zone
            .to_datetime(Timestamp::from_millisecond(ms).ok()?)
            .date();
        self.grouping
            .midnight_ms(day)
            .zip(self.grouping.midnight_ms(day.tomorrow().ok()?))
    }

    /// Returns the latest instant up to `ms` after which the local clock never returns to an earlier hour.
    fn last_end(&self, ms: i64) -> Option<i64> {
        let mut end = ms - ms.rem_euclid(QUARTER_MS);
        loop {
            let shown = |quarter| self.shown(end + quarter * QUARTER_MS);
            let before = (-QUARTERS_AROUND..0).filter_map(shown).max()?;
            let after = (0..QUARTERS_AROUND).filter_map(shown).min()?;
            if before < after {
                return Some(end);
            }
            end -= QUARTER_MS;
        }
    }

    /// The full hour that the zone's clock shows at an instant, in milliseconds since 1970 on that clock.
    fn shown(&self, ms: i64) -> Option<i64> {
        let offset = self.zone.to_offset(Timestamp::from_millisecond(ms).ok()?);
        let clock_ms = ms + i64::from(offset.seconds()) * 1_000;
        Some(clock_ms - clock_ms.rem_euclid(HOUR_MS))
    }
}

/// Returns the directory of a local time, or `None` if the grouping has no keys or a key that is not a time.
fn directory(grouping: &Grouping, clock_ms: i64) -> Option<String> {
    let time = Timestamp::from_millisecond(clock_ms)
        .ok()?
        .to_zoned_datetime(TimeZone::UTC);
    let mut levels = Vec::new();
    for key in &grouping.keys {
        let value = jiff::fmt::strtime::format(key.time.as_deref()?, &time).ok()?;
        levels.push(format!("{}={value}", key.name));
    }
    (!levels.is_empty()).then(|| levels.join("/"))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    /// Claims every five minutes for two days, and compares with the directories that rows of those times get.
    #[test]
    fn every_directory_is_claimed_once_and_only_after_its_last_row() {
        for (zone, day) in [
            ("UTC", "2026-10-24"),
            ("Europe/Berlin", "2026-10-24"),
            ("Europe/Berlin", "2026-03-28"),
            ("Asia/Singapore", "2026-10-24"),
            ("Asia/Kolkata", "2026-10-24"),
            ("Asia/Kathmandu", "2026-10-24"),
            ("America/St_Johns", "2025-11-01"),
            ("Australia/Lord_Howe", "2026-04-04"),
            ("Australia/Lord_Howe", "2026-10-03"),
            ("Pacific/Chatham", "2026-04-04"),
            ("Antarctica/Troll", "2026-10-24"),
        ] {
            let grouping = Grouping {
                zone: zone.to_owned(),
                ..Grouping::default()
            };
            assert!(is_hourly(&grouping), "{zone}");
            let hours = HourCalendar::of(&grouping).unwrap();
            let start: Timestamp = format!("{day}T00:00:00Z").parse().unwrap();
            let start = hours.last_end(start.as_millisecond()).unwrap();
            let mut claimed = BTreeMap::new();
            let mut filled = BTreeMap::new();
            let mut before = Some(start);
            for now in (start..start + 48 * HOUR_MS).step_by(300_000) {
                let claims = hours.claim(before, now).unwrap();
                before = claims.complete_before_ms;
                for hour in claims.hours {
                    assert_eq!(
                        claimed.insert(hour.directory, hour.hour_start_ms),
                        None,
                        "{zone}"
                    );
                }
                let clock = hours
                    .zone
                    .to_datetime(Timestamp::from_millisecond(now).unwrap());
                let filling = clock.strftime("dt=%Y-%m-%d/hour=%H").to_string();
                assert!(
                    !claimed.contains_key(&filling),
                    "{zone}: {filling} still fills"
                );
                filled.entry(filling).or_insert(now);
            }
            filled.pop_last();
            assert_eq!(claimed, filled, "{zone}");
        }
    }
}
