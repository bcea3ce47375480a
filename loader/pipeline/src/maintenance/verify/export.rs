//! Checks a dataset's exported files against the records of their steps.

use loader_dataset::exports::{Export, ExportedFile, StepRecord, StoredVersion};
use serde::Serialize;

use super::Verifier;
use crate::error::{Error, Exit};

/// The end of the problem of a file whose replacement is recorded, but not in place.
pub(super) const NOT_REPLACED: &str =
    "run the interrupted `logferry erase` or `logferry fix` again";

/// The checked part of an export.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct VerifiedExport {
    /// The directory above those of the hours.
    pub root: String,
    /// Its finished steps.
    pub steps: usize,
    /// Their intact files.
    pub files: usize,
    /// The rows in those.
    pub rows: u64,
    /// The files that somebody has deleted, as users may.
    pub missing_files: usize,
}

impl Verifier<'_> {
    pub(super) async fn check_export(&mut self) -> Result<(), Error> {
        match self.check_steps().await {
            Err(error) if error.exit() == Exit::Usage => {
                self.add(&self.place.layout.export(), error.as_finding());
                Ok(())
            }
            Err(error) => self.add_error(error),
            Ok(()) => Ok(()),
        }
    }

    async fn check_steps(&mut self) -> Result<(), Error> {
        let Some(export) = Export::open(self.place).await? else {
            return Ok(());
        };
        let mut found = VerifiedExport {
            root: export.uri(),
            ..VerifiedExport::default()
        };

        let mut record = export.last_done().await?;
        while let Some(step) = record {
            found.steps += 1;
            for (position, file) in step.files.iter().enumerate() {
                self.check_exported(&export, (&step, position), file, &mut found)
                    .await?;
            }
            record = export
                .step_back(&mut step.previous.filter(|_| !self.options.newest_only))
                .await?;
        }

        self.report.export = Some(found);
        Ok(())
    }

    async fn check_exported(
        &mut self,
        export: &Export<'_>,
        (step, position): (&StepRecord, usize),
        file: &ExportedFile,
        found: &mut VerifiedExport,
    ) -> Result<(), Error> {
        let stored = match self.options.without_data {
            true => export.look_at(file).await?,
            false => export.identify(file).await?,
        };

        let problem = match stored {
            StoredVersion::Intact(version) if *version == file.version => {
                found.files += 1;
                found.rows += version.rows;
                return Ok(());
            }
            StoredVersion::Missing => {
                found.missing_files += 1;
                return Ok(());
            }
            StoredVersion::Intact(_) => format!("still has its former rows; {NOT_REPLACED}"),
            StoredVersion::Altered => {
                "does not have the length and the checksum of its step's record".to_owned()
            }
        };

        // An erasure may have replaced the file since its record was read.
        if export.step(step.run.number).await?.files.get(position) == Some(file) {
            self.add(&export.locate(&file.path)?, problem);
        }
        Ok(())
    }
}
