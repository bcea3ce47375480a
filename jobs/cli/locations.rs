//! `logferry locations`

use clap::Args;
use loader_pipeline::dataset::{Locations, OpenDataset};
use serde::Serialize;

use super::dataset::DatasetArgs;
use super::out;
use crate::failure::{Outcome, Worst};

/// List every directory that holds a part of a dataset, for a backup.
#[derive(Debug, Args)]
pub(super) struct LocationsCommand {
    #[command(flatten)]
    datasets: DatasetArgs,
    /// Print JSON for each dataset, which also names the current metadata file of each table.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Serialize)]
struct LocationsRow<'a> {
    dataset: &'a str,
    #[serde(flatten)]
    locations: Locations,
}

impl LocationsCommand {
    pub(super) async fn run(self) -> Outcome {
        let job = self.datasets.open()?;
        let mut worst = Worst::default();
        for (target, dataset) in job.datasets(None).await? {
            worst.add(self.print(&target.location, &dataset).await);
        }
        worst.outcome()
    }

    async fn print(&self, location: &str, dataset: &OpenDataset) -> Outcome {
        let row = LocationsRow {
            dataset: location,
            locations: dataset.locations().await?,
        };
        let mut directories = row.locations.directories.iter();
        out::json_or(self.json, &row, || {
            directories.try_for_each(|uri| out::verbatim(uri))
        })?;
        Ok(None)
    }
}
