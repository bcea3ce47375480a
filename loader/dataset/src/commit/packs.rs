//! Finds and reads the packs that hold the manifests of a table's old runs. docs/internals/pack-protocol.md has the rules.

pub(super) mod format;

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use broker_common::sync::Mutex;
use bytes::Bytes;
use loader_store::{Entry, StorePath, ops};
use serde::Deserialize;

use self::format::Pack;
use crate::layout::RunNumber;
use crate::manifest::{Manifest, Packing};
use crate::{DatasetLocation, Error, envelope};

const MAX_CACHED_PACKS: usize = 4;
/// The time after which a cached pack is compared with the store again, because its dataset may have been replaced.
const REVALIDATE_AFTER: Duration = Duration::from_secs(1);
/// The most runs in a pack.
pub const MAX_RUNS: u32 = 10_000;

/// The packs that this process has read last, newest first.
static CACHE: LazyLock<Mutex<VecDeque<StoredPack>>> = LazyLock::new(Mutex::default);

#[derive(Debug, Clone)]
pub(super) struct StoredPack {
    dataset: String,
    file: Entry,
    validated: Instant,
    pack: Arc<Pack>,
}

impl StoredPack {
    /// Returns the run's pack without a request, if it was seen just now.
    pub(super) fn cached(location: &DatasetLocation, run: RunNumber) -> Option<Self> {
        let fits = |known: &&Self| {
            known.published_ms(run).is_some()
                && known.validated.elapsed() < REVALIDATE_AFTER
                && known.dataset == location.uri()
        };
        CACHE.lock().iter().find(fits).cloned()
    }

    /// Returns the run's pack, if that exists.
    pub(super) async fn of_run(
        location: &DatasetLocation,
        packing: Option<Packing>,
        run: RunNumber,
    ) -> Result<Option<Self>, Error> {
        match packing.and_then(|packing| packing.pack_of(run)) {
            Some(runs) => Self::open(location, &runs).await,
            None => Ok(None),
        }
    }

    /// Returns the pack that outranks the file under a run's name. That file must have been read before.
    pub(super) async fn outranking(
        location: &DatasetLocation,
        run: RunNumber,
        named: Option<&[u8]>,
    ) -> Result<Option<Self>, Error> {
        if let Some(known) = named.and_then(PackingField::of) {
            return Self::of_run(location, known.packing, run).await;
        }
        match list(location)
            .await?
            .iter()
            .find(|runs| runs.contains(&run))
        {
            Some(runs) => Self::open(location, runs).await,
            None => Ok(None),
        }
    }

    async fn open(
        location: &DatasetLocation,
        runs: &RangeInclusive<RunNumber>,
    ) -> Result<Option<Self>, Error> {
        if let Some(known) = Self::cached(location, *runs.start()) {
            return Ok(Some(known));
        }
        let store = &*location.store;
        let Some(file) = store.stat(&path(location, runs)).await? else {
            return Ok(None);
        };
        let dataset = location.uri();
        let is_same = |known: &Self| known.dataset == dataset && known.file == file;
        let known = CACHE.lock().iter().find(|known| is_same(known)).cloned();
        let pack = if let Some(known) = known {
            known.pack
        } else {
            let bytes = ops::with_retries(store, || store.read(&file.path)).await?;
            Arc::new(Pack::parse(bytes).map_err(|error| damaged(&file, &error))?)
        };
        let mut cache = CACHE.lock();
        cache.retain(|known| !is_same(known));
        cache.truncate(MAX_CACHED_PACKS - 1);
        cache.push_front(Self {
            dataset,
            file,
            validated: Instant::now(),
            pack,
        });
        Ok(cache.front().cloned())
    }

    pub(super) fn manifest(&self, run: RunNumber) -> Result<Bytes, Error> {
        self.pack
            .manifest(run)
            .map_err(|error| damaged(&self.file, &error))
    }

    fn published_ms(&self, run: RunNumber) -> Option<i64> {
        self.pack.published_ms(run)
    }
}

fn damaged(file: &Entry, error: &std::io::Error) -> Error {
    Error::Inconsistent {
        path: file.path.clone(),
        problem: format!(
            "this pack of manifests is damaged: {error}. Without a backup, move it out of the dataset, then see `logferry prune JOB --missing`"
        ),
    }
}

/// The only field of a manifest that is needed to find its pack.
#[derive(Default, Deserialize)]
struct PackingField {
    packing: Option<Packing>,
}

impl PackingField {
    /// Returns `None` if the manifest is damaged.
    fn of(manifest: &[u8]) -> Option<Self> {
        let body = envelope::checked_body::<Manifest>(manifest).ok()?;
        // The search is much cheaper than parsing.
        match body.contains("\"packing\"") {
            true => serde_json::from_str(body).ok(),
            false => Some(Self::default()),
        }
    }
}

/// `<dataset>/.logferry/packs/000002-001001`
pub(super) fn path(location: &DatasetLocation, runs: &RangeInclusive<RunNumber>) -> StorePath {
    location
        .layout
        .packs()
        .join(&format!("{}-{}", runs.start(), runs.end()))
}

/// Returns the runs of each pack, ascending.
pub async fn list(location: &DatasetLocation) -> Result<Vec<RangeInclusive<RunNumber>>, Error> {
    let runs_of = |file: &Entry| {
        let (first, last) = file.name().split_once('-')?;
        let runs = RunNumber(first.parse().ok()?)..=RunNumber(last.parse().ok()?);
        let has_valid_size = runs.end().0.checked_sub(runs.start().0)? < MAX_RUNS.into();
        (has_valid_size && path(location, &runs) == file.path).then_some(runs)
    };
    let files = ops::list_if_any(&*location.store, &location.layout.packs()).await?;
    let mut packs = Vec::from_iter(files.iter().filter_map(runs_of));
    packs.sort_by_key(|runs| *runs.start());
    Ok(packs)
}

pub(super) fn numbers(runs: &RangeInclusive<RunNumber>) -> impl Iterator<Item = RunNumber> + use<> {
    (runs.start().0..=runs.end().0).map(RunNumber)
}

/// Returns true if a pack has this run.
pub async fn is_packed(
    location: &DatasetLocation,
    packing: Option<Packing>,
    run: RunNumber,
) -> Result<bool, Error> {
    Ok(StoredPack::of_run(location, packing, run).await?.is_some())
}

/// Returns the time at which a run's manifest was written, by the store's clock.
pub async fn published_ms(
    location: &DatasetLocation,
    run: &Manifest,
) -> Result<Option<i64>, Error> {
    let named = location
        .store
        .stat(&location.layout.manifest(run.number))
        .await?;
    Ok(
        match StoredPack::of_run(location, run.packing, run.number).await? {
            Some(pack) => pack.published_ms(run.number),
            None => named.map(|file| file.modified_ms),
        },
    )
}

/// Enters the packs that have appeared since the previous run into the packing of a new run.
pub(super) async fn record_new_packs(
    location: &DatasetLocation,
    packing: &mut Packing,
    run: RunNumber,
) -> Result<(), Error> {
    for runs in packing.due_packs(packing.through, run) {
        if location.store.stat(&path(location, &runs)).await?.is_some() {
            packing.through = *runs.end();
        }
    }
    Ok(())
}
