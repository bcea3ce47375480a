//! Deletes the files of rejected records in a bucket that a losing attempt has left or an erasure has replaced.
//!
//! A file's fate is decided once its run and the removal record in its name exist. Its age proves nothing.

use std::collections::{BTreeMap, BTreeSet};

use loader_dataset::DatasetLocation;
use loader_dataset::commit::latest::{read_manifest, run_numbers};
use loader_dataset::commit::rewind_cleanup::is_rewound;
use loader_dataset::layout::RunNumber;
use loader_dataset::removals::Removals;
use loader_store::{StorePath, ops};

use crate::error::Error;

/// Lists the files below a directory with one subdirectory for each run.
pub(super) async fn files_by_run(
    place: &DatasetLocation,
    directory: &StorePath,
) -> Result<BTreeMap<RunNumber, Vec<StorePath>>, Error> {
    let mut runs = BTreeMap::<_, Vec<_>>::new();
    for file in ops::list_below(&*place.store, directory).await? {
        if let Some(run) = file
            .path
            .relative_to(directory)
            .and_then(|inner| RunNumber::from_directory(inner.split_once('/')?.0))
        {
            runs.entry(run).or_default().push(file.path);
        }
    }
    Ok(runs)
}

/// Returns the number of current files of each run. It does not open a run that has as many files as `before`.
pub(super) async fn delete(
    place: &DatasetLocation,
    before: &BTreeMap<u64, u64>,
) -> Result<BTreeMap<u64, u64>, Error> {
    let listed = files_by_run(place, &place.layout.rejected()).await?;
    let (runs, removals, mut counts) = (
        run_numbers(place).await?,
        Removals::read(place).await?,
        BTreeMap::new(),
    );
    let is_decided = |file: &StorePath| {
        file.name()
            .split_once('-')
            .and_then(|(record, _)| record.parse::<u64>().ok())
            .is_some_and(|record| record <= removals.last)
    };
    for (number, mut files) in listed {
        if runs.binary_search(&number).is_err() {
            continue;
        }
        if before.get(&number.0) != Some(&(files.len() as u64)) {
            let (run, is_rewound) = (
                read_manifest(place, number).await?,
                is_rewound(place, number).await?,
            );
            let kept = run
                .files
                .iter()
                .filter(|file| !is_rewound && !removals.is_file_pruned(&run, file));
            let current = BTreeSet::from_iter(
                kept.filter_map(|file| place.file(&run, removals.located(number, file)).ok()),
            );
            let strays = Vec::from_iter(
                files
                    .extract_if(.., |file| !current.contains(file))
                    .filter(is_decided),
            );
            ops::delete_files(&*place.store, &strays).await?;
        }
        counts.insert(number.0, files.len() as u64);
    }
    Ok(counts)
}
