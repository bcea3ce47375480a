//! The files that a snapshot holds.

mod bounds;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use arrow_array::ArrayRef;
use broker_common::sync::Mutex;

use self::bounds::ColumnBounds;
use crate::deletes::EQUALITY_DELETES;
use crate::io::{FileIo, path_of};
use crate::manifest::{self, Entry, ManifestFile};
use crate::metadata::{Snapshot, TableMetadata};
use crate::partition::Datum;
use crate::projection::TableProjection;
use crate::schema::field_id;
use crate::{Error, Result};

/// A file of a snapshot, without most of its metrics.
#[derive(Debug)]
#[non_exhaustive]
pub struct LiveFile {
    /// Its location.
    pub uri: String,
    /// Its partition spec.
    pub spec_id: i32,
    /// Its partition.
    pub partition: Vec<Datum>,
    /// The number of its rows, including those that delete files hide.
    pub rows: u64,
    /// Its length.
    pub bytes: u64,
    /// The least and the greatest value of the [`FileLister`]'s column, if it is known and never null.
    pub bounds: Option<(i64, i64)>,
    /// False for ORC and Avro.
    pub is_parquet: bool,
    /// The sort order that its rows have, if its writer has stated one.
    pub sort_order_id: Option<i32>,
    /// The manifest that lists it.
    pub(crate) manifest: Arc<str>,
    /// The sequence number of its data. It has no rows that later snapshots have added.
    pub sequence_number: i64,
    /// As in [`manifest::DataFile`].
    pub(crate) content: i64,
    /// The only data file that these deletes concern.
    referenced_file: Option<String>,
    /// The bounds of the lister's [further columns](FileLister::keep_bounds_of).
    further_bounds: Box<[ColumnBounds]>,
}

impl LiveFile {
    /// Returns the lower and the upper bound of a column, if its lister has [kept them](FileLister::keep_bounds_of).
    #[must_use]
    pub fn bounds_of(&self, id: i32) -> Option<ArrayRef> {
        let mut all = self.further_bounds.iter();
        all.find(|bounds| field_id(&bounds.column) == Some(id))?
            .decode()
    }

    /// The [bounds](Self::bounds) of a column of microseconds, in milliseconds.
    #[must_use]
    pub fn bounds_ms(&self) -> Option<(i64, i64)> {
        self.bounds
            .map(|(least, greatest)| (least.div_euclid(1_000), greatest.div_euclid(1_000)))
    }
}

/// The id of a partition spec, and the values of a partition.
type PartitionKey = (i32, Vec<Datum>);

/// The files of a snapshot. Each takes about 300 bytes.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct LiveFiles {
    /// The data files, by URI.
    pub data: BTreeMap<String, Arc<LiveFile>>,
    /// The way to find the table's columns in them.
    pub projection: Arc<TableProjection>,
    /// The delete files, by spec and partition. Those without a partition apply everywhere, and have no key.
    deletes: HashMap<Option<PartitionKey>, Vec<Arc<LiveFile>>>,
    /// The other delete files, by the URI of their only data file.
    own_deletes: HashMap<String, Vec<Arc<LiveFile>>>,
}

impl LiveFiles {
    /// Returns the delete files that concern only this data file.
    #[must_use]
    pub fn own_deletes(&self, file: &LiveFile) -> &[Arc<LiveFile>] {
        self.own_deletes.get(&file.uri).map_or(&[], Vec::as_slice)
    }

    /// Returns the data files and the delete files.
    pub fn all(&self) -> impl Iterator<Item = &Arc<LiveFile>> {
        self.data.values().chain(
            self.deletes
                .values()
                .chain(self.own_deletes.values())
                .flatten(),
        )
    }

    /// Returns the delete files that may hide rows of a data file.
    pub fn deletes_for(&self, file: &LiveFile) -> impl Iterator<Item = &Arc<LiveFile>> {
        let keys = [None, Some((file.spec_id, file.partition.clone()))];
        let near = keys
            .into_iter()
            .filter_map(|key| self.deletes.get(&key))
            .flatten();
        near.chain(self.own_deletes(file)).filter(|deletes| {
            file.sequence_number + i64::from(deletes.content == EQUALITY_DELETES)
                <= deletes.sequence_number
        })
    }

    /// Returns the files of positions that may hide rows of a data file.
    ///
    /// # Errors
    /// [`Error::Unsupported`] if the file or its deletes cannot be read.
    pub fn position_deletes_for(&self, file: &LiveFile) -> Result<Vec<Arc<LiveFile>>> {
        let deletes: Vec<_> = self.deletes_for(file).cloned().collect();
        let problem = if !file.is_parquet || deletes.iter().any(|deletes| !deletes.is_parquet) {
            "it or its deletes are not Parquet"
        } else if deletes
            .iter()
            .any(|deletes| deletes.content == EQUALITY_DELETES)
        {
            "equality deletes apply to it"
        } else {
            return Ok(deletes);
        };
        Err(Error::unsupported(
            format!("cannot read {}: {problem}", file.uri),
            "rewrite it as Parquet, for example with Spark's `rewrite_data_files` and the option 'rewrite-all'",
        ))
    }
}

/// Lists snapshots. It reads each manifest once.
#[derive(Debug)]
pub struct FileLister {
    io: FileIo,
    /// The id of a column of 64 bits whose bounds are kept.
    column: i32,
    /// The ids of the other columns whose bounds are kept.
    further_columns: Vec<i32>,
    known: Mutex<HashMap<String, Arc<[Arc<LiveFile>]>>>,
    lists: Mutex<KnownLists>,
}

/// The manifest lists that have been read. With them, a commit that has lost against a frequent load is repeated in time.
#[derive(Debug, Default)]
struct KnownLists {
    /// Consecutive lists share most of their manifests.
    manifests: HashMap<String, Arc<ManifestFile>>,
    lists: HashMap<String, Arc<[Arc<ManifestFile>]>>,
}

impl KnownLists {
    /// Bounds the memory for a table that was not maintained for long.
    const MAX_LISTS: usize = 4_000;

    fn insert(&mut self, uri: &str, list: Vec<ManifestFile>) -> Arc<[Arc<ManifestFile>]> {
        let share = |manifest: ManifestFile| {
            Arc::clone(
                self.manifests
                    .entry(manifest.uri.clone())
                    .or_insert_with(|| Arc::new(manifest)),
            )
        };
        let list = list.into_iter().map(share).collect();
        if self.lists.len() < Self::MAX_LISTS {
            self.lists.insert(uri.to_owned(), Arc::clone(&list));
        }
        list
    }
}

/// Reads the manifest list of a snapshot.
pub async fn manifests(io: &FileIo, snapshot: Option<&Snapshot>) -> Result<Vec<ManifestFile>> {
    match snapshot.map(|snapshot| &snapshot.manifest_list) {
        Some(uri) => manifest::manifest_list(uri, &io.read(uri).await?),
        None => Ok(Vec::new()),
    }
}

/// Passes the files of a manifest that belong to the table to `visit`.
pub(crate) async fn visit_entries(
    io: &FileIo,
    table: &TableMetadata,
    listed: &ManifestFile,
    visit: &mut (dyn FnMut(Entry) + Send),
) -> Result<()> {
    if listed.live_files() == 0 {
        return Ok(());
    }
    manifest::entries(
        listed,
        table.spec(listed.spec_id)?,
        &io.read(&listed.uri).await?,
        visit,
    )
}

impl FileLister {
    /// Returns a lister that keeps the bounds of one column of 64 bits.
    #[must_use]
    pub fn new(io: FileIo, column: i32) -> Self {
        Self {
            io,
            column,
            further_columns: Vec::new(),
            known: Mutex::default(),
            lists: Mutex::default(),
        }
    }

    /// Keeps the bounds of these top-level columns too. Each costs about 100 bytes per file.
    pub fn keep_bounds_of(&mut self, ids: Vec<i32>) {
        self.further_columns = ids;
        self.known = Mutex::default();
    }

    /// Lists the files that readers see.
    pub async fn list(&self, table: &TableMetadata) -> Result<LiveFiles> {
        let mut live = LiveFiles {
            projection: TableProjection::of(table)?.into(),
            ..LiveFiles::default()
        };
        for listed in manifests(&self.io, table.main()).await? {
            let files = self.files(table, &listed).await?;
            for file in files.iter().cloned() {
                if let Some(uri) = file.referenced_file.clone() {
                    live.own_deletes.entry(uri).or_default().push(file);
                } else if listed.has_deletes {
                    let is_global = file.partition.iter().all(|value| *value == Datum::Null);
                    let key = (!is_global).then(|| (file.spec_id, file.partition.clone()));
                    live.deletes.entry(key).or_default().push(file);
                } else if let Some(twice) = live.data.insert(file.uri.clone(), file) {
                    return Err(Error::damaged(&twice.uri, "is in the table twice"));
                }
            }
        }
        Ok(live)
    }

    /// Returns the URIs of the manifest lists, manifests, data files and delete files that these snapshots reach, by
    /// their [paths](path_of).
    pub async fn reachable(
        &self,
        table: &TableMetadata,
        snapshots: &[&Snapshot],
    ) -> Result<HashMap<String, String>> {
        let mut reached = HashMap::new();
        let mut add = |uri: &str| reached.insert(path_of(uri), uri.to_owned()).is_none();
        // Lists share their manifests, and an address is cheaper to compare than a path.
        let mut seen = HashSet::new();
        for snapshot in snapshots {
            add(&snapshot.manifest_list);
            for listed in &*self.manifests_of(snapshot).await? {
                if seen.insert(Arc::as_ptr(listed).addr()) && add(&listed.uri) {
                    for file in &*self.files(table, listed).await? {
                        add(&file.uri);
                    }
                }
            }
        }
        Ok(reached)
    }

    async fn manifests_of(&self, snapshot: &Snapshot) -> Result<Arc<[Arc<ManifestFile>]>> {
        if let Some(list) = self.lists.lock().lists.get(&snapshot.manifest_list) {
            return Ok(Arc::clone(list));
        }
        let list = manifests(&self.io, Some(snapshot)).await?;
        Ok(self.lists.lock().insert(&snapshot.manifest_list, list))
    }

    async fn files(
        &self,
        table: &TableMetadata,
        listed: &ManifestFile,
    ) -> Result<Arc<[Arc<LiveFile>]>> {
        if let Some(files) = self.known.lock().get(&listed.uri) {
            return Ok(Arc::clone(files));
        }
        let files = self.read(table, listed).await?;
        self.known
            .lock()
            .insert(listed.uri.clone(), Arc::clone(&files));
        Ok(files)
    }

    async fn read(
        &self,
        table: &TableMetadata,
        listed: &ManifestFile,
    ) -> Result<Arc<[Arc<LiveFile>]>> {
        let manifest = Arc::from(listed.uri.as_str());
        let mut further = Vec::new();
        if !self.further_columns.is_empty() {
            further = table.schema()?.to_arrow().fields().to_vec();
            further.retain(|column| {
                field_id(column).is_some_and(|id| self.further_columns.contains(&id))
            });
        }

        let mut files = Vec::new();
        let mut add = |Entry {
                           file,
                           sequence_number,
                           ..
                       }: Entry| {
            let bounds_of = |column: i32| {
                let (_, lower) = file
                    .metrics
                    .lower_bounds
                    .iter()
                    .find(|(id, _)| *id == column)?;
                let (_, upper) = file
                    .metrics
                    .upper_bounds
                    .iter()
                    .find(|(id, _)| *id == column)?;
                Some([lower, upper])
            };
            let long = |bytes: &[u8]| bytes.try_into().ok().map(i64::from_le_bytes);
            let bounds =
                bounds_of(self.column).and_then(|[lower, upper]| long(lower).zip(long(upper)));
            let further_bounds = further.iter().filter_map(|column| {
                let bytes = bounds_of(field_id(column)?)?.map(Vec::clone);
                Some(ColumnBounds {
                    column: Arc::clone(column),
                    bytes,
                })
            });
            files.push(Arc::new(LiveFile {
                further_bounds: further_bounds.collect(),
                bounds: bounds
                    .filter(|_| file.metrics.null_value_counts.contains(&(self.column, 0))),
                referenced_file: file.referenced_file(),
                sort_order_id: file.metrics.sort_order_id,
                is_parquet: file.format.eq_ignore_ascii_case("parquet"),
                uri: file.uri,
                spec_id: listed.spec_id,
                partition: file.partition,
                rows: file.rows,
                bytes: file.bytes,
                manifest: Arc::clone(&manifest),
                sequence_number,
                content: file.content,
            }));
        };
        visit_entries(&self.io, table, listed, &mut add).await?;
        Ok(files.into())
    }
}
