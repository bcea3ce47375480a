//! A user that was created through Kafka's API.

use broker_protocol::sasl::scram::{Credential, Hash};
use serde::{Deserialize, Serialize};

/// A user's SCRAM credentials, in the text form of the users file.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct StoredUser {
    #[serde(
        rename = "SCRAM-SHA-256",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    sha256: Option<String>,
    #[serde(
        rename = "SCRAM-SHA-512",
        default,
        skip_serializing_if = "Option::is_none"
    )]
    sha512: Option<String>,
}

impl std::fmt::Debug for StoredUser {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StoredUser").finish_non_exhaustive()
    }
}

impl StoredUser {
    pub(crate) fn credential(&self, hash: Hash) -> Option<Credential> {
        let text = match hash {
            Hash::Sha256 => &self.sha256,
            Hash::Sha512 => &self.sha512,
        };
        Credential::parse(hash, text.as_ref()?).ok()
    }

    /// Sets or deletes a credential, and returns true if there was one.
    pub(crate) fn replace(&mut self, hash: Hash, credential: Option<&Credential>) -> bool {
        let text = match hash {
            Hash::Sha256 => &mut self.sha256,
            Hash::Sha512 => &mut self.sha512,
        };
        std::mem::replace(text, credential.map(Credential::stored_text)).is_some()
    }
}
