//! Locates the files that a manifest lists. They lie in their run, with two exceptions:
//!
//! ```text
//! _table/…     <the pin's data directory>/run=000042/…         in a bucket, or with `data_in_location`
//! _rejected/…  <dataset>/.logferry/rejected/run=000042/…       in a bucket
//! ```
//! Those are written there at once, under unique names, and only the manifest tells them from the files of other attempts.

use loader_store::StorePath;

use crate::layout::{REJECTED, RunNumber, TABLE};
use crate::manifest::{Manifest, PublishedFile, TablePin};
use crate::{DatasetLocation, Error};

/// The directories of one run's files.
#[derive(Debug, Clone)]
pub struct RunFiles {
    run: StorePath,
    /// The directory of its data files, if that lies outside the run.
    pub data: Option<StorePath>,
    /// The same for its rejected records.
    pub rejected: Option<StorePath>,
}

impl RunFiles {
    /// Returns the place of a listed path, if that lies outside the run.
    #[must_use]
    pub fn outside(&self, listed: &str) -> Option<StorePath> {
        let (top, rest) = listed.split_once('/').unwrap_or((listed, ""));
        let directory = match top {
            TABLE => self.data.as_ref()?,
            REJECTED => self.rejected.as_ref()?,
            _ => return None,
        };
        if rest.is_empty() {
            Some(directory.clone())
        } else {
            directory.try_join(rest).ok()
        }
    }

    /// Returns the place of a listed path.
    ///
    /// # Errors
    /// The path leads out of its directory.
    pub fn locate(&self, listed: &str) -> Result<StorePath, Error> {
        let inside = self.run.try_join(listed).map_err(|_| Error::Inconsistent {
            path: self.run.clone(),
            problem: "lists a file outside the run".into(),
        })?;
        Ok(self.outside(listed).unwrap_or(inside))
    }
}

#[doc(hidden)]
impl TablePin {
    #[must_use]
    pub fn data_path(&self) -> Option<StorePath> {
        StorePath::new(self.data.as_ref()?).ok()
    }
}

#[doc(hidden)]
impl DatasetLocation {
    #[must_use]
    pub fn run_files(&self, number: RunNumber, table: Option<&TablePin>) -> RunFiles {
        let data = table.and_then(TablePin::data_path);
        let of_run = |directory: StorePath| directory.join(&number.directory());
        RunFiles {
            run: self.layout.run(number),
            data: data.map(of_run),
            rejected: self.is_in_bucket().then(|| of_run(self.layout.rejected())),
        }
    }

    /// Locates one version of a run's file.
    pub fn file(&self, run: &Manifest, file: &PublishedFile) -> Result<StorePath, Error> {
        self.run_files(run.number, run.table.as_ref())
            .locate(file.stored_path())
    }
}
