//! The three registries of a group, as one ZooKeeper session sees them.
//!
//! Any request may take effect without an answer, and any call may be cancelled. Each call can therefore be
//! repeated: it reads what is there instead of remembering what it wrote.

use std::collections::{BTreeMap, BTreeSet};

use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use tokio::time::{Instant, timeout};

use super::config::ConsumerConfig;
use super::error::{Error, Result};
use super::nodes::{self, TopicNode};
use crate::config::{Clock as _, SystemClock};
use crate::zookeeper::api::{self, CreateMode, MultiWriteError, Stat};
use crate::zookeeper::{ConnectError, Ensemble};

/// The number of nodes that are read or written at once.
const IN_FLIGHT: usize = 64;

/// Completes when the group's members change or the session ends.
pub(super) type MembersWatch = BoxFuture<'static, ()>;

/// The content of a partition's node in the registry of offsets.
#[derive(Debug, Clone, Copy)]
pub(super) struct StoredOffset {
    pub(super) offset: i64,
    pub(super) version: i32,
}

#[derive(Debug)]
pub(super) struct GroupRegistry {
    session: api::Client,
    ensemble: Ensemble,
    consumer: String,
    topic: String,
    ids: String,
    owners: String,
    offsets: String,
    is_registered: bool,
    /// Each consumer's number of streams for the topic. A registration never changes.
    members: BTreeMap<String, u32>,
    /// The partitions whose owner this session may be.
    claimed: Vec<i32>,
    /// The time at which the last write that proved the session was sent.
    confirmed: Option<Instant>,
}

impl GroupRegistry {
    pub(super) async fn open(config: &ConsumerConfig, consumer: &str) -> Result<Self> {
        let ConsumerConfig {
            ensemble,
            group,
            topic,
            ..
        } = config;
        let opened = timeout(2 * ensemble.session_timeout, connect(ensemble)).await;
        let opened = opened.unwrap_or_else(|_| Err(api::Error::Timeout.into()));
        let session = opened.map_err(|error| match error {
            ConnectError::Session(source) => Error::NoSession {
                address: ensemble.address.clone(),
                source,
            },
            ConnectError::Tls(error) => Error::Tls(error),
        })?;
        Ok(Self {
            session,
            ensemble: ensemble.clone(),
            consumer: consumer.to_owned(),
            topic: topic.to_string(),
            ids: format!("/consumers/{group}/ids"),
            owners: format!("/consumers/{group}/owners/{topic}"),
            offsets: format!("/consumers/{group}/offsets/{topic}"),
            is_registered: false,
            members: BTreeMap::new(),
            claimed: Vec::new(),
            confirmed: None,
        })
    }

    /// Ends the session, which removes all its nodes at once. Without an answer, they go when it expires.
    pub(super) async fn close(self) {
        let (mut state, limit) = (self.session.state_watcher(), self.session.session_timeout());
        let is_connected = state.state() == api::SessionState::SyncConnected;
        drop(self);
        if is_connected {
            let _unanswered = timeout(limit, state.changed()).await;
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.session.state().is_terminated()
    }

    /// Returns true if the session was proved within the last third of its timeout.
    ///
    /// The library's state proves nothing: it declares a session expired only after 7/5 of the timeout, and a server
    /// that has lost its quorum answers pings and reads for a while.
    pub(super) fn is_certain(&self) -> bool {
        let lease = self.session.session_timeout() / 3;
        self.confirmed.is_some_and(|sent| sent.elapsed() < lease)
    }

    /// Proves the session by a write that changes nothing. Later reads see all earlier writes.
    pub(super) async fn confirm(&mut self) -> Result<()> {
        let (sent, path) = (Instant::now(), self.id_path());
        let check = async {
            let mut writer = self.session.new_multi_writer();
            writer.add_check_version(&path, -1)?;
            match writer.commit().await.map_err(cause) {
                // The watch reports a deleted registration.
                Ok(_) | Err(api::Error::NoNode) => Ok(()),
                Err(error) => Err(error),
            }
        };
        self.ask(&path, check).await?;
        self.confirmed = Some(sent);
        match self.is_certain() {
            true => Ok(()),
            false => Err(self.failed(&path, api::Error::Timeout)),
        }
    }

    /// Registers the consumer if need be, and returns the group's members. Sets `watch` if it is empty.
    pub(super) async fn members(
        &mut self,
        watch: &mut Option<MembersWatch>,
    ) -> Result<&BTreeMap<String, u32>> {
        if !self.is_registered {
            self.register().await?;
        }
        // Any failure below may mean that the registration was deleted.
        self.is_registered = false;
        // A watcher is kept until it fires, because the library removes a dropped one by a request.
        let names = if watch.is_some() {
            self.ask(&self.ids, self.session.list_children(&self.ids))
                .await?
        } else {
            let listed = self.session.list_and_watch_children(&self.ids);
            let (names, watcher) = self.ask(&self.ids, listed).await?;
            *watch = Some(watcher.changed().map(drop).boxed());
            names
        };
        let names = BTreeSet::from_iter(names);
        if !names.contains(&self.consumer) {
            return Err(self.failed(&self.id_path(), api::Error::NoNode));
        }
        self.members.retain(|name, _| names.contains(name));
        let mut new = Vec::from_iter(names);
        new.retain(|name| !self.members.contains_key(name));
        let streams = each(new.clone(), |name| self.streams(name)).await;
        for (name, streams) in new.into_iter().zip(streams) {
            self.members.extend(streams?.map(|streams| (name, streams)));
        }
        self.is_registered = true;
        Ok(&self.members)
    }

    async fn register(&self) -> Result<()> {
        self.make_directory(&self.ids).await?;
        let registration = nodes::registration(&self.topic, SystemClock.now_ms());
        self.hold(self.id_path(), &registration).await
    }

    /// Returns a member's number of streams, or `None` if it has just left.
    async fn streams(&self, member: String) -> Result<Option<u32>> {
        let path = format!("{}/{member}", self.ids);
        let Some((data, stat)) = self.read(&path).await? else {
            return Ok(None);
        };
        let streams = nodes::streams(&data, &self.topic).map_err(|e| self.junk(&path, e))?;
        self.expect_ephemeral(&path, &stat)?;
        Ok(Some(streams))
    }

    /// Becomes the owner of sorted partitions. After a failure, [`Self::release`] frees those that it got.
    pub(super) async fn claim(&mut self, partitions: &[i32]) -> Result<()> {
        // Checking before writing keeps a waiting consumer from loading the ensemble.
        let listed = self.session.list_children(&self.owners);
        let owned = self.ask(&self.owners, listed.map(found)).await?;
        if owned.is_none() {
            self.make_directory(&self.owners).await?;
        }
        let mut owned = owned.unwrap_or_default();
        owned.retain(|name| {
            name.parse()
                .is_ok_and(|p| partitions.binary_search(&p).is_ok())
        });
        if let Some(partition) = owned.first() {
            self.expect_own(&format!("{}/{partition}", self.owners))
                .await?;
        }
        self.claimed = partitions.to_vec();
        let name = nodes::stream_name(&self.consumer, 0);
        let held = each(partitions.to_vec(), |p| {
            self.hold(self.owner_path(p), &name)
        })
        .await;
        held.into_iter().collect()
    }

    /// Removes this session from the registry of owners.
    pub(super) async fn release(&mut self) -> Result<()> {
        if self.claimed.is_empty() {
            return Ok(());
        }
        // A claim whose answer was lost may not have reached this server yet.
        self.confirm().await?;
        let released = each(self.claimed.clone(), |p| self.release_one(p)).await;
        released.into_iter().collect::<Result<()>>()?;
        self.claimed.clear();
        Ok(())
    }

    async fn release_one(&self, partition: i32) -> Result<()> {
        let path = self.owner_path(partition);
        if self.is_own(&path).await? {
            self.ask(&path, self.session.delete(&path, None).map(found))
                .await?;
        }
        Ok(())
    }

    /// Returns the topic as the group first found it, or `None` if that is unknown. A new group stores `present`.
    pub(super) async fn origin(&self, present: TopicNode) -> Result<Option<TopicNode>> {
        let path = &self.offsets;
        let origin = match self.read(path).await? {
            Some((data, _)) => nodes::origin(&data).map_err(|e| self.junk(path, e))?,
            None => {
                let (parent, _) = path.rsplit_once('/').unwrap_or_default();
                self.make_directory(parent).await?;
                let data = serde_json::to_vec(&present).unwrap_or_default();
                let options = self.ensemble.options(CreateMode::Persistent);
                self.ask(path, self.session.create(path, &data, &options))
                    .await?;
                return Ok(Some(present));
            }
        };
        let stored = origin.as_ref().and_then(|origin| origin.topic_id.clone());
        match stored.zip(present.topic_id) {
            Some((stored, found)) if stored != found => Err(Error::OtherTopic {
                path: self.absolute(path),
                stored,
                found,
            }),
            _ => Ok(origin),
        }
    }

    pub(super) async fn stored(&self, partition: i32) -> Result<Option<StoredOffset>> {
        let path = self.offset_path(partition);
        let Some((data, Stat { version, .. })) = self.read(&path).await? else {
            return Ok(None);
        };
        let offset = nodes::offset(&data).map_err(|e| self.junk(&path, e))?;
        Ok(Some(StoredOffset { offset, version }))
    }

    /// Stores an offset, unless the partition has another owner.
    ///
    /// The version is read before the owner, and each new owner raises it before it delivers. A write of a former
    /// owner therefore fails, even if its session lives.
    pub(super) async fn commit(&self, partition: i32, offset: i64) -> Result<()> {
        let path = self.offset_path(partition);
        let stat = self.ask(&path, self.session.check_stat(&path)).await?;
        if !self.is_own(&self.owner_path(partition)).await? {
            return Err(self.fenced(partition));
        }
        self.write(partition, offset, stat.map(|stat| stat.version))
            .await
    }

    /// Writes an offset if its node has `version`, or is absent for `None`.
    pub(super) async fn write(
        &self,
        partition: i32,
        offset: i64,
        version: Option<i32>,
    ) -> Result<()> {
        let (path, data) = (self.offset_path(partition), offset.to_string());
        if version.is_some() {
            let set = self.session.set_data(&path, data.as_bytes(), version);
            return self.ask(&path, set).await.map(drop);
        }
        if self.read(&self.offsets).await?.is_none() {
            self.make_directory(&self.offsets).await?;
        }
        let options = self.ensemble.options(CreateMode::Persistent);
        let created = self.session.create(&path, data.as_bytes(), &options);
        self.ask(&path, created).await.map(drop)
    }

    pub(super) fn fenced(&self, partition: i32) -> Error {
        let path = self.absolute(&self.owner_path(partition));
        Error::Fenced { path }
    }

    pub(super) fn offset_path(&self, partition: i32) -> String {
        format!("{}/{partition}", self.offsets)
    }

    /// Returns a path as operators see it, with the chroot.
    pub(super) fn absolute(&self, path: &str) -> String {
        format!("{}{path}", self.session.path().trim_end_matches('/'))
    }

    fn owner_path(&self, partition: i32) -> String {
        format!("{}/{partition}", self.owners)
    }

    fn id_path(&self) -> String {
        format!("{}/{}", self.ids, self.consumer)
    }

    /// Creates an ephemeral node, unless this session already has it.
    async fn hold(&self, path: String, data: &str) -> Result<()> {
        let options = self.ensemble.options(CreateMode::Ephemeral);
        let created = self.session.create(&path, data.as_bytes(), &options);
        match self.ask(&path, created).await {
            Err(Error::Request {
                source: api::Error::NodeExists,
                ..
            }) => self.expect_own(&path).await,
            created => created.map(drop),
        }
    }

    async fn expect_own(&self, path: &str) -> Result<()> {
        let (data, stat) = self.ask(path, self.session.get_data(path)).await?;
        self.expect_ephemeral(path, &stat)?;
        if stat.ephemeral_owner == self.session.session_id().0 {
            return Ok(());
        }
        let holder = match path.starts_with(&self.ids) {
            true => "this consumer's former session".to_owned(),
            false => nodes::shown(&data),
        };
        let path = self.absolute(path);
        Err(Error::Taken { path, holder })
    }

    fn expect_ephemeral(&self, path: &str, stat: &Stat) -> Result<()> {
        match stat.ephemeral_owner {
            0 => Err(self.junk(path, "is persistent, so no consumer holds it".to_owned())),
            _ => Ok(()),
        }
    }

    async fn is_own(&self, path: &str) -> Result<bool> {
        let stat = self.ask(path, self.session.check_stat(path)).await?;
        Ok(stat.is_some_and(|stat| stat.ephemeral_owner == self.session.session_id().0))
    }

    async fn read(&self, path: &str) -> Result<Option<(Vec<u8>, Stat)>> {
        self.ask(path, self.session.get_data(path).map(found)).await
    }

    async fn make_directory(&self, path: &str) -> Result<()> {
        let options = self.ensemble.options(CreateMode::Persistent);
        let made = self.ask(path, self.session.mkdir(path, &options).map(found));
        made.await?.ok_or_else(|| Error::NoChroot {
            path: self.session.path().to_owned(),
        })
    }

    /// Awaits an answer. The library gives up first, unless a server keeps the connection alive without answering.
    async fn ask<T>(
        &self,
        path: &str,
        answer: impl Future<Output = ZkResult<T>> + Send,
    ) -> Result<T> {
        let answer = timeout(2 * self.session.session_timeout(), Box::pin(answer)).await;
        let answer = answer.unwrap_or(Err(api::Error::Timeout));
        answer.map_err(|source| self.failed(path, source))
    }

    fn failed(&self, path: &str, source: api::Error) -> Error {
        let path = self.absolute(path);
        Error::Request { path, source }
    }

    fn junk(&self, path: &str, problem: String) -> Error {
        let path = self.absolute(path);
        Error::Junk { path, problem }
    }
}

type ZkResult<T> = std::result::Result<T, api::Error>;

/// Opens a session that sends only the requests of ZooKeeper 3.4. [`Ensemble::connect`] assumes 3.5, whose answer to
/// a creation has the node's [`Stat`].
async fn connect(ensemble: &Ensemble) -> std::result::Result<api::Client, ConnectError> {
    let connector = api::Client::connector().with_server_version(3, 4, 0);
    Box::pin(ensemble.connect_by(connector)).await
}

/// Turns a missing node into `None`.
fn found<T>(answer: ZkResult<T>) -> ZkResult<Option<T>> {
    match answer {
        Err(api::Error::NoNode) => Ok(None),
        answer => answer.map(Some),
    }
}

fn cause(error: MultiWriteError) -> api::Error {
    let (MultiWriteError::RequestFailed { source }
    | MultiWriteError::OperationFailed { source, .. }) = error;
    source
}

/// Calls `ask` for all items, several at a time, and returns the results in order.
pub(super) async fn each<I: Send, T: Send, F: Future<Output = T> + Send>(
    items: Vec<I>,
    ask: impl Fn(I) -> F + Send + Sync,
) -> Vec<T> {
    let mut results = Vec::with_capacity(items.len());
    let mut items = items.into_iter();
    while items.len() > 0 {
        let some = join_all(items.by_ref().take(IN_FLIGHT).map(&ask));
        results.extend(some.await);
    }
    results
}
