//! An operator's requests about groups, disks, ACLs, quotas, SCRAM users and transactions. They use only Kafka's APIs.
//!
//! All calls are cancel safe, but a cancelled or failed change may have happened. Brokers leave out of their lists
//! whatever the user may not describe; [`Client::missing_right`] tells whether a list can be trusted to be complete.

mod acls;
mod disks;
mod groups;
mod quotas;
mod transactions;
mod users;
mod visibility;

use std::sync::Arc;

use broker_protocol::ByteString;
use broker_protocol::messages::Request;
use futures::future::join_all;

pub use self::acls::{Acl, Operation, PatternType, Permission, ResourceType};
pub use self::disks::{DataDirectory, StoredLog};
pub use self::groups::{GroupDescription, GroupMember, ListedGroup};
pub use self::quotas::{Quota, QuotaEntity};
pub use self::transactions::{ListedTransaction, OpenTransaction, TransactionDescription};
pub use self::users::ScramCredential;
pub use self::visibility::{Listing, MissingRight};
use crate::backoff::retry;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::pool::ConnectionPurpose;
use crate::request_context::RequestContext;
use crate::versions::ANY;

/// Converts an error code that concerns no topic to a result.
fn check<R: Request>(code: i16, message: Option<&ByteString>) -> Result<()> {
    RequestContext::new(R::NAME).check(code, message)
}

impl Client {
    /// Sends a request that any broker can serve, retrying until the deadline.
    async fn ask<R: Request>(
        &self,
        request: impl Fn(i16) -> R + Send + Sync,
    ) -> Result<R::Response> {
        let subject = RequestContext::new(R::NAME);
        Box::pin(retry(&self.policy(), subject, || {
            self.on_any(&ANY, &request)
        }))
        .await
    }

    /// Asks each live broker once for its part of a list. Returns the parts, and the errors of the other brokers.
    async fn gather<R: Request + Default, T: Send>(
        &self,
        read: impl Fn(R::Response) -> Result<Vec<T>> + Send + Sync,
    ) -> Result<(Vec<T>, Vec<Error>)> {
        let ask = |address: Arc<str>| async move {
            self.call(&address, ConnectionPurpose::Control, &ANY, |_| R::default())
                .await
        };
        let mut calls = Vec::new();
        for broker in self.cluster().await?.brokers {
            calls.push(ask(broker.address));
        }
        let (mut all, mut missing) = (Vec::new(), Vec::new());
        for response in join_all(calls).await {
            match response.and_then(&read) {
                Ok(part) => all.extend(part),
                Err(error) => missing.push(error),
            }
        }
        Ok((all, missing))
    }
}
