//! The stored form of ACLs, quotas, users and the settings of brokers: one JSON document, so that a change is atomic.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use broker_protocol::ErrorCode;
use serde::{Deserialize, Deserializer, Serialize, de::Error as _};

use super::{acl::Acl, quota::Quotas};
use crate::{
    config::dynamic::DynamicSettings, error::change::ChangeError, security::stored_user::StoredUser,
};

const FORMAT: u32 = 1;
/// The size limit, which a node of ZooKeeper sets.
pub(super) const MAX_BYTES: usize = 1_000_000;

/// All rules. Unknown fields are refused, because a build that ignored a rule could allow too much.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct AccessDocument {
    #[serde(deserialize_with = "known_format")]
    format: u32,
    pub(crate) acls: BTreeSet<Acl>,
    pub(crate) quotas: Quotas,
    pub(crate) users: BTreeMap<String, StoredUser>,
    /// Left out while it is empty, because releases before 0.11.0 refuse the field.
    #[serde(default, skip_serializing_if = "DynamicSettings::is_empty")]
    pub(crate) broker_settings: Arc<DynamicSettings>,
}

/// A change that a single broker appends to the document's file.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum AccessChange {
    AddAcls(BTreeSet<Acl>),
}

impl Default for AccessDocument {
    fn default() -> Self {
        Self {
            format: FORMAT,
            acls: BTreeSet::new(),
            quotas: Quotas::default(),
            users: BTreeMap::new(),
            broker_settings: Arc::default(),
        }
    }
}

impl AccessDocument {
    /// Reads a file with its appended changes.
    pub(super) fn decode(content: &[u8]) -> Result<Self, String> {
        let (json, changes) = crate::change_log::split(content)?;
        let mut document: Self = serde_json::from_slice(json).map_err(|error| error.to_string())?;
        for AccessChange::AddAcls(acls) in changes {
            document.acls.extend(acls);
        }
        Ok(document)
    }

    /// Adds ACLs, and returns the number of new ones.
    pub(crate) fn add_acls(&mut self, acls: &BTreeSet<Acl>) -> usize {
        let before = self.acls.len();
        self.acls.extend(acls.iter().cloned());
        self.acls.len() - before
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        // It holds only finite numbers, text, lists, and maps with text as keys.
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// Returns the result of an edit, and the new document if it differs.
    pub(crate) fn edited<T>(
        &self,
        edit: impl FnOnce(&mut Self) -> T,
    ) -> Result<(T, Option<Self>), ChangeError> {
        let mut edited = self.clone();
        let result = edit(&mut edited);
        let size = edited.encode().len();
        if size > MAX_BYTES {
            let message = format!(
                "ACLs, quotas and users would take {size} bytes, and the limit is {MAX_BYTES}; nothing was changed: \
                 replace literal ACLs by prefixed ones"
            );
            return Err(ChangeError::refusal(ErrorCode::PolicyViolation, message));
        }
        Ok((result, (edited != *self).then_some(edited)))
    }
}

fn known_format<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u32, D::Error> {
    match u32::deserialize(deserializer)? {
        FORMAT => Ok(FORMAT),
        other => Err(D::Error::custom(format!(
            "it has format {other}, and this build reads format {FORMAT}"
        ))),
    }
}
