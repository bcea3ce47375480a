//! What goes back to a client: a frame, or why there is none and the connection is closed.

use broker_log::LogSlice;
use broker_protocol::{
    DecodeError, EncodeError,
    frame::{self, RequestHeader},
    messages::{ApiKey, Message},
};
use bytes::BytesMut;
use tokio::sync::OwnedSemaphorePermit;
use tracing::error;

/// Of two budgets, as far as something was taken from them.
pub(crate) type Permits = [Option<OwnedSemaphorePermit>; 2];

/// An answer as it goes over the wire.
#[derive(Debug)]
pub(crate) struct Reply {
    /// Length, header and message, but for what is in `files`.
    pub(crate) frame: BytesMut,
    /// Bytes of files, and before which byte of the frame they belong; in their order.
    pub(crate) files: Vec<(usize, LogSlice)>,
    /// Kept until the frame has been written.
    pub(crate) permits: Permits,
    /// Kafka's numbers of the errors in it.
    pub(crate) errors: Vec<i16>,
}

impl Reply {
    /// One that is all in `frame`.
    pub(super) fn whole(frame: BytesMut, errors: Vec<i16>) -> Self {
        Self {
            frame,
            files: Vec::new(),
            permits: Permits::default(),
            errors,
        }
    }

    /// Bytes on the wire.
    pub(crate) fn len(&self) -> usize {
        let files = self.files.iter().map(|(_, slice)| slice.len());
        self.frame.len() + files.sum::<usize>()
    }
}

/// Why a request is not answered and its connection closed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refused {
    /// Not a request, or not one of its version.
    #[error("malformed request")]
    Malformed(#[from] DecodeError),
    /// Not in the table.
    #[error("{} version {version} is not supported", api.name())]
    NotServed { api: ApiKey, version: i16 },
    /// A produce request without acknowledgement failed; closing is the only way to say so.
    #[error("a produce request with acks=0 failed: {reason}")]
    Unacknowledged { reason: String },
    /// Nothing but the authentication is answered before it.
    #[error("{} before authentication", api.name())]
    Unauthenticated { api: ApiKey },
    /// An answer that does not fit its version: a mistake in a handler.
    #[error("cannot encode the response")]
    Unencodable(#[from] EncodeError),
}

/// [`reply`], for a handler that always answers.
pub(super) fn answered<M: Message>(
    response: &M,
    version: i16,
    header: &RequestHeader,
) -> Result<Option<Reply>, Refused> {
    Ok(Some(reply(response, version, header)?))
}

/// The frame of a message.
pub(super) fn reply<M: Message>(
    response: &M,
    version: i16,
    header: &RequestHeader,
) -> Result<Reply, EncodeError> {
    reply_into(BytesMut::new(), response, version, header)
}

/// [`reply`] behind what is in `frame`.
pub(super) fn reply_into<M: Message>(
    mut frame: BytesMut,
    response: &M,
    version: i16,
    header: &RequestHeader,
) -> Result<Reply, EncodeError> {
    let errors = encode(&mut frame, response, version, header)?;
    Ok(Reply::whole(frame, errors))
}

/// Appends an answer; the errors in it.
pub(super) fn encode<M: Message>(
    out: &mut BytesMut,
    response: &M,
    version: i16,
    header: &RequestHeader,
) -> Result<Vec<i16>, EncodeError> {
    frame::encode_response(out, response, version, header.correlation_id).inspect_err(
        |error| error!(message = M::NAME, version, %error, "cannot encode the response"),
    )?;
    let mut errors = Vec::new();
    response.error_codes(&mut |code| {
        if code != 0 {
            errors.push(code);
        }
    });
    Ok(errors)
}
