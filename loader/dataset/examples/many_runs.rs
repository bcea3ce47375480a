//! Extends a dataset to many runs, to measure the cost of their number: `cargo run -p loader-dataset
//! --example many_runs DATASET UP_TO`.
//!
//! Each new run advances one partition, round-robin, by one offset and counts it as a control record, so it
//! has no files. Like any manifest, its manifest lists all partitions. First load a topic of 1,000 partitions
//! of 20 records with `max_offsets_per_partition = 1`, then generate the runs, then load again so that the
//! newest run is a real one.
#![expect(clippy::print_stdout, reason = "a program for a terminal")]

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};

use loader_dataset::envelope;
use loader_dataset::layout::{MANIFEST, RunNumber, SUCCESS};
use loader_dataset::manifest::{LoadedRange, Manifest};
use uuid::Uuid;

type Result<T, E = Box<dyn Error>> = std::result::Result<T, E>;

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [dataset, up_to] = &arguments[..] else {
        return Err("usage: many_runs DATASET UP_TO".into());
    };
    let dataset = Path::new(dataset);
    let mut manifest = newest(dataset)?;
    let mut bytes = 0;
    while manifest.number < RunNumber(up_to.parse()?) {
        manifest = next(&manifest)?;
        let run = dataset.join(manifest.number.directory());
        let text = envelope::encode(&manifest)?;
        bytes += text.len();
        fs::create_dir(&run)?;
        fs::write(run.join(MANIFEST), text)?;
        fs::write(run.join(SUCCESS), "")?;
    }
    println!(
        "{} is the newest, {bytes} bytes were written",
        manifest.number.directory()
    );
    Ok(())
}

fn newest(dataset: &Path) -> Result<Manifest> {
    let runs = fs::read_dir(dataset)?.collect::<Result<Vec<_>, _>>()?;
    let number = |path: PathBuf| RunNumber::from_directory(path.file_name()?.to_str()?);
    let newest = runs
        .into_iter()
        .filter_map(|entry| number(entry.path()))
        .max();
    let newest = newest.ok_or("the dataset has no run yet")?;
    let bytes = fs::read(dataset.join(newest.directory()).join(MANIFEST))?;
    Ok(envelope::decode(&bytes)?)
}

/// Returns the run after `before`, which advances one partition by one offset.
fn next(before: &Manifest) -> Result<Manifest> {
    let mut next = before.clone();
    next.previous = Some(before.run_ref());
    (next.number, next.uuid) = (before.number.next(), Uuid::new_v4());
    next.files.clear();
    next.complete_hours.clear();
    for state in &mut next.partitions {
        state.start = state.end;
    }
    let at = usize::try_from(next.number.0)? % next.partitions.len();
    let moved = next.partitions.get_mut(at).ok_or("no partitions")?;
    moved.end += 1;
    let mut range = LoadedRange::new(
        moved.key.topic.clone(),
        moved.key.partition,
        moved.start..moved.end,
    );
    (range.counts.control, range.leader_epoch) = (1, moved.leader_epoch);
    next.ranges = vec![range];
    Ok(next)
}
