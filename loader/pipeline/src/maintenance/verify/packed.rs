//! The runs that are only in their packs. They have no directory, and so no marker of a rewind.

use loader_dataset::Error;
use loader_dataset::commit::latest::{RunListing, read_manifest};
use loader_dataset::commit::{packer, rewind_cleanup};
use loader_dataset::history::RewoundRuns;
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::Manifest;
use tokio::sync::OnceCell;

use super::Verifier;

/// The facts that are read when the first run needs them.
#[derive(Debug, Default)]
pub(super) struct PackedRuns {
    names: OnceCell<RunListing>,
    rewound: OnceCell<RewoundRuns>,
}

impl Verifier<'_> {
    pub(super) async fn is_freed(&self, run: &Manifest) -> Result<bool, Error> {
        if run.packing.is_none() {
            return Ok(false);
        }
        let names = self
            .packed
            .names
            .get_or_try_init(|| RunListing::of_names(self.place))
            .await?;
        Ok(names.numbers.binary_search(&run.number).is_err()
            || packer::is_freed(self.place, run).await?)
    }

    pub(super) async fn is_freed_and_rewound(&self, run: &Manifest) -> Result<bool, Error> {
        let rewound = self
            .packed
            .rewound
            .get_or_try_init(|| RewoundRuns::read(self.place));
        Ok(self.is_freed(run).await? && rewound.await?.contains(run.number))
    }

    /// Returns true if a rewind has marked the run, or has taken it back and need not mark it.
    pub(super) async fn is_rewound(&self, run: RunNumber) -> Result<bool, Error> {
        Ok(rewind_cleanup::is_rewound(self.place, run).await?
            || self
                .is_freed_and_rewound(&read_manifest(self.place, run).await?)
                .await?)
    }
}
