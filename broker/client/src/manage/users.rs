//! Lists, sets and deletes the SCRAM credentials that a cluster stores (KIP-554).

use std::num::NonZeroU32;

use broker_protocol::messages::alter_user_scram_credentials::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use broker_protocol::messages::{
    AlterUserScramCredentialsRequest as Alter, AlterUserScramCredentialsResponse,
    DescribeUserScramCredentialsRequest as Describe,
};
use broker_protocol::sasl::{Mechanism, Secret, random, scram::Hash};
use bytes::Bytes;

use super::check;
use crate::admin::only;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::versions::ANY;

/// The mechanisms by Kafka's codes.
const MECHANISMS: [(i8, Mechanism); 2] = [(1, Mechanism::ScramSha256), (2, Mechanism::ScramSha512)];

/// A stored credential, without its secret.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScramCredential {
    /// The user's name.
    pub user: String,
    /// The mechanism.
    pub mechanism: Mechanism,
    /// The number of hash iterations.
    pub iterations: i32,
}

fn code_and_hash(mechanism: Mechanism) -> Result<(i8, Hash)> {
    let known = MECHANISMS.iter().find(|(_, known)| *known == mechanism);
    known
        .map(|(code, _)| *code)
        .zip(mechanism.scram())
        .ok_or_else(|| Error::InvalidConfig {
            field: "mechanism",
            problem: "must be SCRAM-SHA-256 or SCRAM-SHA-512".to_owned(),
        })
}

impl Client {
    /// Lists the stored credentials, sorted by user and mechanism.
    ///
    /// # Errors
    /// `CLUSTER_AUTHORIZATION_FAILED`; a broker before Kafka 2.7; a timeout.
    pub async fn scram_credentials(&self) -> Result<Vec<ScramCredential>> {
        let response = self.ask(|_| Describe { users: None }).await?;
        check::<Describe>(response.error_code, response.error_message.as_ref())?;
        let mut all = Vec::new();
        for result in response.results {
            check::<Describe>(result.error_code, result.error_message.as_ref())?;
            for (code, mechanism) in MECHANISMS {
                let stored = result
                    .credential_infos
                    .iter()
                    .find(|info| info.mechanism == code);
                all.extend(stored.map(|info| ScramCredential {
                    user: result.user.to_string(),
                    mechanism,
                    iterations: info.iterations,
                }));
            }
        }
        all.sort_by(|a, b| a.user.cmp(&b.user));
        Ok(all)
    }

    /// Creates or replaces a credential. The broker gets a salted hash, which takes milliseconds of CPU time.
    ///
    /// # Errors
    /// `UNACCEPTABLE_CREDENTIAL`; a mechanism other than SCRAM; otherwise as [`Self::scram_credentials`].
    pub async fn set_scram_credential(
        &self,
        user: &str,
        mechanism: Mechanism,
        iterations: u16,
        password: &Secret,
    ) -> Result<()> {
        let (mechanism, hash) = code_and_hash(mechanism)?;
        let salt: [u8; 16] = random().map_err(|fault| Error::InvalidConfig {
            field: "password",
            problem: format!("cannot be salted: {fault}"),
        })?;
        let rounds = NonZeroU32::new(iterations.into()).unwrap_or(NonZeroU32::MIN);
        let upsertions = vec![ScramCredentialUpsertion {
            name: user.into(),
            mechanism,
            iterations: iterations.into(),
            salt: Bytes::copy_from_slice(&salt),
            salted_password: Bytes::from_owner(hash.salted_password(
                password.expose(),
                &salt,
                rounds,
            )),
        }];
        self.alter_credential(Alter {
            upsertions,
            ..Alter::default()
        })
        .await
    }

    /// Deletes a credential. Kafka takes only one change of a user in a request.
    ///
    /// # Errors
    /// `RESOURCE_NOT_FOUND`; a mechanism other than SCRAM; otherwise as [`Self::scram_credentials`].
    pub async fn delete_scram_credential(&self, user: &str, mechanism: Mechanism) -> Result<()> {
        let (mechanism, _) = code_and_hash(mechanism)?;
        let deletions = vec![ScramCredentialDeletion {
            name: user.into(),
            mechanism,
        }];
        self.alter_credential(Alter {
            deletions,
            ..Alter::default()
        })
        .await
    }

    async fn alter_credential(&self, request: Alter) -> Result<()> {
        let read = |response: AlterUserScramCredentialsResponse| {
            let result = only(response.results.first(), "changed user")?;
            check::<Alter>(result.error_code, result.error_message.as_ref())
        };
        self.on_controller(None, &ANY, |_| request.clone(), read)
            .await
    }
}
