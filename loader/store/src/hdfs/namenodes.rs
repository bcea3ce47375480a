//! The choice of the NameNode that gets the requests.
//!
//! All `NameNodes` of a name service are asked at once, at the first request and after trouble. While a request
//! is slow, the others are asked too, and the request is given up if one of them has become active. A change is
//! sent again only if it was certainly not executed.

use std::sync::Arc;
use std::time::Duration;

use broker_common::sync::Mutex;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use hdfs_native::{Client, HdfsError};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::clients::ClientSettings;
use super::conf::NameNodeGroup;
use super::errors::{Failure, first_line, simple_name};

/// The age of a request at which the other `NameNodes` are asked.
const SUSPICION: Duration = Duration::from_secs(1);
/// The time for a response once another NameNode is active. An open file moves there by itself within it.
const GRACE: Duration = Duration::from_secs(2);
/// The pause between two questions to a NameNode that is not active.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The wait for a failover while every NameNode is down or a standby.
const FAILOVER: Duration = Duration::from_secs(30);
/// The number of `NameNodes` that one request may be sent to in turn.
const MAX_TURNS: usize = 4;

/// The connections to the NameNode that was active last.
#[derive(Debug)]
pub(super) struct ActiveNameNode {
    index: usize,
    /// Talks to this NameNode only, so that no observer serves a stale read.
    pub(super) client: Client,
    /// Creates files. A file is bound to its client, so this one goes on to the other `NameNodes` by itself.
    pub(super) writing: Client,
}

/// The `NameNodes` of one store.
#[derive(Debug)]
pub(super) struct NameNodes {
    settings: Arc<ClientSettings>,
    current: Mutex<Option<Arc<ActiveNameNode>>>,
    /// Held by the one request that looks for the active NameNode.
    searching: tokio::sync::Mutex<()>,
    /// Held by the one slow request that asks the other `NameNodes`.
    watching: tokio::sync::Mutex<()>,
}

/// The last answer of each NameNode that is not active.
type StandbyResponses = Mutex<Vec<Option<String>>>;

impl NameNodes {
    /// Checks that a client can be made. It blocks, but does not connect.
    pub(super) fn new(settings: Arc<ClientSettings>) -> Result<Self, Failure> {
        let client = settings.client(NameNodeGroup::From(0))?;
        let only = (!settings.cluster.has_several()).then(|| ActiveNameNode::single(client));
        Ok(Self {
            settings,
            current: Mutex::new(only),
            searching: tokio::sync::Mutex::default(),
            watching: tokio::sync::Mutex::default(),
        })
    }

    pub(super) fn settings(&self) -> &ClientSettings {
        &self.settings
    }

    /// `host:port` of the link's NameNode.
    pub(super) fn address(&self, link: &ActiveNameNode) -> &str {
        self.settings.cluster.namenode(link.index)
    }

    /// Runs `request` on the active NameNode, and again after a failover if that is safe. The request passes its
    /// calls through [`Self::limited`].
    pub(super) async fn run<T, Answer>(
        &self,
        changes: bool,
        request: impl Fn(Arc<ActiveNameNode>) -> Answer + Send + Sync,
    ) -> Result<T, Failure>
    where
        Answer: Future<Output = Result<T, Failure>> + Send,
    {
        let (access, several) = (&self.settings.access, self.settings.cluster.has_several());
        let mut turns = 1;
        loop {
            let link = Box::pin(self.link()).await?;
            let failure = match request(Arc::clone(&link)).await {
                Ok(answer) => {
                    access.note_admission();
                    return Ok(answer);
                }
                Err(failure) => failure,
            };
            let failure = Box::pin(access.explain(failure, self.address(&link))).await;
            let is_gone = several && (failure.was_turned_away() || failure.was_lost());
            // After a timeout the kernel would keep retransmitting for 15 minutes; a new ticket has a new cache.
            if is_gone || matches!(failure, Failure::NoAnswer(_) | Failure::Kerberos(_)) {
                self.current
                    .lock()
                    .take_if(|current| Arc::ptr_eq(current, &link));
            }
            if !is_gone || changes && failure.was_lost() || turns == MAX_TURNS {
                return Err(failure);
            }
            turns += 1;
        }
    }

    /// Waits for one call until the timeout, or until another NameNode has taken over.
    pub(super) async fn limited<T>(
        &self,
        link: &ActiveNameNode,
        call: impl Future<Output = Result<T, HdfsError>> + Send,
    ) -> Result<T, Failure> {
        let limit = self.settings.timeout;
        let superseded = async {
            sleep(SUSPICION).await;
            let successor = Box::pin(self.successor(link)).await;
            sleep(GRACE).await;
            Failure::Superseded {
                silent: self.address(link).to_owned(),
                active: self.address(&successor).to_owned(),
            }
        };
        tokio::select! {
            biased;
            answer = timeout(limit, call) => answer.map_err(|_| Failure::NoAnswer(limit))?.map_err(Failure::Hdfs),
            failure = superseded, if self.settings.cluster.has_several() => Err(failure),
        }
    }

    fn current(&self) -> Option<Arc<ActiveNameNode>> {
        self.current.lock().clone()
    }

    fn adopt(&self, link: Arc<ActiveNameNode>) -> Arc<ActiveNameNode> {
        tracing::debug!(namenode = self.address(&link), "using this namenode");
        *self.current.lock() = Some(Arc::clone(&link));
        link
    }

    async fn link(&self) -> Result<Arc<ActiveNameNode>, Failure> {
        if let Some(link) = self.current() {
            return Ok(link);
        }
        // The wait for another request's search counts, so that requests do not fail one after the other.
        let begun = Instant::now();
        let _alone = self.searching.lock().await;
        match self.current() {
            Some(link) => Ok(link),
            None if self.settings.cluster.has_several() => {
                Ok(self.adopt(self.search(begun).await?))
            }
            None => Ok(self.adopt(ActiveNameNode::single(
                self.client(NameNodeGroup::From(0)).await?,
            ))),
        }
    }

    /// Asks all `NameNodes` until one is active. A silent one is given the whole timeout, because it may be an
    /// active one that pauses or is about to be replaced.
    async fn search(&self, begun: Instant) -> Result<Arc<ActiveNameNode>, Failure> {
        let cluster = &self.settings.cluster;
        let answers = Mutex::new(vec![None; cluster.count()]);
        let asking = (0..cluster.count()).map(|index| self.once_active(index, &answers));
        let mut asking: FuturesUnordered<_> = asking.collect();
        let end = begun + self.settings.timeout;
        let (mut deadline, mut refusal) = (
            end.min(begun + FAILOVER).max(Instant::now() + SUSPICION),
            None,
        );
        loop {
            match timeout_at(deadline, asking.next()).await {
                Ok(Some(Ok(link))) => return Ok(link),
                // The mistake may concern only this NameNode.
                Ok(Some(Err(failure))) => {
                    deadline = deadline.min(Instant::now() + GRACE);
                    refusal.get_or_insert(failure);
                }
                Err(_) if refusal.is_none() && deadline < end && answers.lock().contains(&None) => {
                    deadline = end;
                }
                Ok(None) | Err(_) => break,
            }
        }
        let answers = answers.lock();
        let describe = |(index, answer): (usize, &Option<String>)| {
            format!(
                "{}: {}",
                cluster.namenode(index),
                answer.as_deref().unwrap_or("no response")
            )
        };
        let answers: Vec<String> = answers.iter().enumerate().map(describe).collect();
        Err(refusal.unwrap_or_else(|| Failure::NotAccepted(answers.join("; "))))
    }

    /// Waits until another NameNode than that of `link` is active, possibly forever.
    async fn successor(&self, link: &ActiveNameNode) -> Arc<ActiveNameNode> {
        let _alone = self.watching.lock().await;
        let count = self.settings.cluster.count();
        let answers = Mutex::new(vec![None; count]);
        loop {
            if let Some(current) = self.current().filter(|current| current.index != link.index) {
                return current;
            }
            let others = (0..count).filter(|index| *index != link.index);
            let mut asking: FuturesUnordered<_> = others
                .map(|index| self.once_active(index, &answers))
                .collect();
            while let Some(outcome) = asking.next().await {
                if let Ok(successor) = outcome {
                    return self.adopt(successor);
                }
            }
            sleep(SUSPICION).await;
        }
    }

    /// Asks one NameNode until it is active. Fails if this client cannot authenticate to it.
    async fn once_active(
        &self,
        index: usize,
        answers: &StandbyResponses,
    ) -> Result<Arc<ActiveNameNode>, Failure> {
        let (access, address) = (&self.settings.access, self.settings.cluster.namenode(index));
        let client = self.client(NameNodeGroup::Only(index)).await?;
        // An observer serves reads, so the question is a change: one that fails, because the root is not a file.
        while let Err(error) = client.recover_lease("/").await {
            let answer = match access.explain(Failure::Hdfs(error), address).await {
                Failure::Hdfs(error) => match reason_to_wait(&error) {
                    Some(answer) => answer,
                    None => break,
                },
                Failure::NotAccepted(answer) => answer,
                refusal @ (Failure::Kerberos(_)
                | Failure::Denied { .. }
                | Failure::NoAnswer(_)
                | Failure::Superseded { .. }) => return Err(refusal),
            };
            if let Some(slot) = answers.lock().get_mut(index) {
                *slot = Some(answer);
            }
            sleep(POLL_INTERVAL).await;
        }
        let writing = self.client(NameNodeGroup::From(index)).await?;
        Ok(Arc::new(ActiveNameNode {
            index,
            client,
            writing,
        }))
    }

    async fn client(&self, route: NameNodeGroup) -> Result<Client, Failure> {
        let settings = Arc::clone(&self.settings);
        let made = tokio::task::spawn_blocking(move || settings.client(route)).await;
        made.map_err(|error| Failure::NotAccepted(error.to_string()))?
    }
}

impl ActiveNameNode {
    fn single(client: Client) -> Arc<Self> {
        let writing = client.clone();
        Arc::new(Self {
            index: 0,
            client,
            writing,
        })
    }
}

/// Returns the state of a NameNode that is not active. Any other refusal of a change comes from an active one.
fn reason_to_wait(error: &HdfsError) -> Option<String> {
    if let HdfsError::IOError(error) = error {
        return Some(error.to_string());
    }
    if matches!(
        error,
        HdfsError::FileNotFound(_) | HdfsError::PermissionDenied(_)
    ) {
        return None;
    }
    let (HdfsError::RPCError(class, text) | HdfsError::FatalRPCError(class, text)) = error else {
        return Some(error.to_string());
    };
    let text = first_line(text);
    match simple_name(class) {
        "RetriableException" if text.contains("SafeModeException") => None,
        "StandbyException" | "ObserverRetryOnActiveException" => Some("not active".to_owned()),
        "RetriableException" | "RpcServerException" => Some(text.to_owned()),
        _ => None,
    }
}
