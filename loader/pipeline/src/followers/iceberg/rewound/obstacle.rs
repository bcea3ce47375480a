//! Finds out if some rewound rows cannot be told from others, and describes them for the user who must delete them.

use arrow_schema::Fields;
use futures::TryStreamExt as _;
use loader_dataset::history::{RunState, Runs};
use loader_dataset::layout::RunNumber;

use super::{RewoundRows, data_files, times_of, union};
use crate::error::{Error, refused};
use crate::followers::iceberg::follower::TableFollower;
use crate::followers::iceberg::rows::TableFile;
use crate::followers::iceberg::run_column;

/// The reason that some rewound rows cannot be found.
#[derive(Debug)]
pub(super) struct Obstacle {
    pub(super) description: String,
    /// True if a row with a rewound offset may belong to a run that stays.
    pub(super) are_offsets_ambiguous: bool,
    /// The target of the rewind that restores the rows of other runs with the same event times, if there are any.
    restoring_target: Option<RunNumber>,
}

impl RewoundRows {
    pub(super) async fn find_obstacle(
        &self,
        follower: &TableFollower,
    ) -> Result<Option<Obstacle>, Error> {
        let ambiguity = self.offsets.ambiguity(&follower.place, &self.runs).await?;
        let cause = match &ambiguity {
            Some(cause) => (self.file_without_runs(follower).await?).map(|uri| {
                format!(
                    "{uri} has rows without their runs, as another writer leaves them, and {cause}"
                )
            }),
            None => self.lost_coordinates(follower).await?,
        };
        let Some(cause) = cause else {
            return Ok(None);
        };
        let restoring_target = self.target_for_deletion(follower).await?;
        let (offsets, times) = (&self.offsets, self.describe_times(restoring_target));
        Ok(Some(Obstacle {
            description: format!("{cause}; the rewound rows have {offsets}{times}"),
            are_offsets_ambiguous: ambiguity.is_some(),
            restoring_target,
        }))
    }

    /// Returns the URI of a candidate that has a row without its run.
    async fn file_without_runs(&self, follower: &TableFollower) -> Result<Option<&str>, Error> {
        let columns = run_column::append_to(&Fields::empty());
        for live in self.candidates(follower).filter(|live| !self.is_lost(live)) {
            let file = TableFile::of(follower, &self.files, live).await?;
            let mut batches = file.rows(&columns).await?;
            while let Some(rows) = batches.try_next().await? {
                if run_column::runs_of(&rows).contains(&None) {
                    return Ok(Some(&live.uri));
                }
            }
        }
        Ok(None)
    }

    /// Describes rows without coordinates, if some rewound rows are not found and may be among them.
    async fn lost_coordinates(&self, follower: &TableFollower) -> Result<Option<String>, Error> {
        if self.offsets.columns().is_none() {
            return Ok(None);
        }
        let (mut unfound, mut suspect) = (self.moved_rows, None);
        for live in self.candidates(follower).filter(|live| !self.is_lost(live)) {
            let file = TableFile::of(follower, &self.files, live).await?;
            let found = self.search(&file).await?;
            let hidden = file.deleted().await?;
            unfound = unfound.saturating_sub(found.rewound.difference_len(&hidden));
            if !found.without_origin.is_subset(&hidden) {
                suspect = Some(&live.uri);
            }
        }
        Ok(suspect.filter(|_| unfound > 0).map(|uri| {
            format!("{uri} has rows without coordinates, and a search by offsets misses {unfound} of the rewound rows")
        }))
    }

    /// Names the event times of all rewound rows, because a deletion of only some rewrites the files of the others.
    fn describe_times(&self, restoring_target: Option<RunNumber>) -> String {
        let time = |ms| jiff::Timestamp::from_millisecond(ms).ok();
        let Some((from, to)) = self
            .all_times
            .and_then(|(from, to)| time(from).zip(time(to)))
        else {
            return String::new();
        };
        let others = restoring_target.map(|RunNumber(target)| {
            format!("; other runs have such times too, so a deletion by time needs a rewind to run {target}, which may name more rows to delete; first check with `logferry rewind JOB --to {target} --dry-run` that the source has the records")
        });
        format!(
            ", and were loaded with event times from {from} to {to}{}",
            others.unwrap_or_default()
        )
    }

    /// If runs that stay share event times with the rewound rows, returns a run up to which no run shares any with a later one.
    async fn target_for_deletion(
        &self,
        follower: &TableFollower,
    ) -> Result<Option<RunNumber>, Error> {
        let Some(mut range) = self.all_times.filter(|(from, _)| *from > i64::MIN) else {
            return Ok(None);
        };
        let mut runs = Runs::remaining(&follower.place).await?;
        let (mut with_newer_runs, mut target) = (range, None);
        while let Some((run, state)) = runs.next_after(RunNumber(0)).await? {
            if self.runs.contains(run.number) || state != RunState::Published {
                continue;
            }
            let times = || data_files(follower, &run).map(|(file, _)| times_of(file));
            with_newer_runs = times().fold(with_newer_runs, union);
            if times().any(|(from, to)| from <= range.1 && range.0 <= to) {
                (range, target) = (with_newer_runs, Some(RunNumber(run.number.0 - 1)));
            }
        }
        Ok(target.map(|target| self.undone_target.unwrap_or(target).min(target)))
    }

    pub(super) fn untraceable(&self, follower: &TableFollower, obstacle: &Obstacle) -> Error {
        let target = (self.undone_target).map(|undone| obstacle.restoring_target.unwrap_or(undone));
        let (cause, remedy) = match target {
            Some(RunNumber(target)) => (
                "a rollback may have brought back",
                format!("if the table was rolled back, delete those rows with another engine; then, or if it was not, run `logferry load JOB --accept-table` once more; if you have deleted rows, load them again after `logferry rewind JOB --to {target}`"),
            ),
            None => (
                "it may have",
                "roll the table back to logferry's last snapshot; or delete those rows, then run `logferry load JOB --accept-table` once".to_owned(),
            ),
        };
        refused(
            format!(
                "the table {} takes no run, because {cause} rows of rewound runs that cannot be told from others: {}",
                follower.name(),
                obstacle.description
            ),
            remedy,
        )
    }
}
