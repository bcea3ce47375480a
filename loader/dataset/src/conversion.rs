//! `.logferry/conversion.json`: the place from which `logferry convert` fills a dataset.
//!
//! It lies outside the runs, because it must hold back loads before the first run is copied.

use loader_store::ops;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::envelope::{self, Document};
use crate::{DatasetLocation, Error};

/// The old dataset of a conversion.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ConversionNote {
    /// Its URI.
    pub from: String,
    /// Its id.
    pub dataset: Uuid,
    /// True if the last conversion has copied all the runs that it found.
    pub is_finished: bool,
}

impl Document for ConversionNote {
    const FORMAT: &'static str = "logferry-conversion";
    const VERSION: u32 = 1;
}

impl ConversionNote {
    /// Returns `None` for a dataset that no conversion has left a note in.
    ///
    /// # Errors
    /// [`Error::Damaged`], or any store error.
    pub async fn read(location: &DatasetLocation) -> Result<Option<Self>, Error> {
        envelope::read(&*location.store, &location.layout.conversion()).await
    }

    /// Replaces the stored note atomically. The dataset need not exist yet.
    ///
    /// # Errors
    /// Any store error.
    pub async fn write(&self, location: &DatasetLocation) -> Result<(), Error> {
        if !location.is_in_bucket() {
            ops::make_all_directories(&*location.store, &location.layout.hidden()).await?;
        }
        envelope::replace(location, &location.layout.conversion(), self).await
    }
}
