//! A single broker's metadata: a trait, and its implementation in two files.
//!
//! `meta.properties` identifies the cluster and node, like Apache Kafka's file of that name. `topics.json`
//! holds topics, settings, leader epochs and allocated producer ids. Both are replaced atomically and carry a
//! format, version and checksum. Between two replacements, `topics.json` grows by a [`ChangeLog`].

use std::{
    collections::{BTreeMap, HashSet},
    fmt::Debug,
    fs, io,
    ops::Range,
    path::{Path, PathBuf},
};

use broker_common::sync::Mutex;
use broker_protocol::{TopicId, TopicName};
use serde::{Deserialize, Deserializer, Serialize, de::Error as _};
use serde_json::Value;
use tracing::{error, info};
use uuid::Uuid;

use crate::{
    change_log::{self, ChangeLog},
    cluster::topic_config::Overrides,
    durable::{replace_file, replace_file_with, sync_folder},
    envelope::{checksum, seal, unseal},
    error::Error,
};

/// The file of topics in the data directory.
pub(crate) const FILE_NAME: &str = "topics.json";
pub(crate) use crate::replica::data_dirs::PROPERTIES;
const FORMAT: &str = "logferry-topics";

/// The stored form of a topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TopicRecord {
    /// Assigned at creation and never reused.
    pub(crate) topic_id: Uuid,
    /// Leader epoch of each partition, by index.
    pub(crate) leader_epochs: Vec<i32>,
    /// Settings that differ from the broker's.
    #[serde(default, skip_serializing_if = "Overrides::is_empty")]
    pub(crate) configs: Overrides,
    /// The source of a mirrored topic; `None` for a regular topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) mirror: Option<MirrorOf>,
}

/// The source of a mirrored topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct MirrorOf {
    /// Id of the cluster that is copied from.
    pub(crate) cluster_id: String,
    /// Incremented for each mirror that starts writing, which fences earlier mirrors. A new copy starts above
    /// all earlier epochs, so the writer of a deleted copy cannot write its successor.
    pub(crate) mirror_epoch: i32,
}

impl MirrorOf {
    /// The mirror epoch of a topic that has become a copy, and that no mirror has begun to write.
    pub(crate) const NOT_BEGUN: i32 = 0;
}

/// A topic that is deleted in the metadata while its directories may still be there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PendingDeletion {
    /// The deleted topic's name.
    pub(crate) topic: String,
    /// The deleted topic's id. A recreated topic has a different one.
    pub(crate) topic_id: Uuid,
}

/// The cluster's metadata. Every change is atomic: durable if it returns `Ok`, and not applied otherwise.
///
/// Calls block on the disk: not for a runtime thread.
pub(crate) trait MetadataStore: Debug + Send + Sync {
    /// Returns the cluster id, which never changes.
    fn cluster_id(&self) -> String;
    /// All topics.
    fn topics(&self) -> BTreeMap<TopicName, TopicRecord>;
    /// Topics whose directories are still to be removed.
    fn deleting(&self) -> Vec<PendingDeletion>;
    /// Adds a topic. Fails if it exists.
    fn create_topic(&self, name: &TopicName, record: &TopicRecord) -> Result<(), Error>;
    /// Replaces a topic's record. Fails if it does not exist.
    fn update_topic(&self, name: &TopicName, record: &TopicRecord) -> Result<(), Error>;
    /// Removes topics atomically and records them in [`Self::deleting`].
    fn delete_topics(&self, names: &[TopicName]) -> Result<(), Error>;
    /// Forgets topics whose directories are gone.
    fn finish_delete(&self, topic_ids: &HashSet<Uuid>) -> Result<(), Error>;
    /// Raises the leader epoch of every partition, to `at_least` or by one, in one step.
    fn raise_leader_epochs(&self, at_least: i32) -> Result<(), Error>;
    /// The highest mirror epoch that any topic ever had.
    fn newest_mirror_epoch(&self) -> i32;
    /// Reserves `count` unique producer ids.
    fn reserve_producer_ids(&self, count: u32) -> Result<Range<i64>, Error>;
}

/// Metadata of a single broker, in its data directory.
#[derive(Debug)]
pub(crate) struct EmbeddedMetadata {
    path: PathBuf,
    cluster_id: String,
    body: Mutex<TopicsFile>,
    /// Locked after `body`.
    log: Mutex<ChangeLog>,
    /// Fsyncs a directory. Tests replace it to inject failures.
    sync_folder: fn(&Path) -> io::Result<()>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct TopicsFile {
    next_producer_id: i64,
    #[serde(deserialize_with = "named")]
    topics: BTreeMap<String, TopicRecord>,
    deleting: Vec<PendingDeletion>,
    #[serde(default, skip_serializing_if = "is_zero")]
    newest_mirror_epoch: i32,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde's signature")]
const fn is_zero(number: &i32) -> bool {
    *number == 0
}

/// A change of the [`TopicsFile`], in its stored form.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum TopicsChange {
    /// Inserts or replaces topics.
    Put(#[serde(deserialize_with = "named")] BTreeMap<String, TopicRecord>),
    Delete(Vec<String>),
    FinishDelete(HashSet<Uuid>),
    NextProducerId(i64),
}

impl TopicsChange {
    fn put(name: &TopicName, record: &TopicRecord) -> Self {
        Self::Put([(name.to_string(), record.clone())].into())
    }
}

impl TopicsFile {
    fn apply(&mut self, change: TopicsChange) {
        match change {
            TopicsChange::Put(topics) => {
                for (topic, record) in topics {
                    self.note_mirror_epoch(&record);
                    self.topics.insert(topic, record);
                }
            }
            TopicsChange::Delete(topics) => {
                for topic in topics {
                    if let Some(record) = self.topics.remove(&topic) {
                        // Older files do not record the newest mirror epoch.
                        self.note_mirror_epoch(&record);
                        self.deleting.push(PendingDeletion {
                            topic,
                            topic_id: record.topic_id,
                        });
                    }
                }
            }
            TopicsChange::FinishDelete(ids) => {
                self.deleting.retain(|gone| !ids.contains(&gone.topic_id));
            }
            TopicsChange::NextProducerId(id) => self.next_producer_id = id,
        }
    }

    fn note_mirror_epoch(&mut self, record: &TopicRecord) {
        let epoch = record
            .mirror
            .as_ref()
            .map_or(0, |mirror| mirror.mirror_epoch);
        self.newest_mirror_epoch = self.newest_mirror_epoch.max(epoch);
    }

    fn require(&self, name: &TopicName) -> Result<(), Error> {
        match self.topics.get(name.as_str()) {
            Some(_) => Ok(()),
            None => Err(Error::NoSuchTopic {
                topic: name.to_string(),
            }),
        }
    }
}

impl EmbeddedMetadata {
    /// Reads the metadata in `data_dir`, which the caller has locked, or creates it.
    ///
    /// # Errors
    /// A file that cannot be read, is damaged, has another version or belongs to another node.
    pub(crate) fn open(data_dir: &Path, node_id: i32) -> Result<Self, Error> {
        let path = data_dir.join(FILE_NAME);
        let properties = data_dir.join(PROPERTIES);
        let there = |path: &Path| {
            path.try_exists()
                .map_err(|source| Error::file("inspect", path, source))
        };
        if there(&path)? && !there(&properties)? {
            return Err(Error::Damaged {
                path: properties,
                reason: format!(
                    "it is missing although {FILE_NAME} exists, and recreating it would change the cluster id"
                ),
            });
        }
        let cluster_id = match read_cluster_id(data_dir, node_id)? {
            Some(cluster_id) => cluster_id,
            None => {
                let cluster_id = TopicId(Uuid::new_v4()).to_string();
                write_cluster_id(data_dir, &cluster_id, node_id)?;
                info!(
                    %cluster_id, data_dir = %data_dir.display(),
                    "creating a new cluster: the data directory has none"
                );
                cluster_id
            }
        };
        let body = match fs::read(&path) {
            Ok(content) => parse(&content).map_err(|reason| Error::Damaged {
                path: path.clone(),
                reason,
            })?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => TopicsFile::default(),
            Err(source) => return Err(Error::file("read", &path, source)),
        };
        Ok(Self {
            path,
            cluster_id,
            body: Mutex::new(body),
            log: Mutex::default(),
            sync_folder,
        })
    }

    /// Makes a change durable, and then applies it.
    fn change(&self, body: &mut TopicsFile, change: TopicsChange) -> Result<(), Error> {
        if self.log.lock().append(&self.path, &change) {
            body.apply(change);
            return Ok(());
        }
        self.rewrite(body, |body| body.apply(change))
    }

    fn rewrite(
        &self,
        body: &mut TopicsFile,
        edit: impl FnOnce(&mut TopicsFile),
    ) -> Result<(), Error> {
        let mut changed = body.clone();
        edit(&mut changed);
        let content = render(&changed);
        if let Err(failed) = replace_file_with(&self.path, content.as_bytes(), self.sync_folder) {
            *self.log.lock() = ChangeLog::default();
            if failed.new_content {
                self.roll_back(body);
            }
            return Err(self.not_written(failed.source));
        }
        *self.log.lock() = ChangeLog::after(content.len(), usize::MAX);
        *body = changed;
        Ok(())
    }

    /// Restores the file after a change that did not become durable, so that a restart does not apply it.
    fn roll_back(&self, body: &TopicsFile) {
        if let Err(failed) =
            replace_file_with(&self.path, render(body).as_bytes(), self.sync_folder)
            && !failed.new_content
        {
            error!(
                path = %self.path.display(), error = &failed.source as &dyn std::error::Error,
                "a change that was reported as failed remains in the file and will take effect at the next start; \
                 check the disk, then change any topic to rewrite the file"
            );
        }
    }

    fn not_written(&self, source: io::Error) -> Error {
        Error::file("write", &self.path, source)
    }
}

impl MetadataStore for EmbeddedMetadata {
    fn cluster_id(&self) -> String {
        self.cluster_id.clone()
    }

    fn topics(&self) -> BTreeMap<TopicName, TopicRecord> {
        let body = self.body.lock();
        let named = |(name, record): (&String, &TopicRecord)| {
            Some((TopicName::new(name.as_str()).ok()?, record.clone()))
        };
        body.topics.iter().filter_map(named).collect()
    }

    fn deleting(&self) -> Vec<PendingDeletion> {
        self.body.lock().deleting.clone()
    }

    fn create_topic(&self, name: &TopicName, record: &TopicRecord) -> Result<(), Error> {
        let mut body = self.body.lock();
        if body.topics.contains_key(name.as_str()) {
            return Err(Error::TopicExists {
                topic: name.to_string(),
            });
        }
        self.change(&mut body, TopicsChange::put(name, record))
    }

    fn update_topic(&self, name: &TopicName, record: &TopicRecord) -> Result<(), Error> {
        let mut body = self.body.lock();
        body.require(name)?;
        self.change(&mut body, TopicsChange::put(name, record))
    }

    fn delete_topics(&self, names: &[TopicName]) -> Result<(), Error> {
        let mut body = self.body.lock();
        names.iter().try_for_each(|name| body.require(name))?;
        let names = names.iter().map(ToString::to_string).collect();
        self.change(&mut body, TopicsChange::Delete(names))
    }

    fn finish_delete(&self, topic_ids: &HashSet<Uuid>) -> Result<(), Error> {
        self.change(
            &mut self.body.lock(),
            TopicsChange::FinishDelete(topic_ids.clone()),
        )
    }

    fn raise_leader_epochs(&self, at_least: i32) -> Result<(), Error> {
        self.rewrite(&mut self.body.lock(), |body| {
            for epoch in body
                .topics
                .values_mut()
                .flat_map(|topic| &mut topic.leader_epochs)
            {
                *epoch = epoch.saturating_add(1).max(at_least);
            }
        })
    }

    fn newest_mirror_epoch(&self) -> i32 {
        self.body.lock().newest_mirror_epoch
    }

    fn reserve_producer_ids(&self, count: u32) -> Result<Range<i64>, Error> {
        let mut body = self.body.lock();
        let start = body.next_producer_id;
        let end = start.saturating_add(i64::from(count));
        self.change(&mut body, TopicsChange::NextProducerId(end))?;
        Ok(start..end)
    }
}

fn render(body: &TopicsFile) -> String {
    seal(FORMAT, body)
}

fn parse(content: &[u8]) -> Result<TopicsFile, String> {
    let (document, changes) = change_log::split(content)?;
    let mut body: TopicsFile = unseal(FORMAT, document)?;
    for change in changes {
        body.apply(change);
    }
    Ok(body)
}

/// Deserializes topics one by one, so that an error can name the topic.
fn named<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<BTreeMap<String, TopicRecord>, D::Error> {
    let topics = BTreeMap::<String, Value>::deserialize(deserializer)?;
    let topics = topics.into_iter().map(|(name, record)| {
        if TopicName::new(name.as_str()).is_err() {
            return Err(D::Error::custom(format!(
                "`{name}` is not a valid topic name"
            )));
        }
        match TopicRecord::deserialize(record) {
            Ok(record) => Ok((name, record)),
            Err(error) => Err(D::Error::custom(format!("topic {name}: {error}"))),
        }
    });
    topics.collect()
}

/// Writes `meta.properties`.
pub(crate) fn write_cluster_id(
    data_dir: &Path,
    cluster_id: &str,
    node_id: i32,
) -> Result<(), Error> {
    let (path, text) = (
        data_dir.join(PROPERTIES),
        render_properties(cluster_id, node_id),
    );
    replace_file(&path, text.as_bytes())
        .map_err(|failed| Error::file("write", &path, failed.source))
}

/// Returns the cluster id in `meta.properties`, or `None` if there is no such file.
pub(crate) fn read_cluster_id(data_dir: &Path, node_id: i32) -> Result<Option<String>, Error> {
    let path: &Path = &data_dir.join(PROPERTIES);
    let content = match fs::read_to_string(path) {
        Ok(content) => content,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(Error::file("read", path, source)),
    };
    let (cluster_id, stored) = parse_properties(&content).map_err(|reason| Error::Damaged {
        path: path.to_owned(),
        reason,
    })?;
    if stored != node_id {
        return Err(Error::OtherNode {
            path: path.to_owned(),
            stored,
            configured: node_id,
        });
    }
    Ok(Some(cluster_id))
}

fn render_properties(cluster_id: &str, node_id: i32) -> String {
    let body = format!("version=1\ncluster.id={cluster_id}\nnode.id={node_id}\n");
    let checksum = checksum(body.as_bytes());
    format!("#logferry broker: whose directory this is\n{body}checksum={checksum}\n")
}

fn parse_properties(content: &str) -> Result<(String, i32), String> {
    let value = |key: &str| {
        let mut lines = content.lines().filter_map(|line| line.split_once('='));
        lines
            .find_map(|(name, value)| (name.trim() == key).then(|| value.trim()))
            .ok_or_else(|| format!("`{key}` is missing"))
    };
    let version = value("version")?;
    if version != "1" {
        return Err(format!(
            "unsupported version {version}: this build reads version 1"
        ));
    }
    let cluster_id = value("cluster.id")?;
    let node_id = value("node.id")?;
    let node_id = node_id
        .parse()
        .map_err(|_| format!("node.id `{node_id}` is not a number"))?;
    let expected = render_properties(cluster_id, node_id);
    if expected.lines().next_back() != Some(&format!("checksum={}", value("checksum")?)) {
        return Err("its checksum does not match its content".to_owned());
    }
    Ok((cluster_id.to_owned(), node_id))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic(name: &str) -> TopicName {
        TopicName::new(name).unwrap()
    }

    fn record(partitions: usize) -> TopicRecord {
        TopicRecord {
            topic_id: Uuid::new_v4(),
            leader_epochs: vec![0; partitions],
            configs: Overrides::of([("retention.ms", Some("5"))]).unwrap(),
            mirror: None,
        }
    }

    #[test]
    fn everything_survives_reopening() {
        let folder = tempfile::tempdir().unwrap();
        let store = EmbeddedMetadata::open(folder.path(), 7).unwrap();
        let (kept, gone) = (record(2), record(1));
        store.create_topic(&topic("kept"), &kept).unwrap();
        store.create_topic(&topic("gone"), &gone).unwrap();
        store.delete_topics(&[topic("gone")]).unwrap();
        store.raise_leader_epochs(0).unwrap();
        store.raise_leader_epochs(7).unwrap();
        assert_eq!(store.reserve_producer_ids(10).unwrap(), 0..10);

        let again = EmbeddedMetadata::open(folder.path(), 7).unwrap();
        assert_eq!(again.cluster_id(), store.cluster_id());
        let expected = TopicRecord {
            leader_epochs: vec![7, 7],
            ..kept
        };
        assert_eq!(again.topics(), [(topic("kept"), expected)].into());
        let deleting = PendingDeletion {
            topic: "gone".to_owned(),
            topic_id: gone.topic_id,
        };
        assert_eq!(again.deleting(), [deleting]);
        assert_eq!(again.reserve_producer_ids(5).unwrap(), 10..15);
        again.finish_delete(&[gone.topic_id].into()).unwrap();
        assert_eq!(
            EmbeddedMetadata::open(folder.path(), 7).unwrap().deleting(),
            []
        );
    }

    #[test]
    fn a_setting_that_is_not_understood_is_reported_by_name() {
        for (key, value) in [("retention.ms", "soon"), ("of.a.later.version", "1")] {
            let folder = tempfile::tempdir().unwrap();
            let store = EmbeddedMetadata::open(folder.path(), 1).unwrap();
            store.create_topic(&topic("orders"), &record(1)).unwrap();
            let path = folder.path().join(FILE_NAME);
            let mut stored: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
            stored["body"]["topics"]["orders"]["configs"] = serde_json::json!({ key: value });
            stored["checksum"] = checksum(stored["body"].to_string().as_bytes()).into();
            fs::write(&path, stored.to_string()).unwrap();
            let error = EmbeddedMetadata::open(folder.path(), 1).unwrap_err();
            let text = error.to_string();
            assert!(
                text.contains("topic orders") && text.contains(key),
                "{text}"
            );
        }
    }

    #[test]
    fn changes_of_the_wrong_topic_are_refused_and_change_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let store = EmbeddedMetadata::open(folder.path(), 1).unwrap();
        store.create_topic(&topic("a"), &record(1)).unwrap();
        let before = fs::read(folder.path().join(FILE_NAME)).unwrap();
        let exists = store.create_topic(&topic("a"), &record(1)).unwrap_err();
        assert!(matches!(exists, Error::TopicExists { .. }), "{exists}");
        let missing = store.update_topic(&topic("b"), &record(1)).unwrap_err();
        assert!(matches!(missing, Error::NoSuchTopic { .. }), "{missing}");
        let missing = store.delete_topics(&[topic("b")]).unwrap_err();
        assert!(matches!(missing, Error::NoSuchTopic { .. }), "{missing}");
        assert_eq!(fs::read(folder.path().join(FILE_NAME)).unwrap(), before);
    }

    #[test]
    fn a_change_that_cannot_be_written_is_not_made() {
        let folder = tempfile::tempdir().unwrap();
        let store = EmbeddedMetadata::open(folder.path(), 1).unwrap();
        fs::create_dir(folder.path().join("topics.new")).unwrap();
        let error = store.create_topic(&topic("a"), &record(1)).unwrap_err();
        assert!(
            matches!(
                error,
                Error::File {
                    operation: "write",
                    ..
                }
            ),
            "{error}"
        );
        assert!(store.topics().is_empty());
    }

    #[test]
    fn a_change_that_is_not_durable_is_absent_after_a_restart() {
        let folder = tempfile::tempdir().unwrap();
        let mut store = EmbeddedMetadata::open(folder.path(), 1).unwrap();
        store.create_topic(&topic("kept"), &record(1)).unwrap();
        store.sync_folder = |_| Err(io::Error::other("the disk fails"));
        store.delete_topics(&[topic("kept")]).unwrap_err();
        store.create_topic(&topic("new"), &record(1)).unwrap_err();
        assert_eq!(store.topics().len(), 1);
        let again = EmbeddedMetadata::open(folder.path(), 1).unwrap();
        assert_eq!(again.topics(), store.topics());
        assert_eq!(again.deleting(), []);
    }

    #[test]
    fn a_lost_identity_is_not_recreated_beside_topics() {
        let folder = tempfile::tempdir().unwrap();
        let store = EmbeddedMetadata::open(folder.path(), 1).unwrap();
        store.create_topic(&topic("a"), &record(1)).unwrap();
        fs::remove_file(folder.path().join(PROPERTIES)).unwrap();
        let error = EmbeddedMetadata::open(folder.path(), 1).unwrap_err();
        let text = error.to_string();
        assert!(
            text.contains(PROPERTIES) && text.contains("restore"),
            "{text}"
        );
    }

    #[test]
    fn damage_is_named() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(FILE_NAME);
        let store = EmbeddedMetadata::open(folder.path(), 1).unwrap();
        store.create_topic(&topic("a"), &record(1)).unwrap();
        let good = fs::read_to_string(&path).unwrap();
        for (bad, reason) in [
            (good.replace("retention.ms", "retention.MS"), "checksum"),
            (good.replace("\"version\":1", "\"version\":2"), "version 2"),
            (good.replace(FORMAT, "other"), "format"),
            (good.chars().take(good.len() / 2).collect(), "not JSON"),
            (String::new(), "not JSON"),
        ] {
            fs::write(&path, bad).unwrap();
            let error = EmbeddedMetadata::open(folder.path(), 1)
                .unwrap_err()
                .to_string();
            assert!(
                error.contains(reason) && error.contains(FILE_NAME),
                "{error}"
            );
        }
    }

    #[test]
    fn another_nodes_directory_and_damaged_properties_are_refused() {
        let folder = tempfile::tempdir().unwrap();
        EmbeddedMetadata::open(folder.path(), 1).unwrap();
        let error = EmbeddedMetadata::open(folder.path(), 2).unwrap_err();
        assert!(
            matches!(
                error,
                Error::OtherNode {
                    stored: 1,
                    configured: 2,
                    ..
                }
            ),
            "{error}"
        );
        let path = folder.path().join(PROPERTIES);
        let good = fs::read_to_string(&path).unwrap();
        fs::write(&path, good.replace("cluster.id=", "cluster.id=x")).unwrap();
        let error = EmbeddedMetadata::open(folder.path(), 1)
            .unwrap_err()
            .to_string();
        assert!(error.contains("checksum"), "{error}");
    }

    #[test]
    fn appended_changes_still_open() {
        let body = parse(include_bytes!("../../tests/data/appended-1/topics.json")).unwrap();
        assert_eq!(Vec::from_iter(body.topics.keys()), ["kept"]);
        assert_eq!((body.next_producer_id, body.deleting.len()), (1000, 0));
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/appended-1");
        let access = crate::access::read_document(Path::new(folder)).unwrap();
        assert_eq!(access.unwrap().acls.len(), 1);
    }

    #[test]
    fn version_one_still_opens() {
        let folder = tempfile::tempdir().unwrap();
        let golden = include_bytes!("../../tests/data/v1/topics.json");
        fs::write(folder.path().join(FILE_NAME), golden).unwrap();
        let properties = include_bytes!("../../tests/data/v1/meta.properties");
        fs::write(folder.path().join(PROPERTIES), properties).unwrap();
        let store = EmbeddedMetadata::open(folder.path(), 1).unwrap();
        assert_eq!(store.cluster_id(), "AAAAAAAAAAAAAAAAAAAAAQ");
        let topics = store.topics();
        assert_eq!(topics["orders"].leader_epochs, [0, 2]);
        assert_eq!(
            topics["orders"].configs.get("cleanup.policy"),
            Some("compact")
        );
        assert_eq!(store.deleting()[0].topic, "old");
        assert_eq!(store.reserve_producer_ids(1).unwrap(), 3000..3001);
    }
}
