//! The server of the SASL mechanism GSSAPI (RFC 4752), without a security layer. It reads only local files.

use std::ffi::CString;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use crate::error::Error;
use crate::gss::{Context, library};
use crate::keytab;
use crate::sasl::NONE;

/// A service's principal and keytab. Each exchange reads the keytab again.
#[derive(Debug)]
pub struct ServiceKeys {
    principal: String,
    keytab: CString,
}

/// One authentication of one client.
pub struct SaslServer {
    context: Context,
    stage: Stage,
}

/// Each stage after the first has the client's principal.
#[derive(Debug)]
enum Stage {
    Authenticating,
    /// The client has yet to answer the last token of the context.
    Established(String),
    OfferedLayer(String),
    Complete(String),
}

impl ServiceKeys {
    /// Chooses `principal`, or else the keytab's only one.
    ///
    /// # Errors
    /// If the library is missing, or the keytab is unreadable or lacks the principal.
    pub fn open(file: &Path, principal: Option<&str>) -> Result<Self, Error> {
        let keys = Self {
            principal: keytab::choose(file, principal)?,
            // A path that could be opened has no NUL.
            keytab: CString::new([b"FILE:", file.as_os_str().as_bytes()].concat())
                .unwrap_or_default(),
        };
        keys.accept().map(|_| keys)
    }

    /// The realm of the principal.
    #[must_use]
    pub fn realm(&self) -> &str {
        self.principal.rsplit('@').next().unwrap_or_default()
    }

    /// Begins an exchange.
    ///
    /// # Errors
    /// If the keytab no longer has the principal.
    pub fn accept(&self) -> Result<SaslServer, Error> {
        let context = library()?
            .acceptor(&self.principal, &self.keytab)
            .map_err(Error::Other)?;
        Ok(SaslServer {
            context,
            stage: Stage::Authenticating,
        })
    }
}

impl std::fmt::Debug for SaslServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SaslServer")
            .field("stage", &self.stage)
            .finish_non_exhaustive()
    }
}

impl SaslServer {
    /// Takes the client's response, and returns the next challenge.
    ///
    /// # Errors
    /// If the ticket is invalid or for another key, or the client demands a security layer.
    pub fn step(&mut self, response: &[u8]) -> Result<Vec<u8>, Error> {
        match &self.stage {
            Stage::Authenticating => {
                let (token, client) = self.context.accept(response).map_err(Error::Other)?;
                let Some(client) = client else {
                    return Ok(token);
                };
                self.stage = Stage::Established(client);
                if token.is_empty() {
                    self.step(&[])
                } else {
                    Ok(token)
                }
            }
            Stage::Established(client) => {
                self.stage = Stage::OfferedLayer(client.clone());
                self.context
                    .wrap(&[NONE, 0, 0, 0], false)
                    .map_err(Error::Other)
            }
            Stage::OfferedLayer(client) => {
                // The name that may follow is ignored: only the ticket says who the client is.
                let [NONE, _, _, _, ..] = *self.context.unwrap(response).map_err(Error::Other)?.0
                else {
                    return Err(Error::Exchange(
                        "the client chose a security layer that was not offered",
                    ));
                };
                self.stage = Stage::Complete(client.clone());
                Ok(Vec::new())
            }
            Stage::Complete(_) => Err(Error::Exchange(
                "the client sent a response after the last one",
            )),
        }
    }

    /// The client's principal, once the exchange is complete.
    #[must_use]
    pub fn client(&self) -> Option<&str> {
        if let Stage::Complete(client) = &self.stage {
            Some(client)
        } else {
            None
        }
    }
}
