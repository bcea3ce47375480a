//! Retries the compare-and-set by which a client's request changes the cluster.

use std::{sync::Arc, time::Duration};

use broker_client::zookeeper::api;
use broker_protocol::ErrorCode;
use tokio::{
    sync::watch,
    time::{Instant, timeout, timeout_at},
};

use super::Member;
use crate::{
    cluster::zookeeper::{ClusterView, ZkSession, is_conflict},
    error::change::ChangeError,
};

/// The time limit of a change, which is below the usual time-out of clients.
const LIMIT: Duration = Duration::from_secs(15);
/// The longest wait for a newer view after a conflict.
const RETRY: Duration = Duration::from_millis(200);

/// A change that is repeated on newer views until it is stored or its time is up.
#[derive(Debug)]
pub(crate) struct CasRetries<'a> {
    member: &'a Member,
    views: watch::Receiver<Arc<ClusterView>>,
    deadline: Instant,
}

impl<'a> CasRetries<'a> {
    pub(crate) fn new(member: &'a Member) -> Self {
        Self::until(member, Instant::now() + LIMIT)
    }

    /// Begins attempts that end at the caller's own time limit.
    pub(crate) fn until(member: &'a Member, deadline: Instant) -> Self {
        let mut views = member.views();
        views.mark_changed();
        Self {
            member,
            views,
            deadline,
        }
    }

    /// Returns the session and the view for the next attempt.
    pub(crate) async fn next(&mut self) -> Result<(Arc<ZkSession>, Arc<ClusterView>), ChangeError> {
        while Instant::now() < self.deadline {
            drop(timeout(RETRY, self.views.changed()).await);
            if let Some(session) = self.member.session() {
                return Ok((session, Arc::clone(&self.views.borrow_and_update())));
            }
        }
        let message =
            "the change was not stored in time; check that ZooKeeper has a quorum, and repeat it";
        Err(ChangeError::refusal(ErrorCode::RequestTimedOut, message))
    }

    /// Runs a write. Returns false if another write came first.
    pub(crate) async fn stored(
        &self,
        write: impl Future<Output = Result<(), api::Error>>,
    ) -> Result<bool, ChangeError> {
        Ok(self.answer(write).await?.is_some())
    }

    /// Runs a request. Returns `None` if another write came first.
    pub(crate) async fn answer<T>(
        &self,
        write: impl Future<Output = Result<T, api::Error>>,
    ) -> Result<Option<T>, ChangeError> {
        match timeout_at(self.deadline, write)
            .await
            .unwrap_or(Err(api::Error::Timeout))
        {
            Ok(answer) => Ok(Some(answer)),
            Err(error) if is_conflict(&error) => Ok(None),
            Err(error) => Err(ChangeError::refusal(
                ErrorCode::RequestTimedOut,
                format!(
                    "ZooKeeper did not confirm the change ({error}); it may have been stored, so check before repeating it"
                ),
            )),
        }
    }

    /// Waits until this broker applies a stored change, so that the client's next request sees it. Returns false if the
    /// time is up first.
    pub(crate) async fn shown(&self, holds: impl FnMut(&ClusterView) -> bool) -> bool {
        timeout_at(self.deadline, self.member.wait_applied(holds))
            .await
            .is_ok()
    }
}
