//! Kerberos logins: the broker's keys, and the names of the users.

use broker_common::causes::in_full;
use broker_kerberos::{SaslServer, ServiceKeys};

use super::AuthFailure;
use crate::config::kerberos::{KerberosConfig, NameRule};
use crate::error::Error;

pub(super) const GSSAPI: &str = "GSSAPI";

#[derive(Debug)]
pub(crate) struct Kerberos {
    keys: ServiceKeys,
    rules: Vec<NameRule>,
}

impl Kerberos {
    /// The configuration has been validated.
    pub(super) fn open(config: &KerberosConfig) -> Result<Self, Error> {
        Ok(Self {
            keys: ServiceKeys::open(&config.keytab, config.principal.as_deref())
                .map_err(|error| Error::Kerberos(Box::new(error)))?,
            rules: config
                .rules
                .iter()
                .flat_map(|rule| NameRule::parse(rule))
                .collect(),
        })
    }

    /// Begins or continues an exchange. Returns the challenge, and the user once it is complete.
    pub(super) fn step(
        &self,
        server: &mut Option<SaslServer>,
        token: &[u8],
    ) -> Result<(Vec<u8>, Option<String>), AuthFailure> {
        let refused = |error| {
            AuthFailure::new(format!(
                "{}; check that the broker's keytab is current, and the clocks",
                in_full(&error)
            ))
            .by_mechanism(GSSAPI)
        };
        let server = match server {
            Some(server) => server,
            None => server.insert(self.keys.accept().map_err(refused)?),
        };
        let challenge = server.step(token).map_err(refused)?;
        let user = server.client().map(|principal| {
            NameRule::user_of(&self.rules, principal, self.keys.realm()).ok_or_else(|| {
                AuthFailure::new(
                    "no rule of kerberos.rules gives the principal a name without / and @",
                )
                .of_user(Some(principal))
                .by_mechanism(GSSAPI)
            })
        });
        Ok((challenge, user.transpose()?))
    }
}
