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
    /// The start of the first period that was not complete before its run.
    boundary: Option<i64>,
}

impl Input {
    fn is_late(&self) -> bool {
        self.period.is_none() || self.period < self.boundary
    }

    /// Returns true if the steps up to the one with this position export it. Its run must not be later than that step's.
    fn is_due(&self, position: &ExportPosition) -> bool {
        match self.is_late() {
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
    /// The start of the first period that the runs so far have not completed.
    boundary: Option<i64>,
    claimed_from_ms: Option<i64>,
    claimed_until_ms: Option<i64>,
    waiting: Vec<Input>,
}

/// Returns the start of the span on the zone's clock in which an instant lies.
fn start_of(ms: i64, zone: &TimeZone, span_ms: i64) -> Option<i64> {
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
    /// The first run to add is the position's `open_from`, or else the dataset's first.
    pub(super) fn after(
        pattern: &'a TimePattern,
        last: Option<(RunNumber, ExportPosition)>,
    ) -> Self {
        let position = last.map(|(_, position)| position);
        Self {
            pattern,
            last,
            boundary: position.and_then(|position| position.open_boundary),
            claimed_from_ms: position.and_then(|position| position.claimed_from_ms),
            claimed_until_ms: position.map(|position| position.claimed_until_ms),
            waiting: Vec::new(),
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
        let own_boundary = boundary_of(&run, self.pattern);
        let run = self.add_files(run, &zone, is_pruned)?;
        self.boundary = self.boundary.max(own_boundary);
        if self.last.is_some_and(|(step, _)| run.number <= step) {
            return Ok(None);
        }

        // A lost run leaves a gap in the claims, and a day with a gap is not complete.
        if let Some(first) = run.complete_hours.first() {
            if self.claimed_from_ms.is_none() || self.claimed_until_ms != Some(first.hour_start_ms)
            {
                self.claimed_from_ms = Some(first.hour_start_ms);
            }
            self.claimed_until_ms = run.complete_before_ms;
        }

        let exported = self.last.map(|(_, position)| position.boundary);
        let boundary = self
            .boundary
            .filter(|_| self.boundary > exported && !is_pruned);
        Ok(boundary.map(|boundary| self.step(&run, &zone, boundary)))
    }

    /// Adds the files that the last step has not exported. Returns the rest of the manifest.
    fn add_files(
        &mut self,
        mut run: Manifest,
        zone: &TimeZone,
        is_pruned: bool,
    ) -> Result<Arc<Manifest>, Error> {
        // A day of runs may wait at once.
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
                boundary: self.boundary,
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
            open_boundary: Some(boundary),
            claimed_from_ms: self.claimed_from_ms,
            claimed_until_ms: self.claimed_until_ms.unwrap_or_default(),
        };

        let mut inputs = BTreeMap::<_, Vec<_>>::new();
        for input in self.waiting.extract_if(.., |input| input.is_due(&position)) {
            inputs.entry(input.period).or_default().push(input);
        }
        if let Some(oldest) = self.waiting.first() {
            position.open_from = oldest.run.number;
            position.open_boundary = oldest.boundary;
        }

        // The period in which the claims begin is whole only if the moment before them belongs to another.
        let period_of = |ms| start_of(ms, zone, self.pattern.span_ms());
        let cut = self.claimed_from_ms.and_then(|ms| period_of(ms - 1));
        let claimed = run
            .complete_hours
            .iter()
            .filter_map(|hour| period_of(hour.hour_start_ms));
        let complete = claimed
            .filter(|period| Some(*period) > cut && *period < boundary)
            .collect();

        self.last = Some((run.number, position));
        Step {
            run: run.run_ref(),
            inputs,
            complete,
            former_boundary: former.map(|former| former.boundary),
            position,
        }
    }
}
