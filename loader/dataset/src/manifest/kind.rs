//! The kind of a run, which follows from the fields of its manifest.

use super::Manifest;

/// The operation that a run records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum RunKind {
    /// It read ranges from the source.
    Load,
    /// It holds loads of another dataset, which `convert` has copied.
    ConvertedLoad,
    /// It decoded rejected records again.
    Retry,
    /// It holds a retry of another dataset. The files that it supersedes are not in this one.
    ConvertedRetry,
    /// It has no data and moves no position: it acknowledged an alert, or an erasure used up its number.
    Empty,
    /// It took runs back.
    Rewind,
    /// It stands for a lost run, whose offsets are unknown.
    Lost,
    /// It stands for a lost rewind, and takes the same runs back.
    LostRewind,
    /// It has no data and moves no position, but has given the earlier runs other columns.
    Rewrite,
}

impl RunKind {
    /// Returns true if the run is the record of a load that succeeded.
    #[must_use]
    pub const fn is_load(self) -> bool {
        matches!(self, Self::Load | Self::ConvertedLoad)
    }

    /// Returns true if the run is a load, or stands for a lost run that may have been one.
    #[must_use]
    pub const fn may_be_load(self) -> bool {
        matches!(self, Self::Load | Self::ConvertedLoad | Self::Lost)
    }

    /// Returns true if the run supersedes files of rejected records.
    #[must_use]
    pub const fn is_retry(self) -> bool {
        matches!(self, Self::Retry | Self::ConvertedRetry)
    }

    /// Returns true if the run takes others back.
    #[must_use]
    pub const fn is_rewind(self) -> bool {
        matches!(self, Self::Rewind | Self::LostRewind)
    }

    /// Returns true for the placeholder of a lost run.
    #[must_use]
    pub const fn is_lost(self) -> bool {
        matches!(self, Self::Lost | Self::LostRewind)
    }
}

impl Manifest {
    /// Returns what this run did.
    #[must_use]
    pub fn kind(&self) -> RunKind {
        let is_converted = self.converted.is_some();
        match (&self.rewind, self.retry.as_deref()) {
            (Some(_), _) if self.given_up => RunKind::LostRewind,
            (Some(_), _) => RunKind::Rewind,
            (None, _) if self.given_up => RunKind::Lost,
            (None, Some([])) if self.committed_rewrite().is_some() => RunKind::Rewrite,
            (None, Some([])) => RunKind::Empty,
            (None, Some(_)) if is_converted => RunKind::ConvertedRetry,
            (None, Some(_)) => RunKind::Retry,
            (None, None) if is_converted => RunKind::ConvertedLoad,
            (None, None) => RunKind::Load,
        }
    }

    /// Returns the manifest of the next run, of the kind [`RunKind::Empty`].
    #[must_use]
    pub fn empty_successor(&self, uuid: uuid::Uuid) -> Self {
        // It is stored as a retry of no files, which 0.9.0 reads too.
        Self {
            retry: Some(Vec::new()),
            ..self.successor(uuid)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::envelope::decode;

    fn stored(dataset: &str, run: u8) -> Manifest {
        let samples = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/samples");
        let bytes = std::fs::read(format!("{samples}/{dataset}/run={run:06}/_manifest.json"));
        decode(&bytes.unwrap()).unwrap()
    }

    #[test]
    fn the_runs_of_earlier_releases_have_their_kinds() {
        for (dataset, run, kind) in [
            ("dataset-2", 1, RunKind::Load),
            ("dataset-2", 3, RunKind::Rewind),
            ("retry-1", 3, RunKind::Retry),
            ("0.8.0/plain", 1, RunKind::Lost),
            ("0.8.0/converted", 1, RunKind::ConvertedLoad),
        ] {
            let manifest = stored(dataset, run);
            assert_eq!(manifest.kind(), kind, "{dataset}, run {run}");
            assert_eq!(
                manifest.empty_successor(manifest.uuid).kind(),
                RunKind::Empty
            );
        }
    }
}
