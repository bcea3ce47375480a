//! Permissions for clients that act as mirrors. They hold with and without ACLs.
//!
//! | action | `mirror_users` or `mirror_listeners` set | neither set |
//! |---|---|---|
//! | create a copy, promote | the named clients | all clients |
//! | write an existing copy | the named clients | the user who began it, and local clients |
//! | demote | the named clients | local clients |
//!
//! A local client is an unauthenticated one on a loopback address. The second column keeps mirrors working on
//! a broker that does not list them. A single broker stores the owners in a separate file, so that older builds can
//! still read `topics.json`; a cluster has them in the topics' nodes.

use std::{
    collections::BTreeMap,
    fs, io,
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
};

use broker_common::sync::Mutex;
use tracing::warn;
use uuid::Uuid;

use super::{MirrorError, Mirrors};
use crate::{
    cluster::topics::Topics, config::BrokerConfig, durable::replace_file, error::Error,
    rate_limited::warn_rate_limited, security::Principal,
};

const FILE_NAME: &str = "mirror-owners.json";

/// An action that needs permission.
#[derive(Debug, Clone, Copy)]
pub(crate) enum MirrorAction {
    /// Creating or writing the copy with this topic id.
    Write(Uuid),
    Promote,
    Demote,
}

/// The requesting client.
#[derive(Debug)]
pub(crate) struct Caller<'a> {
    pub(crate) principal: &'a Principal,
    pub(crate) listener: &'a str,
    pub(crate) address: IpAddr,
}

impl Caller<'_> {
    pub(crate) fn is_local(&self) -> bool {
        self.principal.is_anonymous() && self.address.to_canonical().is_loopback()
    }

    fn is_named(&self, config: &BrokerConfig) -> bool {
        config
            .mirror_listeners
            .iter()
            .any(|name| name == self.listener)
            || config
                .mirror_users
                .iter()
                .any(|name| self.principal.is_called(name))
    }

    /// Checks that the client may perform an action.
    ///
    /// # Errors
    /// [`MirrorError::NotAllowed`].
    pub(crate) fn check(&self, mirrors: &Mirrors, action: MirrorAction) -> Result<(), MirrorError> {
        let (config, user) = (&mirrors.config, self.principal.name());
        let names_some = !config.mirror_listeners.is_empty() || !config.mirror_users.is_empty();
        let allowed = match action {
            _ if names_some => self.is_named(config),
            _ if self.is_local() => true,
            MirrorAction::Write(topic_id) => {
                let is_taken =
                    owner(mirrors, topic_id).is_some_and(|owner| !self.principal.is_called(&owner));
                !is_taken || !has_been_begun(&mirrors.topics, topic_id)
            }
            MirrorAction::Promote => true,
            MirrorAction::Demote => false,
        };
        if allowed {
            return Ok(());
        }
        let error = MirrorError::NotAllowed {
            user: user.to_owned(),
            listener: self.listener.to_owned(),
            action: match action {
                MirrorAction::Write(_) => "write this copy",
                MirrorAction::Promote => "promote a copy",
                MirrorAction::Demote => "turn a topic into a copy",
            },
        };
        warn_rate_limited!(address = %self.address, "{error}");
        Err(error)
    }

    /// Records this client as the owner of a copy that it has begun. Cancel safe.
    pub(super) async fn take_ownership(&self, mirrors: &Arc<Mirrors>, topic_id: Uuid) {
        let (this, user) = (Arc::clone(mirrors), self.principal.name().to_owned());
        let before = mirrors.rights.owners.lock().insert(topic_id, user.clone());
        if before == Some(user) {
            return;
        }
        let stored = mirrors
            .pool
            .run(move || this.rights.store(&this.topics))
            .await;
        if let Ok(Err(error)) = stored {
            warn!(%error, "cannot write {FILE_NAME}; after a restart, the first user \
                to mirror the topic will own the copy");
        }
    }
}

fn owner(mirrors: &Mirrors, topic_id: Uuid) -> Option<String> {
    match &mirrors.topics.by_id(topic_id)?.view {
        Some(view) => view.origin.owner.clone(),
        None => mirrors.rights.owners.lock().get(&topic_id).cloned(),
    }
}

/// Returns true if the topic is a copy that a mirror has written since it was created or demoted.
fn has_been_begun(topics: &Topics, topic_id: Uuid) -> bool {
    let epoch = topics
        .by_id(topic_id)
        .and_then(|topic| Some(topic.mirror.as_ref()?.mirror_epoch));
    epoch.is_some_and(|epoch| epoch != super::MirrorOf::NOT_BEGUN)
}

/// The owner of each copy, by topic id.
#[derive(Debug)]
pub(crate) struct CopyOwners {
    /// Locked while the file is replaced; taken before `owners`.
    path: Mutex<PathBuf>,
    owners: Mutex<BTreeMap<Uuid, String>>,
}

impl CopyOwners {
    /// Reads the owners.
    ///
    /// # Errors
    /// The file exists but cannot be read.
    pub(crate) fn open(data_dir: &Path) -> Result<Self, Error> {
        let path = data_dir.join(FILE_NAME);
        let owners = match fs::read(&path) {
            Ok(content) => serde_json::from_slice(&content).map_err(|error| Error::Damaged {
                path: path.clone(),
                reason: format!("{error} (deleting the file loses no records)"),
            })?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => BTreeMap::new(),
            Err(source) => return Err(Error::file("read", &path, source)),
        };
        Ok(Self {
            path: Mutex::new(path),
            owners: Mutex::new(owners),
        })
    }

    /// Writes the owners of the copies that still exist. Blocks on the disk.
    fn store(&self, topics: &Topics) -> io::Result<()> {
        let path = self.path.lock();
        let mut owners = self.owners.lock();
        owners.retain(|topic_id, _| has_been_begun(topics, *topic_id));
        let content = serde_json::to_vec(&*owners)?;
        drop(owners);
        replace_file(&path, &content).map_err(|failed| failed.source)
    }
}
