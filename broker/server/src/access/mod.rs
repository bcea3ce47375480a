//! The rules that operators set through Kafka's API: ACLs, quotas and SCRAM users.
//!
//! ```text
//!  a change ─► `document` ─► access.json, or one node in ZooKeeper ─► Rules ─► `acl`: may a client do this?
//!                                                                       ├────► `quota`: how long must it pause?
//!                                                                       └────► the users of `wire/security`
//! ```
//! A change is durable before it applies. A member keeps a copy in `access.json`, from which `cluster join --rebuild`
//! restores the node.

use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock},
};

use broker_protocol::ErrorCode;
use serde::{Deserialize, Serialize};
use tracing::warn;

pub(crate) use self::document::Document;
use self::{
    acl::{Acl, Index},
    document::{Change, MAX_BYTES},
    quota::Debts,
};
use crate::{
    change_log::ChangeLog,
    cluster::{
        changes::on_disk,
        member::{Attempts, Member},
        topics::ChangeError,
    },
    config::{BrokerConfig, Problem},
    durable::replace_private_file,
    error::Error,
    shared::Shared,
    wire::security::Security,
};

pub(crate) mod acl;
pub(crate) mod document;
pub(crate) mod quota;

const FILE_NAME: &str = "access.json";

/// Configuration of access control, `[broker.acls]`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AclConfig {
    /// Checks every request against the ACLs. Default false, which allows everything. Kafka: `authorizer.class.name`.
    pub enabled: bool,
    /// Principals that may do everything, such as `User:admin`. Default: none. Kafka: `super.users`.
    pub super_users: Vec<String>,
    /// Opens a resource that no ACL mentions to everyone. Default false. Kafka: `allow.everyone.if.no.acl.found`.
    pub allow_everyone_if_no_acl_found: bool,
}

impl AclConfig {
    /// Returns all validation errors.
    pub(crate) fn problems(&self) -> Vec<Problem> {
        let is_principal = |text: &String| {
            text.strip_prefix(acl::USER).is_some_and(|name| {
                !name.is_empty() && name != "*" && name.trim() == name && !name.contains(";User:")
            })
        };
        Problem::of_checks([
            (
                self.super_users.iter().all(is_principal),
                "acls.super_users",
                "must list single users as User:NAME, such as [\"User:admin\", \"User:broker\"]",
            ),
            (
                !self.enabled || !self.super_users.is_empty(),
                "acls.super_users",
                "is empty, so a wrong ACL could lock everyone out; name an administrator, such as [\"User:admin\"]",
            ),
        ])
    }

    /// Returns true if a user name is among the super users.
    pub(crate) fn is_super_user(&self, name: &str) -> bool {
        self.super_users
            .iter()
            .any(|principal| principal.strip_prefix(acl::USER) == Some(name))
    }
}

/// One version of the document, ready for use.
#[derive(Debug, Clone, Default)]
pub(crate) struct Rules {
    pub(crate) document: Arc<Document>,
    pub(crate) acls: Index,
}

/// The rules in force, and the clients' debts under the quotas.
#[derive(Debug)]
pub(crate) struct Access {
    path: PathBuf,
    /// Locked for the length of a change.
    log: Mutex<ChangeLog>,
    rules: RwLock<Arc<Rules>>,
    debts: Debts,
}

/// Reads the document of a data directory, if it has one.
///
/// # Errors
/// The file cannot be read or understood.
pub(crate) fn read_document(data_dir: &Path) -> Result<Option<Document>, Error> {
    let path = data_dir.join(FILE_NAME);
    match fs::read(&path) {
        Ok(content) => Document::decode(&content)
            .map(Some)
            .map_err(|reason| Error::Damaged { path, reason }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(Error::File {
            operation: "read",
            path,
            source,
        }),
    }
}

impl Access {
    /// Reads a single broker's rules. A member gets its rules from ZooKeeper before it serves.
    ///
    /// # Errors
    /// See [`read_document`].
    pub(crate) fn open(config: &BrokerConfig, security: &Security) -> Result<Self, Error> {
        let access = Self {
            path: config.data_dir.join(FILE_NAME),
            log: Mutex::default(),
            rules: RwLock::default(),
            debts: Debts::default(),
        };
        if config.cluster.is_none()
            && let Some(document) = read_document(&config.data_dir)?
        {
            access.apply(Arc::new(document), security);
        }
        Ok(access)
    }

    pub(crate) fn rules(&self) -> Arc<Rules> {
        Arc::clone(&self.rules.read().unwrap_or_else(PoisonError::into_inner))
    }

    fn apply(&self, document: Arc<Document>, security: &Security) {
        if let Some(users) = security.users() {
            users.adopt(&document.users);
        }
        let has_new_quotas = document.quotas != self.rules().document.quotas;
        let rules = Arc::new(Rules {
            acls: Index::of(&document.acls),
            document,
        });
        *self.rules.write().unwrap_or_else(PoisonError::into_inner) = rules;
        if has_new_quotas {
            self.debts.forgive();
        }
    }

    fn log(&self) -> MutexGuard<'_, ChangeLog> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Edits a single broker's document, and replaces its file. Blocks on the disk.
    fn rewrite<T>(
        &self,
        log: &mut ChangeLog,
        security: &Security,
        edit: impl FnOnce(&mut Document) -> T,
    ) -> Result<T, ChangeError> {
        let (result, edited) = self.rules().document.edited(edit)?;
        let Some(document) = edited else {
            return Ok(result);
        };
        let content = document.encode();
        *log = ChangeLog::default();
        let stored = replace_private_file(&self.path, &content);
        if stored
            .as_ref()
            .err()
            .is_none_or(|failed| failed.new_content)
        {
            self.apply(Arc::new(document), security);
        }
        stored.map_err(|failed| {
            ChangeError::refusal(
                ErrorCode::KafkaStorageError,
                format!("cannot write {FILE_NAME}: {}", failed.source),
            )
        })?;
        // An appended ACL takes more bytes than one in the document, so the file's limit keeps the document's.
        *log = ChangeLog::after(content.len(), MAX_BYTES);
        Ok(result)
    }

    /// Adds ACLs to a single broker's rules in place. Blocks on the disk.
    fn append(&self, mut acls: BTreeSet<Acl>, security: &Security) -> Result<usize, ChangeError> {
        let mut log = self.log();
        acls.retain(|acl| !self.rules().document.acls.contains(acl));
        if acls.is_empty() {
            return Ok(0);
        }
        if !log.append(&self.path, &Change::AddAcls(acls.clone())) {
            return self.rewrite(&mut log, security, |document| document.add_acls(&acls));
        }
        let mut rules = self.rules.write().unwrap_or_else(PoisonError::into_inner);
        let rules = Arc::make_mut(&mut rules);
        for acl in &acls {
            rules.acls.insert(acl);
        }
        Ok(Arc::make_mut(&mut rules.document).add_acls(&acls))
    }

    /// Applies the cluster's document and keeps a copy. Blocks on the disk.
    pub(crate) fn follow(&self, document: Option<&Arc<Document>>, security: &Security) {
        let known = Arc::clone(&self.rules().document);
        let document = document.cloned().unwrap_or_default();
        if Arc::ptr_eq(&document, &known) || document == known {
            return;
        }
        self.apply(Arc::clone(&document), security);
        let _changing = self.log();
        if let Err(failed) = replace_private_file(&self.path, &document.encode()) {
            warn!(
                error = %failed.source,
                "cannot write {FILE_NAME}; a rebuild of ZooKeeper from this directory would restore older rules"
            );
        }
    }
}

/// Edits the document, and returns the result of `edit` once this broker applies the change. Cancel safe.
///
/// # Errors
/// The document would be too large, or could not be stored. In a cluster, the change may have happened.
pub(crate) async fn change<T: Send + 'static>(
    broker: &Arc<Shared>,
    edit: impl Fn(&mut Document) -> T + Send + Sync + 'static,
) -> Result<T, ChangeError> {
    if let Some(member) = &broker.member {
        return Box::pin(change_in_cluster(member, edit)).await;
    }
    on_disk(broker, move |broker| {
        broker
            .access
            .rewrite(&mut broker.access.log(), &broker.security, edit)
    })
    .await
}

/// Adds ACLs, and returns the number of new ones. A single broker does so without rewriting the others.
///
/// # Errors
/// See [`change`].
pub(crate) async fn add_acls(
    broker: &Arc<Shared>,
    acls: BTreeSet<Acl>,
) -> Result<usize, ChangeError> {
    if broker.member.is_some() {
        return change(broker, move |document| document.add_acls(&acls)).await;
    }
    on_disk(broker, move |broker| {
        broker.access.append(acls, &broker.security)
    })
    .await
}

async fn change_in_cluster<T: Send>(
    member: &Member,
    edit: impl Fn(&mut Document) -> T + Send + Sync,
) -> Result<T, ChangeError> {
    let mut attempts = Attempts::new(member);
    loop {
        let (session, view) = attempts.next().await?;
        let (document, version) = view.access.clone().unzip();
        let document = document.unwrap_or_default();
        let (result, edited) = document.edited(&edit)?;
        // Storing an unchanged document shows that the view was not behind.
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
