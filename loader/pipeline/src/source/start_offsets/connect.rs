//! Finds the positions of Kafka Connect's HDFS sink.
//!
//! ```text
//! <logs.dir>/<topic>/<partition>/log
//! <topics.dir>/<topic>/<any directories>/<topic>+<partition>+<first offset>+<last offset>.<extension>
//! <topics.dir>/+tmp/<topic>/<any directories>/<uuid>_tmp.<extension>
//! ```
//!
//! The sink asks its write-ahead log first, then the file names, and last its consumer group. Several connectors may
//! read a topic and nothing says which group is this one's, so a group gives no position, only a reason to refuse.

mod wal;

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

use broker_client::Client;
use broker_client::manage::Listing;
use broker_client::protocol::ids::TopicName;
use futures::{StreamExt as _, TryStreamExt as _};
use loader_store::ops::list_if_any;
use loader_store::{Entry, Store, StorePath, Stores};

use self::wal::LastCommit;
use super::{NEW_TOPIC, StartOffsets};
use crate::error::{Error, chain, refused};
use crate::job::JobConfig;

const MAX_CONCURRENT_LISTINGS: usize = 16;

/// The maximum number of write-ahead logs that are read at once.
const MAX_CONCURRENT_LOGS: usize = 4;

/// The default of `logs.dir`. Like `topics.dir`, it is relative to the connector's `hdfs.url`.
const DEFAULT_LOGS: &str = "logs";

/// The start of the default name of a connector's consumer group.
pub(super) const GROUP_PREFIX: &str = "connect-";

/// The maximum number of positions that a refusal lists.
const MAX_LISTED: usize = 200;

const REMEDY_DIRECTORIES: &str = "name the connector's `topics.dir` after `connect:`, and its `logs.dir` in `source.connect_logs`";
const REMEDY_OFFSETS_FILE: &str = "write each partition's next offset into a file, in lines of the form TOPIC:PARTITION:OFFSET, and \
                       set `source.start = \"offsets:FILE\"`";

/// The sink's files and write-ahead logs for one topic.
struct ConnectSink<'a> {
    topic: &'a TopicName,
    store: Arc<dyn Store>,
    /// Its `topics.dir`.
    root: StorePath,
    /// The positions that its write-ahead logs give, each with the log's URI.
    logged: BTreeMap<i32, (i64, String)>,
    /// The logs that give no position, each as a clause.
    unusable: BTreeMap<i32, String>,
    /// The last commits of the logs that are damaged or list files elsewhere. They count only if the files agree.
    doubtful: BTreeMap<i32, (i64, String)>,
}

/// Returns the offset after the last commit of each partition that has one.
pub(super) async fn offsets(
    client: &Client,
    job: &JobConfig,
    location: &str,
    topic: &TopicName,
    partitions: &[i32],
) -> Result<StartOffsets, Error> {
    let stores = crate::job::clients::stores(job, loader_store::Patience::default());
    let (store, root) = stores.open(location).await?;
    if store.as_bucket().is_none() && store.stat(&root).await?.is_none() {
        return Err(refused(
            format!("{} does not exist", store.uri(&root)),
            format!("{REMEDY_DIRECTORIES}; {NEW_TOPIC}"),
        ));
    }
    let mut sink = ConnectSink {
        topic,
        store,
        root,
        logged: BTreeMap::new(),
        unusable: BTreeMap::new(),
        doubtful: BTreeMap::new(),
    };
    sink.refuse_unfinished().await?;
    match &job.source.connect_logs {
        Some(logs) => sink.read_named_logs(&stores, logs, partitions).await?,
        None => sink.read_default_logs(partitions).await?,
    }
    let mut offsets = sink.positions().await?;
    let mut unknown = partitions.to_vec();
    unknown.retain(|partition| !offsets.contains_key(partition));
    let unusable = unknown
        .iter()
        .find_map(|p| Some((*p, sink.unusable.get(p)?.clone())));
    let mut unlogged = partitions.to_vec();
    unlogged.retain(|partition| !sink.logged.contains_key(partition));
    let ahead = groups_ahead(client, job, (topic, &unlogged), &offsets).await?;
    let evidence = match unusable {
        None => ahead
            .first_key_value()
            .map(|(partition, clause)| (*partition, clause.clone())),
        found => found,
    };
    let directory = sink.store.uri(&sink.directory());
    if let Some((partition, evidence)) = evidence {
        let files = match offsets.get(&partition) {
            Some(next) => format!("its files in {directory} end before offset {next}"),
            None => format!("{directory} has no file of it"),
        };
        offsets.retain(|partition, _| !ahead.contains_key(partition));
        return Err(refused(
            format!("the position of {topic}-{partition} is unknown: {files}, but {evidence}"),
            format!(
                "{REMEDY_DIRECTORIES}; or {REMEDY_OFFSETS_FILE}{}",
                known_positions_clause(topic, &offsets)
            ),
        ));
    }
    if offsets.is_empty() {
        return Err(refused(
            format!("{directory} has no file named {topic}+PARTITION+FIRST+LAST"),
            format!(
                "{REMEDY_DIRECTORIES}; if the files are merged or named in another way, {REMEDY_OFFSETS_FILE}; {NEW_TOPIC}"
            ),
        ));
    }
    sink.warn_of_fallbacks(&offsets, &unknown);
    Ok(offsets)
}

impl ConnectSink<'_> {
    fn directory(&self) -> StorePath {
        self.root.join(self.topic.as_str())
    }

    /// A commit that stopped halfway has published only some of its files, so any position would hide a gap.
    async fn refuse_unfinished(&self) -> Result<(), Error> {
        let mut unfinished = None;
        let temporary = self.root.join("+tmp").join(self.topic.as_str());
        walk(&*self.store, temporary, |file| {
            unfinished = Some(file.path.clone());
        })
        .await?;
        let Some(file) = unfinished else {
            return Ok(());
        };
        Err(refused(
            format!(
                "the connector is running or did not stop cleanly: it left {}",
                self.store.uri(&file)
            ),
            "let it recover, and delete it or stop it cleanly; if the file is still there after that, an older \
                     crash left it, and you can delete it",
        ))
    }

    async fn read_named_logs(
        &mut self,
        stores: &Stores,
        location: &str,
        partitions: &[i32],
    ) -> Result<(), Error> {
        let (store, logs) = stores.open(location).await?;
        let logs = logs.join(self.topic.as_str());
        if store.stat(&logs).await?.is_none() {
            return Err(refused(
                format!(
                    "`source.connect_logs` has no logs of {}: {} is missing",
                    self.topic,
                    store.uri(&logs)
                ),
                format!("name the connector's `logs.dir`, or remove the key; {NEW_TOPIC}"),
            ));
        }
        Ok(self.read_logs(&*store, &logs, partitions, None).await?)
    }

    /// Looks for the default `logs.dir` below each directory that may be the connector's `hdfs.url`.
    async fn read_default_logs(&mut self, partitions: &[i32]) -> Result<(), Error> {
        let (store, directory) = (Arc::clone(&self.store), self.directory());
        let mut ancestor = Some(self.root.clone());
        while let Some(parent) = ancestor {
            let logs = parent.join(DEFAULT_LOGS).join(self.topic.as_str());
            let read = match store.stat(&logs).await {
                Ok(Some(found)) if found.is_directory() => {
                    self.read_logs(&*store, &logs, partitions, Some(&directory))
                        .await
                }
                other => other.map(drop),
            };
            match read {
                // A directory of that name may belong to anybody.
                Err(
                    error @ (loader_store::Error::PermissionDenied { .. }
                    | loader_store::Error::NotADirectory { .. }),
                ) => {
                    tracing::warn!(error = %chain(&error), "cannot look for the connector's write-ahead logs");
                }
                read => read?,
            }
            ancestor = parent.parent();
        }
        Ok(())
    }

    /// Reads the logs of the partitions that have none yet. With `within`, a log must list files in that directory, or
    /// it may be another connector's.
    async fn read_logs(
        &mut self,
        store: &dyn Store,
        logs: &StorePath,
        partitions: &[i32],
        within: Option<&StorePath>,
    ) -> Result<(), loader_store::Error> {
        let topic = self.topic;
        let read = |partition: i32| async move {
            let next_offset = |name: &str| {
                position(topic, name)
                    .filter(|(of, _)| *of == partition)
                    .map(|(_, next)| next)
            };
            let directory = logs.join(&partition.to_string());
            let (file, commit) = wal::last_commit(store, &directory, &next_offset).await?;
            Ok::<_, loader_store::Error>((partition, store.uri(&file), commit))
        };
        let mut wanted = partitions.to_vec();
        wanted.retain(|partition| !self.logged.contains_key(partition));
        let mut commits = futures::stream::iter(wanted)
            .map(read)
            .buffered(MAX_CONCURRENT_LOGS);
        while let Some((partition, log, commit)) = commits.try_next().await? {
            let problem = match commit {
                LastCommit::None => continue,
                LastCommit::Found(file)
                    if within.is_none_or(|directory| is_within(&file.uri, directory)) =>
                {
                    if !is_within(&file.uri, &self.directory()) {
                        self.doubtful.insert(partition, (file.next, log.clone()));
                    }
                    self.logged.insert(partition, (file.next, log));
                    continue;
                }
                LastCommit::Found(file) => {
                    format!("ends with {}, which is in another directory", file.uri)
                }
                LastCommit::Damaged(next) => {
                    self.doubtful
                        .extend(next.map(|next| (partition, (next, log.clone()))));
                    "is damaged".to_owned()
                }
            };
            self.unusable
                .entry(partition)
                .or_insert_with(|| format!("the write-ahead log {log} {problem}"));
        }
        Ok(())
    }

    /// Returns each partition's position from its log, or else from its files.
    async fn positions(&self) -> Result<StartOffsets, Error> {
        let (topic, mut offsets) = (self.topic, StartOffsets::new());
        walk(&*self.store, self.directory(), |file| {
            if let Some((partition, next)) = position(topic, file.name()) {
                let known = offsets.entry(partition).or_insert(next);
                *known = next.max(*known);
            }
        })
        .await?;
        // Either the log is stale, or the files belong to an earlier topic.
        self.refuse_conflict(&self.logged, &offsets, Ordering::Greater)?;
        // Either the newest files were merged, or the log is another connector's.
        self.refuse_conflict(&self.doubtful, &offsets, Ordering::Less)?;
        offsets.extend(
            self.logged
                .iter()
                .map(|(partition, (next, _))| (*partition, *next)),
        );
        Ok(offsets)
    }

    /// Refuses a partition whose position by the files compares with its logged one as `conflict`.
    fn refuse_conflict(
        &self,
        logged: &BTreeMap<i32, (i64, String)>,
        by_files: &StartOffsets,
        conflict: Ordering,
    ) -> Result<(), Error> {
        for (partition, (next, log)) in logged {
            if let Some(found) = by_files
                .get(partition)
                .filter(|found| (*found).cmp(next) == conflict)
            {
                return Err(refused(
                    format!(
                        "the position of {}-{partition} is {next} by the write-ahead log {log}, but {found} by the files",
                        self.topic
                    ),
                    format!("{REMEDY_DIRECTORIES}; or {REMEDY_OFFSETS_FILE}"),
                ));
            }
        }
        Ok(())
    }

    /// Warns of each partition whose position does not come from a write-ahead log.
    fn warn_of_fallbacks(&self, offsets: &StartOffsets, unknown: &[i32]) {
        let topic = self.topic;
        let mut unlogged = Vec::new();
        for partition in offsets.keys().filter(|p| !self.logged.contains_key(*p)) {
            match self.unusable.get(partition) {
                Some(problem) => tracing::warn!(
                    "{topic}-{partition} continues after its files, because {problem}"
                ),
                None => unlogged.push(partition),
            }
        }
        if !unlogged.is_empty() {
            tracing::warn!(
                "found no write-ahead log for the partitions {unlogged:?} of {topic}, so they continue after their \
                 files; if the newest files were merged or moved, name the connector's `logs.dir` in `source.connect_logs`"
            );
        }
        if !unknown.is_empty() {
            tracing::warn!(
                "found no file, write-ahead log or connector's offset for the partitions {unknown:?} of {topic}, so they \
                 start at their earliest offsets"
            );
        }
    }
}

/// Returns the partitions in which a connector has read beyond the files, each with a clause that says so.
async fn groups_ahead(
    client: &Client,
    job: &JobConfig,
    (topic, partitions): (&TopicName, &[i32]),
    by_files: &StartOffsets,
) -> Result<BTreeMap<i32, String>, Error> {
    let mut ahead = BTreeMap::new();
    if partitions.is_empty() {
        return Ok(ahead);
    }
    // A load needs no right on other groups.
    let unless_denied = |error: broker_client::Error| match error.root() {
        broker_client::Error::Kafka { code, .. } if !code.retriable() => {
            tracing::warn!(error = %chain(&error), "cannot look at the connectors' groups");
            Ok(())
        }
        _ => Err(error),
    };
    let pattern = [format!("{GROUP_PREFIX}*")];
    Box::pin(client.warn_of_hidden(Listing::Groups, &pattern))
        .await
        .or_else(unless_denied)?;
    let (groups, errors) = client.groups().await?;
    errors.into_iter().try_for_each(unless_denied)?;
    let is_connector = |group: &&String| {
        group.starts_with(GROUP_PREFIX) && job.source.lag_group.as_ref() != Some(*group)
    };
    for group in groups.iter().filter(is_connector) {
        let committed = client.committed_offsets(group, topic, partitions).await;
        for (partition, offset) in
            committed.or_else(|error| unless_denied(error).map(|()| BTreeMap::new()))?
        {
            let written = by_files.get(&partition).copied().unwrap_or(0);
            if let Some(offset) = offset.filter(|offset| *offset > written) {
                ahead.insert(
                    partition,
                    format!("the group `{group}` has committed offset {offset}"),
                );
            }
        }
    }
    Ok(ahead)
}

/// Returns the end of a remedy: the known positions, as lines for a file of offsets.
fn known_positions_clause(topic: &TopicName, offsets: &StartOffsets) -> String {
    let lines = offsets
        .iter()
        .map(|(partition, next)| format!(" {topic}:{partition}:{next}"));
    match offsets.len() {
        1..=MAX_LISTED => format!("; the known positions are{}", lines.collect::<String>()),
        _ => String::new(),
    }
}

/// Returns true if the path of a URI is inside `directory`. The sink repeats slashes, and has its own name for the cluster.
fn is_within(uri: &str, directory: &StorePath) -> bool {
    let path = match uri.split_once("://") {
        Some((_, rest)) => rest.split_once('/').map_or("", |(_, path)| path),
        None => uri.strip_prefix("file:").unwrap_or(uri),
    };
    let mut segments = path.split('/').filter(|segment| !segment.is_empty());
    let mut wanted = directory
        .as_str()
        .split('/')
        .filter(|segment| !segment.is_empty());
    wanted.all(|segment| segments.next() == Some(segment))
}

/// Visits every file below a directory, which may be missing. Hidden entries are skipped, as readers skip them.
pub(super) async fn walk(
    store: &dyn Store,
    root: StorePath,
    mut visit: impl FnMut(&Entry) + Send,
) -> Result<(), Error> {
    let list = |directory: StorePath| async move { list_if_any(store, &directory).await };
    let mut level = vec![root];
    while !level.is_empty() {
        let directories = futures::stream::iter(std::mem::take(&mut level));
        let mut listings = directories
            .map(list)
            .buffer_unordered(MAX_CONCURRENT_LISTINGS);
        while let Some(entries) = listings.try_next().await? {
            for entry in entries {
                match entry.is_directory() {
                    // A listing shows a link to a local directory as a file.
                    false
                        if !entry.name().contains('+')
                            && store
                                .stat(&entry.path)
                                .await?
                                .is_some_and(|to| to.is_directory()) =>
                    {
                        level.push(entry.path);
                    }
                    false => visit(&entry),
                    true if entry.name().starts_with('.') => {}
                    true => level.push(entry.path),
                }
            }
        }
    }
    Ok(())
}

/// Returns the partition and the offset after a committed file of the topic.
fn position(topic: &TopicName, name: &str) -> Option<(i32, i64)> {
    // `hdfs dfs -put` adds this to an unfinished copy.
    let numbers = Some(name)
        .filter(|name| !name.ends_with("._COPYING_"))?
        .strip_prefix(topic.as_str())?
        .strip_prefix('+')?
        .split('.')
        .next()?;
    let [partition, first, last] = numbers.split('+').collect::<Vec<_>>()[..] else {
        return None;
    };
    let (first, last) = (first.parse::<i64>().ok()?, last.parse::<i64>().ok()?);
    (0..=last)
        .contains(&first)
        .then_some((partition.parse().ok()?, last.checked_add(1)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_committed_files_of_the_topic_give_a_position() {
        let topic = "web.clicks".parse().unwrap();
        for (name, expected) in [
            ("web.clicks+3+0000000100+0000000199.avro", Some((3, 200))),
            ("web.clicks+0+5+5.snappy.parquet", Some((0, 6))),
            ("web.clicks+0+5+7", Some((0, 8))),
            ("web.clicks2+0+5+7.avro", None),
            (".web.clicks+0+5+7.avro.crc", None),
            ("web.clicks+0+7+5.avro", None),
            ("web.clicks+0+5.avro", None),
            ("web.clicks+0+5+7.avro._COPYING_", None),
            ("web.clicks+0+0+9223372036854775807.avro", None),
        ] {
            assert_eq!(position(&topic, name), expected, "{name}");
        }
    }
}
