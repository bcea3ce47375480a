//! Takes the steps of an export back, or ends it.

use loader_dataset::DatasetLocation;
use loader_dataset::commit::latest::read_manifest;
use loader_dataset::commit::rewind_cleanup::is_rewound;
use loader_dataset::commit::staging::Staging;
use loader_dataset::exports::{Export, ExportSettings};
use loader_dataset::layout::RunNumber;
use loader_store::ops;

use super::{ExportReport, newest_run, prepared};
use crate::error::{Error, refused};
use crate::run::step_failure::{Step, StepFailure};

/// Undoes the steps after a run, newest first. Without `staging` it only checks and counts.
pub(crate) async fn undo_after(
    place: &DatasetLocation,
    export: &mut Export<'_>,
    run: RunNumber,
    staging: Option<&Staging>,
) -> Result<ExportReport, Error> {
    let mut report = ExportReport::of(export.uri());
    for number in export.steps_after(run).await? {
        report.add(&match staging {
            Some(staging) => export.undo_step(staging, number).await?,
            None => export.step(number).await?,
        });
    }
    report.steps.reverse();

    if let Some(staging) = staging {
        prepared::remove_outdated(place, export, staging).await?;
    }
    Ok(report)
}

pub(super) async fn go_back(
    place: &DatasetLocation,
    run: RunNumber,
    staging: Option<&Staging>,
) -> Result<ExportReport, Error> {
    let Some(mut export) = Export::open(place).await? else {
        return Err(refused(
            format!("{} has no export to take back", place.uri()),
            "check the job; if the dataset has forgotten its export, `logferry export JOB` takes it up again",
        ));
    };
    require_no_lost_input(place, &export, run).await?;
    undo_after(place, &mut export, run, staging).await
}

/// Fails if the steps after a run may have rows of a run that was given up, and whose records no load will read again.
async fn require_no_lost_input(
    place: &DatasetLocation,
    export: &Export<'_>,
    run: RunNumber,
) -> Result<(), Error> {
    let undone = export.steps_after(run).await?;
    let Some((last, first)) = undone.first().zip(undone.last()) else {
        return Ok(());
    };
    let oldest_input = match export.step(*first).await?.previous {
        Some(kept) => export.step(kept).await?.position.open_from,
        None => RunNumber(1),
    };
    let newest = newest_run(place)
        .await?
        .map(|run| run.number)
        .unwrap_or_default();

    for number in (oldest_input.0..=newest.min(*last).0).map(RunNumber) {
        if !is_rewound(place, number).await? && read_manifest(place, number).await?.kind().is_lost()
        {
            return Err(refused(
                format!(
                    "{} was given up, so {} may have the only copy of its rows",
                    number.directory(),
                    export.uri()
                ),
                format!(
                    "go back less far, or load its records again after `logferry rewind JOB --to {}`",
                    number.0 - 1
                ),
            ));
        }
    }
    Ok(())
}

/// It opens nothing below the root, which may be gone, or may belong to the original of this copy.
pub(super) async fn forget(
    place: &DatasetLocation,
    staging: Option<&Staging>,
) -> Result<ExportReport, Error> {
    let Some(settings) = ExportSettings::read(place).await? else {
        return Ok(ExportReport::default());
    };

    if staging.is_some() {
        ops::delete(&*place.store, &place.layout.export()).await?;
        StepFailure::clear(place, Step::Export).await;
    }
    Ok(ExportReport::of(
        place.store.uri(&settings.root_path(place)?),
    ))
}
