//! The changes of ACLs, quotas, users and the settings of brokers, on a single broker or in a cluster.

use std::{collections::BTreeSet, sync::Arc};

use super::on_disk;
use crate::{
    access::{AccessDocument, acl::Acl},
    cluster::{
        member::{CasRetries, Member},
        node::Node,
    },
    error::change::ChangeError,
};

/// Edits the document, and returns the result of `edit` once this broker applies the change. Cancel safe.
///
/// # Errors
/// The document would be too large, or could not be stored. In a cluster, the change may have happened.
pub(crate) async fn change<T: Send + 'static>(
    node: &Arc<Node>,
    edit: impl Fn(&mut AccessDocument) -> T + Send + Sync + 'static,
) -> Result<T, ChangeError> {
    if let Some(member) = &node.member {
        return Box::pin(change_in_cluster(member, edit)).await;
    }
    on_disk(node, move |node| {
        let mut log = node.access.log();
        let changed = node.access.rewrite(&mut log, &node.security, edit);

        // A write that has failed halfway may have changed the document too.
        node.topics
            .adopt_settings(&node.access.rules().document.broker_settings);
        changed
    })
    .await
}

/// Adds ACLs, and returns the number of new ones. A single broker does so without rewriting the others.
///
/// # Errors
/// See [`change`].
pub(crate) async fn add_acls(node: &Arc<Node>, acls: BTreeSet<Acl>) -> Result<usize, ChangeError> {
    if node.member.is_some() {
        return change(node, move |document| document.add_acls(&acls)).await;
    }
    on_disk(node, move |node| node.access.append(acls, &node.security)).await
}

async fn change_in_cluster<T: Send>(
    member: &Member,
    edit: impl Fn(&mut AccessDocument) -> T + Send + Sync,
) -> Result<T, ChangeError> {
    let mut attempts = CasRetries::new(member);
    loop {
        let (session, view) = attempts.next().await?;
        let (document, version) = view.access.clone().unzip();
        let document = document.unwrap_or_default();
        let (result, edited) = document.edited(&edit)?;
        // An unchanged document is stored too: the compare-and-set proves that the view was not stale.
        if attempts
            .stored(session.store_access(edited.as_ref().unwrap_or(&document), version))
            .await?
        {
            attempts
                .shown(|view| view.access.as_ref().map(|(_, shown)| *shown) > version)
                .await;
            return Ok(result);
        }
    }
}
