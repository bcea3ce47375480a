//! The state of an export, for `logferry status`.

use jiff::Timestamp;
use jiff::tz::Offset;
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::Manifest;
use serde::Serialize;

use super::destination::Destination;
use super::schedule::boundary_of;
use crate::dataset::OpenDataset;
use crate::error::{Error, Exit};

/// The state of a dataset's export.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct ExportStatus {
    /// The directory above those of the hours.
    pub root: String,
    /// The run of its last finished step.
    pub run: Option<RunNumber>,
    /// The first directory that is not exported yet, relative to the root.
    pub next_directory: Option<String>,
    /// The time since which it has lacked a complete hour or day, in milliseconds since the epoch.
    pub pending_since_ms: Option<i64>,
    /// True if `logferry fix` is rewriting its files, or was interrupted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unfinished_rewrite: bool,
    /// The reason for which it cannot go on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl ExportStatus {
    /// Returns `None` for a dataset without an export.
    pub(crate) async fn of(
        dataset: &OpenDataset,
        newest: &Manifest,
    ) -> Result<Option<Self>, Error> {
        if newest.table.is_some() {
            return Ok(None);
        }

        let mut status = Self::default();
        match status.read(dataset, newest).await {
            Ok(exists) => Ok(exists.then_some(status)),
            Err(error) if error.exit() == Exit::Unavailable => Err(error),
            Err(error) => Ok(Some(Self {
                error: Some(error.as_finding()),
                ..status
            })),
        }
    }

    async fn read(&mut self, dataset: &OpenDataset, newest: &Manifest) -> Result<bool, Error> {
        let Some(destination) = Destination::of(dataset).await? else {
            return Ok(false);
        };
        let store = &dataset.place.store;
        self.root = store.uri(&destination.root);
        destination.require_fit(newest)?;

        let mut boundary = None;
        if let Some(export) = destination.existing(dataset).await? {
            self.unfinished_rewrite = store.stat(&export.rewritten()).await?.is_some();
            if let Some(last) = export.last_done().await? {
                self.run = Some(last.run.number);
                boundary = Some(last.position.boundary);
            }
        }
        let pattern = &destination.pattern;
        self.next_directory = boundary.map(|start| pattern.directory(Some(start)));

        // An export that catches up with an old dataset is late only since its own start.
        if boundary_of(newest, pattern) > boundary {
            let grace = dataset
                .session
                .job()
                .completeness
                .as_ref()
                .map_or(0, |rule| rule.grace.as_ms());
            let due_ms = boundary
                .and_then(|start| Some(instant(start + pattern.span_ms(), newest)? + grace));
            let begun_ms = destination.stored.as_ref().map(|stored| stored.since_ms);
            self.pending_since_ms = due_ms.max(begun_ms).or(Some(newest.planned_at_ms));
        }
        Ok(true)
    }
}

/// Returns the instant at which the clock of a run's zone has this reading.
fn instant(clock_ms: i64, run: &Manifest) -> Option<i64> {
    let reading = Offset::UTC.to_datetime(Timestamp::from_millisecond(clock_ms).ok()?);
    Some(
        run.grouping
            .time_zone()?
            .to_timestamp(reading)
            .ok()?
            .as_millisecond(),
    )
}
