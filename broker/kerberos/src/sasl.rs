//! The client of the SASL mechanism GSSAPI (RFC 4752).

use crate::gss::Context;
use crate::{Error, Login};

/// The security layers, as bits of the server's offer.
pub(crate) const NONE: u8 = 1;
const INTEGRITY: u8 = 2;
const PRIVACY: u8 = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Authenticating,
    ChoosingLayer,
    Complete { layer: u8 },
}

/// One authentication to one server. It chooses the strongest security layer that the server offers.
pub struct SaslClient {
    login: Login,
    context: Context,
    stage: Stage,
}

impl std::fmt::Debug for SaslClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut debug = f.debug_struct("SaslClient");
        debug.field("stage", &self.stage).finish_non_exhaustive()
    }
}

impl SaslClient {
    /// Prepares the authentication to the principal `service/host`.
    ///
    /// # Errors
    /// The same as [`Login::ticket`].
    pub fn new(login: &Login, service: &str, host: &str) -> Result<Self, Error> {
        let (credential, _) = login.credential()?;
        Ok(Self {
            login: login.clone(),
            context: credential.context(&format!("{service}@{host}"))?,
            stage: Stage::Authenticating,
        })
    }

    /// Takes the server's challenge, which is empty at first, and returns the response. Send every response, also
    /// an empty one and the one that completes the exchange.
    ///
    /// # Errors
    /// If the KDC gives no ticket for the service, or the server's challenge is invalid.
    pub fn step(&mut self, challenge: &[u8]) -> Result<Vec<u8>, Error> {
        match self.stage {
            Stage::Authenticating => {
                let stepped = self.context.step(challenge);
                let (token, established) = stepped.map_err(|status| self.login.explain(status))?;
                if established {
                    self.stage = Stage::ChoosingLayer;
                }
                Ok(token)
            }
            Stage::ChoosingLayer => self.choose_layer(challenge),
            Stage::Complete { .. } => Err(Error::Exchange(
                "the server sent a challenge after the last one",
            )),
        }
    }

    fn choose_layer(&mut self, challenge: &[u8]) -> Result<Vec<u8>, Error> {
        // Some servers answer the empty response with an empty challenge first.
        if challenge.is_empty() {
            return Ok(Vec::new());
        }
        let (offer, _) = self.context.unwrap(challenge).map_err(Error::Other)?;
        let [offered, _, _, _] = offer.as_slice() else {
            return Err(Error::Exchange(
                "the server's offer of security layers is malformed",
            ));
        };
        let layer = [PRIVACY, INTEGRITY, NONE]
            .into_iter()
            .find(|layer| offered & layer != 0);
        let layer = layer.ok_or(Error::Exchange("the server offers no known security layer"))?;
        // The other three bytes are the size limit of a wrapped message.
        let size = if layer == NONE { 0 } else { 0xff };
        let response = self
            .context
            .wrap(&[layer, size, size, size], false)
            .map_err(Error::Other)?;
        self.stage = Stage::Complete { layer };
        Ok(response)
    }

    /// Returns true once [`Self::step`] has returned the last response.
    #[must_use]
    pub const fn is_complete(&self) -> bool {
        matches!(self.stage, Stage::Complete { .. })
    }

    /// Returns true if all further messages must pass through [`Self::wrap`] and [`Self::unwrap`].
    #[must_use]
    pub const fn has_security_layer(&self) -> bool {
        matches!(self.stage, Stage::Complete { layer } if layer != NONE)
    }

    /// Signs a message for the server, and encrypts it under the privacy layer.
    ///
    /// # Errors
    /// If there is no security layer.
    pub fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let private = self.is_private()?;
        self.context.wrap(message, private).map_err(Error::Other)
    }

    /// Checks a message from the server and returns its content.
    ///
    /// # Errors
    /// If there is no security layer, or the message was changed, repeated or not protected as agreed.
    pub fn unwrap(&mut self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let private = self.is_private()?;
        let (content, encrypted) = self.context.unwrap(message).map_err(Error::Other)?;
        if private && !encrypted {
            return Err(Error::Exchange(
                "the server sent a message without the agreed encryption",
            ));
        }
        Ok(content)
    }

    fn is_private(&self) -> Result<bool, Error> {
        match self.has_security_layer() {
            true => Ok(self.stage == Stage::Complete { layer: PRIVACY }),
            false => Err(Error::Exchange("no security layer was agreed")),
        }
    }
}
