//! The rules that operators set through Kafka's API: ACLs, quotas, SCRAM users and the settings of brokers.
//!
//! ```text
//!  a change ─► `document` ─► access.json, or one node in ZooKeeper ─► AccessRules ─► `acl`: may a client do this?
//!                                                                             ├────► `quota`: how long must it pause?
//!                                                                             └────► the users of `security`
//! ```
//! A change is durable before it applies. A member keeps a copy in `access.json`, from which `cluster join --rebuild`
//! restores the node.

use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, MutexGuard},
};

use broker_common::sync::{Mutex, RwLock};
use broker_protocol::ErrorCode;
use tracing::warn;

pub(crate) use self::document::AccessDocument;
use self::{
    acl::{Acl, AclIndex},
    document::{AccessChange, MAX_BYTES},
    quota::ThrottleDeadlines,
};
use crate::{
    change_log::ChangeLog,
    config::BrokerConfig,
    durable::replace_private_file,
    error::{Error, change::ChangeError},
    security::Security,
};

pub(crate) mod acl;
pub(crate) mod document;
pub(crate) mod quota;

const FILE_NAME: &str = "access.json";

/// One version of the document, ready for use.
#[derive(Debug, Clone, Default)]
pub(crate) struct AccessRules {
    pub(crate) document: Arc<AccessDocument>,
    pub(crate) acls: AclIndex,
}

/// The rules in force, and the clients' debts under the quotas.
#[derive(Debug)]
pub(crate) struct Access {
    path: PathBuf,
    /// Locked for the length of a change.
    log: Mutex<ChangeLog>,
    rules: RwLock<Arc<AccessRules>>,
    debts: ThrottleDeadlines,
}

/// Reads the document of a data directory, if it has one.
///
/// # Errors
/// The file cannot be read or understood.
pub(crate) fn read_document(data_dir: &Path) -> Result<Option<AccessDocument>, Error> {
    let path = data_dir.join(FILE_NAME);
    match fs::read(&path) {
        Ok(content) => AccessDocument::decode(&content)
            .map(Some)
            .map_err(|reason| Error::Damaged { path, reason }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(Error::file("read", &path, source)),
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
            debts: ThrottleDeadlines::default(),
        };
        if config.cluster.is_none()
            && let Some(document) = read_document(&config.data_dir)?
        {
            access.apply(Arc::new(document), security);
        }
        Ok(access)
    }

    pub(crate) fn rules(&self) -> Arc<AccessRules> {
        Arc::clone(&self.rules.read())
    }

    fn apply(&self, document: Arc<AccessDocument>, security: &Security) {
        if let Some(users) = security.users() {
            users.adopt(&document.users);
        }
        let has_new_quotas = document.quotas != self.rules().document.quotas;
        let rules = Arc::new(AccessRules {
            acls: AclIndex::of(&document.acls),
            document,
        });
        *self.rules.write() = rules;
        if has_new_quotas {
            self.debts.forgive();
        }
    }

    pub(crate) fn log(&self) -> MutexGuard<'_, ChangeLog> {
        self.log.lock()
    }

    /// Edits a single broker's document, and replaces its file. Blocks on the disk.
    pub(crate) fn rewrite<T>(
        &self,
        log: &mut ChangeLog,
        security: &Security,
        edit: impl FnOnce(&mut AccessDocument) -> T,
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
    pub(crate) fn append(
        &self,
        mut acls: BTreeSet<Acl>,
        security: &Security,
    ) -> Result<usize, ChangeError> {
        let mut log = self.log();
        acls.retain(|acl| !self.rules().document.acls.contains(acl));
        if acls.is_empty() {
            return Ok(0);
        }
        if !log.append(&self.path, &AccessChange::AddAcls(acls.clone())) {
            return self.rewrite(&mut log, security, |document| document.add_acls(&acls));
        }
        let mut rules = self.rules.write();
        let rules = Arc::make_mut(&mut rules);
        for acl in &acls {
            rules.acls.insert(acl);
        }
        Ok(Arc::make_mut(&mut rules.document).add_acls(&acls))
    }

    /// Applies the cluster's document and keeps a copy. Blocks on the disk.
    pub(crate) fn follow(&self, document: Option<&Arc<AccessDocument>>, security: &Security) {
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
