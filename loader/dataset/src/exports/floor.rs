//! Keeps a prune from deleting rows that the export lacks, or that it might lose again.
//!
//! The *floor* is the newest step that has exported rows of a pruned run. It is the name of an empty file, so that a prune
//! also works on a full disk, and so that no two prunes can lower it.

use loader_store::ops;

use super::Export;
use crate::commit::flags;
use crate::commit::rewind_cleanup::is_rewound;
use crate::layout::RunNumber;
use crate::{DatasetLocation, Error, failpoint};

impl Export<'_> {
    /// Lists the floors that prunes have recorded for this export, and not for one that the dataset has forgotten.
    async fn floors(&self) -> Result<Vec<RunNumber>, Error> {
        let entries =
            ops::list_if_any(&*self.location.store, &self.location.layout.export_floors()).await?;
        let prefix = self.floor_prefix();
        let numbers = entries
            .iter()
            .filter_map(|entry| entry.name().strip_prefix(&prefix)?.parse().ok());
        Ok(numbers.map(RunNumber).collect())
    }

    fn floor_prefix(&self) -> String {
        format!("{}_", self.head.id)
    }

    async fn floor(&self) -> Result<RunNumber, Error> {
        Ok(self.floors().await?.into_iter().max().unwrap_or_default())
    }

    /// Forbids undoing the steps up to this one.
    pub async fn raise_floor(&self, step: RunNumber) -> Result<(), Error> {
        let store = &*self.location.store;
        let directory = self.location.layout.export_floors();
        let path = |floor: RunNumber| directory.join(&format!("{}{floor}", self.floor_prefix()));
        ops::make_all_directories(store, &directory).await?;
        flags::put(store, &path(step)).await?;

        for lower in self
            .floors()
            .await?
            .into_iter()
            .filter(|floor| *floor < step)
        {
            ops::delete(store, &path(lower)).await?;
        }
        Ok(())
    }

    pub(super) async fn require_above_floor(&self, step: RunNumber) -> Result<(), Error> {
        let floor = self.floor().await?;
        if step > floor {
            return Ok(());
        }
        Err(Error::Export {
            problem: format!(
                "{} has the only copy of pruned rows, in the files of its steps up to {}",
                self.uri(),
                floor.directory()
            ),
            remedy: format!(
                "go back no further than run {}; to change the columns of older rows, use `logferry fix`",
                floor.0
            ),
        })
    }
}

/// Decides which runs one prune may delete from. Without an export, it allows all of them.
#[derive(Debug, Default)]
pub struct PruneGuard<'a> {
    export: Option<Export<'a>>,
    /// The finished steps from the floor on, oldest first, each with the oldest run whose rows it has not all exported.
    steps: Vec<(RunNumber, RunNumber)>,
    /// The step up to which this prune has seen that none can be undone.
    secured: RunNumber,
}

impl<'a> PruneGuard<'a> {
    /// Reads the state of the dataset's export.
    pub async fn of(location: &'a DatasetLocation) -> Result<Self, Error> {
        let Some(export) = Export::open(location).await? else {
            return Ok(Self::default());
        };

        let floor = export.floor().await?;
        let mut steps = Vec::new();
        let mut record = export.last_done().await?;
        while let Some(step) = record {
            steps.push((step.run.number, step.position.open_from));
            record = export
                .step_back(&mut step.previous.filter(|earlier| *earlier >= floor))
                .await?;
        }

        steps.reverse();
        Ok(Self {
            export: Some(export),
            steps,
            secured: RunNumber(0),
        })
    }

    /// Returns the oldest run that must keep its data; `None` if there is no export.
    #[must_use]
    pub fn first_needed(&self) -> Option<RunNumber> {
        let open_from = self
            .steps
            .last()
            .map_or(RunNumber(1), |(_, open_from)| *open_from);
        self.export.as_ref().map(|_| open_from)
    }

    /// Returns the URI of the export's root.
    #[must_use]
    pub fn export_uri(&self) -> Option<String> {
        self.export.as_ref().map(Export::uri)
    }

    /// Says that a prune has left data because the export lacks it.
    pub fn warn_of_kept(&self) {
        if let Some((export, run)) = self.export.as_ref().zip(self.first_needed()) {
            tracing::warn!(
                "{} and the later runs are not pruned, because {} does not have all their rows yet",
                run.directory(),
                export.uri()
            );
        }
    }

    /// Makes sure that the export keeps the rows of the runs up to this one for good. Call it before deleting from them.
    pub async fn secure(&mut self, run: RunNumber) -> Result<(), Error> {
        let Some(export) = &self.export else {
            return Ok(());
        };
        let undone = || Error::Fenced {
            what: format!("the export no longer has all rows of {}", run.directory()),
        };
        let mut steps = self.steps.iter();
        let (step, _) = *steps
            .find(|(_, open_from)| *open_from > run)
            .ok_or_else(undone)?;
        if step <= self.secured {
            return Ok(());
        }

        failpoint!("export.guarded");
        export.raise_floor(step).await?;
        failpoint!("export.floor");

        // A command that has read the floor before it rose has already marked its step as unfinished.
        let now = Export::at(export.location, export.root.clone()).await?;
        let is_done =
            now.is_some_and(|now| (now.head.last, now.head.is_done) >= (Some(step), true));
        if !is_done || is_rewound(export.location, step).await? {
            return Err(undone());
        }
        self.secured = step;
        Ok(())
    }
}
