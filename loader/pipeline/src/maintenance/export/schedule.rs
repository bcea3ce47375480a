//! Decides which step exports each data file. It depends only on the manifests, so a step that is made again gets the same rows.
//!
//! A *period* is an hour or a day of the export, named by its start on the clock of the grouping's zone. The hour that occurs
//! twice in autumn is therefore one period.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use loader_dataset::exports::ExportPosition;
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::{FileKind, Manifest, PublishedFile, RunRef};

use crate::error::{Error, refused};
use crate::job::TimePattern;

/// The most hours before a dataset's first claim that its first step marks.
const MAX_UNCLAIMED_HOURS: i64 = 31 * 24;

/// A data file that is not exported yet.
#[derive(Debug)]
pub(super) struct Input {
    /// Its run, without the lists of files and offsets.
    pub(super) run: Arc<Manifest>,
    pub(super) file: PublishedFile,
    /// True if its run was pruned before the first export.
    pub(super) is_pruned: bool,
    /// `None` for rows without a time.
    period: Option<i64>,
    /// True if its period was complete before its run, or if it has none.
    is_late: bool,
}

impl Input {
    /// Returns true if the steps up to the one with this position export it. Its run must not be later than that step's.
    fn is_due(&self, position: &ExportPosition) -> bool {
        match self.is_late {
            true => self.run.number <= position.late_through,
            false => self.period < Some(position.boundary),
        }
    }
}

/// The work of one step.
#[derive(Debug)]
pub(super) struct Step {
    pub(super) run: RunRef,
    /// The files by their period, in the order of their runs.
    pub(super) inputs: BTreeMap<Option<i64>, Vec<Input>>,
    /// The periods that it completes.
    pub(super) complete: BTreeSet<i64>,
    /// The periods before this one may have exported files already.
    pub(super) former_boundary: Option<i64>,
    pub(super) position: ExportPosition,
}

/// Takes the runs that are not rewound, oldest first.
#[derive(Debug)]
pub(super) struct Schedule<'a> {
    pattern: &'a TimePattern,
    /// The last step, and the position after it.
    last: Option<(RunNumber, ExportPosition)>,
    /// The time before which the dataset may lack events.
    whole_from_ms: Option<i64>,
    /// True if the job's start has given that time, so that the hours from there to the first claim are complete too.
    has_known_start: bool,
    claimed_until_ms: Option<i64>,
    /// True between a lost run and the next load.
    follows_loss: bool,
    waiting: Vec<Input>,
}

/// Returns the start of the span on the zone's clock in which an instant lies.
pub(super) fn start_of(ms: i64, zone: &TimeZone, span_ms: i64) -> Option<i64> {
    let offset = zone.to_offset(Timestamp::from_millisecond(ms).ok()?);
    let clock_ms = ms + i64::from(offset.seconds()) * 1_000;
    Some(clock_ms - clock_ms.rem_euclid(span_ms))
}

/// Returns the start of the first period that is not complete after a run.
pub(super) fn boundary_of(run: &Manifest, pattern: &TimePattern) -> Option<i64> {
    start_of(
        run.complete_before_ms?,
        &run.grouping.time_zone()?,
        pattern.span_ms(),
    )
}

impl<'a> Schedule<'a> {
    /// Returns the schedule of an export without steps, which takes the dataset's runs from the first.
    pub(super) const fn first(pattern: &'a TimePattern, whole_from_ms: Option<i64>) -> Self {
        Self {
            pattern,
            last: None,
            whole_from_ms,
            has_known_start: whole_from_ms.is_some(),
            claimed_until_ms: None,
            follows_loss: false,
            waiting: Vec::new(),
        }
    }

    /// Returns the schedule after a step, which takes the runs from its position's `open_from`.
    pub(super) fn after(
        pattern: &'a TimePattern,
        step: RunNumber,
        position: ExportPosition,
    ) -> Self {
        Self {
            last: Some((step, position)),
            has_known_start: false,
            claimed_until_ms: Some(position.claimed_until_ms),
            ..Self::first(pattern, position.whole_from_ms)
        }
    }

    /// Returns the run's step, if it has one.
    pub(super) fn add(&mut self, run: Manifest, is_pruned: bool) -> Result<Option<Step>, Error> {
        let zone = run.grouping.time_zone().ok_or_else(|| {
            refused(
                format!(
                    "this build does not know the time zone {}",
                    run.grouping.zone
                ),
                "use the release that has loaded the dataset",
            )
        })?;
        let run = self.add_files(run, &zone, is_pruned)?;
        self.note_removed_rows(&run);
        if self.last.is_some_and(|(step, _)| run.number <= step) {
            return Ok(None);
        }
        self.note_claims(&run);

        let exported = self.last.map(|(_, position)| position.boundary);
        let boundary =
            boundary_of(&run, self.pattern).filter(|boundary| Some(*boundary) > exported);
        if is_pruned {
            // Its files matter only for the periods that a later step may still complete, and years of them would fill the memory.
            self.waiting.retain(|input| input.period >= boundary);
            self.has_known_start = false;
            return Ok(None);
        }
        Ok(boundary.map(|boundary| self.step(&run, &zone, boundary)))
    }

    /// The manifests do not say which hours a lost run or a converted one lacks, but their events are older than the load.
    fn note_removed_rows(&mut self, run: &Manifest) {
        let lacks_rows = run
            .converted
            .as_ref()
            .is_some_and(|origin| origin.removed_rows > 0);
        if run.kind().is_lost() {
            self.follows_loss = true;
        } else if run.kind().is_load() && (std::mem::take(&mut self.follows_loss) || lacks_rows) {
            self.whole_from_ms = self.whole_from_ms.max(Some(run.planned_at_ms));
        }
    }

    /// The hours before the first claim, or in a gap between two, are not known to be whole.
    fn note_claims(&mut self, run: &Manifest) {
        let Some(first) = run.complete_hours.first() else {
            return;
        };

        let continues = self
            .claimed_until_ms
            .map_or(self.has_known_start, |until| until == first.hour_start_ms);
        if !continues {
            self.whole_from_ms = self.whole_from_ms.max(Some(first.hour_start_ms));
        }
        self.claimed_until_ms = run.complete_before_ms;
    }

    /// Adds the files that the last step has not exported. Returns the rest of the manifest.
    fn add_files(
        &mut self,
        mut run: Manifest,
        zone: &TimeZone,
        is_pruned: bool,
    ) -> Result<Arc<Manifest>, Error> {
        // The run's own manifest must decide what is late, because an earlier run may be lost and replaced later.
        let claims_from_ms = run.complete_hours.first().map(|hour| hour.hour_start_ms);
        let open_period = claims_from_ms
            .or(run.complete_before_ms)
            .and_then(|ms| start_of(ms, zone, self.pattern.span_ms()));

        // A day of runs may wait at once, so each keeps only what a step needs.
        let files = std::mem::take(&mut run.files);
        run.partitions = Vec::new();
        run.ranges = Vec::new();
        run.drift = None;
        let run = Arc::new(run);

        for file in files.into_iter().filter(|file| file.kind == FileKind::Data) {
            let [period, last] = [file.min_event_time_ms, file.max_event_time_ms]
                .map(|ms| start_of(ms?, zone, self.pattern.span_ms()));
            if period != last {
                return Err(refused(
                    format!(
                        "{}/{} has rows for several directories of the export",
                        run.number.directory(),
                        file.path
                    ),
                    "export a dataset that is grouped by hour, which `logferry convert --reshape` can make from this one",
                ));
            }

            let input = Input {
                run: Arc::clone(&run),
                file,
                is_pruned,
                period,
                is_late: period.is_none() || period < open_period,
            };
            if !self
                .last
                .is_some_and(|(step, position)| run.number <= step && input.is_due(&position))
            {
                self.waiting.push(input);
            }
        }
        Ok(run)
    }

    fn step(&mut self, run: &Manifest, zone: &TimeZone, boundary: i64) -> Step {
        let former = self.last.map(|(_, position)| position);
        let day = |clock_ms: i64| clock_ms.div_euclid(TimePattern::DAY_MS);
        let within_day = former.filter(|former| day(former.boundary) == day(boundary));
        let mut position = ExportPosition {
            boundary,
            late_through: within_day.map_or(run.number, |former| former.late_through),
            open_from: run.number.next(),
            whole_from_ms: self.whole_from_ms,
            claimed_until_ms: self.claimed_until_ms.unwrap_or_default(),
        };

        let mut inputs = BTreeMap::<_, Vec<_>>::new();
        for input in self.waiting.extract_if(.., |input| input.is_due(&position)) {
            inputs.entry(input.period).or_default().push(input);
        }
        if let Some(oldest) = self.waiting.first() {
            position.open_from = oldest.run.number;
        }

        let complete = self.completed_by(run, zone, boundary);
        self.last = Some((run.number, position));
        Step {
            run: run.run_ref(),
            inputs,
            complete,
            former_boundary: former.map(|former| former.boundary),
            position,
        }
    }

    /// Returns the periods that get `_SUCCESS` with a run's step.
    fn completed_by(&self, run: &Manifest, zone: &TimeZone, boundary: i64) -> BTreeSet<i64> {
        let mut hours = Vec::from_iter(run.complete_hours.iter().map(|hour| hour.hour_start_ms));

        // The first load of a job that starts in the middle of a topic claims only its last hours.
        if let Some((start, first)) = self.whole_from_ms.zip(hours.first().copied())
            && self.has_known_start
            && self.last.is_none()
        {
            let earlier =
                (1..=MAX_UNCLAIMED_HOURS).map(|count| first - count * TimePattern::HOUR_MS);
            hours.extend(earlier.take_while(|ms| *ms >= start));
        }

        // A period that has begun before the dataset is whole has only a part of its events.
        let period_of = |ms| start_of(ms, zone, self.pattern.span_ms());
        let partial = self.whole_from_ms.and_then(|ms| period_of(ms - 1));
        let periods = hours.into_iter().filter_map(period_of);
        periods
            .filter(|period| Some(*period) > partial && *period < boundary)
            .collect()
    }
}
