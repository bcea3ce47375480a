//! The client handle and request routing.

use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use broker_common::sync::Mutex;
use broker_protocol::error_code::ErrorCode;
use broker_protocol::ids::TopicName;
use broker_protocol::messages::Request;
use futures::future::BoxFuture;
use tracing::debug;

use crate::backoff::{RetryPolicy, retry};
use crate::config::ClientConfig;
use crate::connection::ConnectionSettings;
use crate::error::{Error, Result};
use crate::metadata::{Leader, MetadataCache};
use crate::pool::{ConnectionPool, ConnectionPurpose};
use crate::read_ahead::ReadAhead;
use crate::request_context::RequestContext;
use crate::tasks::TaskSpawner;

/// A client of one cluster. Clones share connections and metadata. Everything closes once the last clone, and
/// every range and producer created from it, has been dropped.
#[derive(Debug, Clone)]
pub struct Client {
    pub(crate) inner: Arc<ClientState>,
    pub(crate) read_ahead: Option<Arc<ReadAhead>>,
}

#[derive(Debug)]
pub(crate) struct ClientState {
    pub(crate) config: ClientConfig,
    pub(crate) bootstrap: Vec<Arc<str>>,
    pub(crate) pool: ConnectionPool,
    pub(crate) metadata: MetadataCache,
    /// Cached coordinator addresses for groups and transactional ids.
    pub(crate) coordinators: Mutex<BTreeMap<(i8, String), Arc<str>>>,
    pub(crate) copies: crate::mirror::CopyRoutes,
    pub(crate) tasks: TaskSpawner,
}

impl Drop for ClientState {
    fn drop(&mut self) {
        self.tasks.stop();
    }
}

impl Client {
    /// Connects to the first bootstrap broker that responds, retrying the whole list until
    /// [`connect_timeout`](ClientConfig::connect_timeout) expires. Cancel safe. Background tasks run on the
    /// caller's runtime.
    ///
    /// # Errors
    /// [`Error::InvalidConfig`]; [`Error::Unreachable`] naming all addresses; [`Error::Tls`],
    /// [`Error::WantsTls`], [`Error::NotAuthenticated`] and other security errors; [`Error::Protocol`] if the
    /// peer is not a broker.
    pub fn connect(config: ClientConfig) -> BoxFuture<'static, Result<Self>> {
        let limit = config.connect_timeout;
        Self::connect_within(config, limit)
    }

    /// Like [`Self::connect`], but retries until [`retry_deadline`](ClientConfig::retry_deadline) if that is longer.
    /// It suits unattended work, which should outlast a restart of the brokers.
    #[doc(hidden)]
    pub fn connect_patiently(config: ClientConfig) -> BoxFuture<'static, Result<Self>> {
        let limit = config.connect_timeout.max(config.retry_deadline);
        Self::connect_within(config, limit)
    }

    fn connect_within(config: ClientConfig, limit: Duration) -> BoxFuture<'static, Result<Self>> {
        Box::pin(async move {
            config.validate()?;
            let settings = ConnectionSettings::of(&config).await?;
            let tasks = TaskSpawner::new();
            let bootstrap = config
                .bootstrap
                .iter()
                .map(|address| Arc::from(address.as_str()));
            let client = Self {
                read_ahead: None,
                inner: Arc::new(ClientState {
                    bootstrap: bootstrap.collect(),
                    pool: ConnectionPool::new(settings, tasks.clone()),
                    metadata: MetadataCache::default(),
                    copies: crate::mirror::CopyRoutes::default(),
                    coordinators: Mutex::default(),
                    tasks,
                    config,
                }),
            };
            client.bootstrap(limit).await?;
            Ok(client)
        })
    }

    /// Opens another client of the same cluster, with its own connections and client id.
    ///
    /// # Errors
    /// Those of [`Self::connect`].
    pub async fn connect_as(&self, client_id: String) -> Result<Self> {
        Self::connect(ClientConfig {
            client_id,
            ..self.inner.config.clone()
        })
        .await
    }

    /// Closes all connections, stops all background tasks and waits for them to end. This includes the ranges
    /// and producers of this client and its clones. Pending operations fail with [`Error::Closed`] or
    /// [`Error::Disconnected`]. Dropping the last clone does the same without waiting. Cancel safe.
    pub async fn close(&self) {
        self.inner.tasks.stop();
        self.inner.tasks.ended().await;
    }

    pub(crate) fn policy(&self) -> RetryPolicy {
        RetryPolicy::of(&self.inner.config)
    }

    pub(crate) fn unreachable(&self, source: Arc<io::Error>) -> Error {
        let all = self.inner.metadata.addresses(&self.inner.bootstrap);
        Error::Unreachable {
            address: Arc::from(all.join(", ")),
            source,
        }
    }

    /// Sends a request to one broker on its shared connection, without retrying.
    pub(crate) async fn call<R: Request>(
        &self,
        address: &Arc<str>,
        purpose: ConnectionPurpose,
        wanted: &RangeInclusive<i16>,
        request: impl FnOnce(i16) -> R,
    ) -> Result<R::Response> {
        let connection = self.inner.pool.shared(address, purpose).await?;
        connection
            .call(wanted, self.inner.config.request_timeout, request)
            .await
    }

    /// Sends a request that any broker can serve, trying each known address once.
    pub(crate) async fn on_any<R: Request>(
        &self,
        wanted: &RangeInclusive<i16>,
        request: impl Fn(i16) -> R + Send + Sync,
    ) -> Result<R::Response> {
        let request = &request;
        self.on_each(|address| async move {
            self.call(&address, ConnectionPurpose::Control, wanted, request)
                .await
        })
        .await
    }

    /// Tries each known address once, until one responds.
    pub(crate) async fn on_each<T: Send, F: Future<Output = Result<T>> + Send>(
        &self,
        ask: impl Fn(Arc<str>) -> F + Send + Sync,
    ) -> Result<T> {
        let mut last = None;
        for address in self.inner.metadata.addresses(&self.inner.bootstrap) {
            match ask(Arc::clone(&address)).await {
                Ok(response) => {
                    self.inner.metadata.prefer(&address);
                    return Ok(response);
                }
                Err(error) => {
                    debug!(%address, %error, "broker did not respond, trying the next one");
                    last = Some(error);
                }
            }
        }
        Err(self.none_responded(last))
    }

    /// Returns the error after all addresses have failed. `last` is that of the last one.
    pub(crate) fn none_responded(&self, last: Option<Error>) -> Error {
        match last {
            Some(Error::Unreachable { source, .. }) => self.unreachable(source),
            Some(error) => error,
            None => self.unreachable(Arc::new(io::ErrorKind::AddrNotAvailable.into())),
        }
    }

    /// Sends a request to a partition's leader, retrying with fresh metadata until the deadline.
    pub(crate) async fn on_leader<R: Request, T: Send>(
        &self,
        topic: &TopicName,
        partition: i32,
        wanted: &RangeInclusive<i16>,
        request: impl Fn(&Leader) -> R + Send + Sync,
        read: impl Fn(R::Response) -> Result<T> + Send + Sync,
    ) -> Result<T> {
        let subject = RequestContext::new(R::NAME)
            .topic(topic)
            .partition(partition);
        let (request, read) = (&request, &read);
        retry(&self.policy(), subject, || async move {
            let leader = self.leader(topic, partition).await?;
            let call = self.call(&leader.address, ConnectionPurpose::Control, wanted, |_| {
                request(&leader)
            });
            let outcome = call.await.and_then(read);
            if outcome.as_ref().is_err_and(Error::wants_refresh) {
                self.inner.metadata.forget(topic, leader.generation);
            }
            outcome
        })
        .await
    }

    /// Sends a request to the controller, retrying until the deadline.
    pub(crate) async fn on_controller<'a, R: Request>(
        &self,
        topic: impl Into<Option<&'a TopicName>> + Send,
        wanted: &RangeInclusive<i16>,
        request: impl Fn(i16) -> R + Send + Sync,
        read: impl Fn(R::Response) -> Result<()> + Send + Sync,
    ) -> Result<()> {
        let subject = RequestContext::new(R::NAME).topic(topic);
        let (request, read) = (&request, &read);
        retry(&self.policy(), subject, || async move {
            self.ask_metadata(Some(&[])).await?;
            let address = self.controller_address()?;
            self.call(&address, ConnectionPurpose::Control, wanted, request)
                .await
                .and_then(read)
        })
        .await
    }

    fn controller_address(&self) -> Result<Arc<str>> {
        let metadata = &self.inner.metadata;
        metadata.controller().ok_or_else(|| Error::Kafka {
            operation: "Metadata",
            code: ErrorCode::NotController,
            topic: None,
            partition: None,
            message: Some("the cluster currently has no controller".to_owned()),
        })
    }
}
