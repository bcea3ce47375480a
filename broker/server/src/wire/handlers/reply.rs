//! The result of a request: a response frame, or the reason to close the connection.

use std::time::Duration;

use broker_log::LogSlice;
use broker_protocol::{
    DecodeError, EncodeError,
    frame::{self, RequestHeader},
    messages::{ApiKey, Message},
};
use bytes::BytesMut;
use tokio::sync::OwnedSemaphorePermit;
use tracing::error;

/// The permits, if any, taken from the two fetch budgets.
pub(crate) type Permits = [Option<OwnedSemaphorePermit>; 2];

/// An encoded response.
#[derive(Debug)]
pub(crate) struct Reply {
    /// Length, header and message, excluding the bytes in `files`.
    pub(crate) frame: BytesMut,
    /// File slices in order, each with its insertion position in the frame.
    pub(crate) files: Vec<(usize, LogSlice)>,
    /// Kept until the frame has been written.
    pub(crate) permits: Permits,
    /// The error codes in the response.
    pub(crate) errors: Vec<i16>,
    /// The pause that a quota demands after it.
    pub(super) pause: Duration,
}

impl Reply {
    /// Creates a reply without file slices.
    pub(super) fn whole(frame: BytesMut, errors: Vec<i16>) -> Self {
        Self {
            frame,
            files: Vec::new(),
            permits: Permits::default(),
            pause: Duration::ZERO,
            errors,
        }
    }

    /// Bytes on the wire.
    pub(crate) fn len(&self) -> usize {
        let files = self.files.iter().map(|(_, slice)| slice.len());
        self.frame.len() + files.sum::<usize>()
    }
}

/// The reason that a request closes its connection without a response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FatalRequestError {
    /// The request cannot be decoded in its version.
    #[error("malformed request")]
    Malformed(#[from] DecodeError),
    /// The API or version is unsupported.
    #[error("{} version {version} is not supported", api.name())]
    NotServed { api: ApiKey, version: i16 },
    /// The API is unknown.
    #[error("API key {key} is not supported")]
    UnknownApi { key: i16 },
    /// The API belongs to share groups.
    #[error("this broker has no share groups; use a consumer group")]
    ShareGroups,
    /// A produce request without acknowledgement failed; closing is the only way to say so.
    #[error("a produce request with acks=0 failed: {reason}")]
    Unacknowledged { reason: String },
    /// The client has not authenticated.
    #[error("{} before authentication", api.name())]
    Unauthenticated { api: ApiKey },
    /// The response is invalid for its version: a bug in a handler.
    #[error("cannot encode the response")]
    Unencodable(#[from] EncodeError),
}

/// The frame of a message.
pub(super) fn reply<M: Message>(
    response: &M,
    version: i16,
    header: &RequestHeader,
) -> Result<Reply, EncodeError> {
    reply_into(BytesMut::new(), response, version, header)
}

/// Like [`reply`], but appends to `frame`.
pub(super) fn reply_into<M: Message>(
    mut frame: BytesMut,
    response: &M,
    version: i16,
    header: &RequestHeader,
) -> Result<Reply, EncodeError> {
    let errors = encode(&mut frame, response, version, header)?;
    Ok(Reply::whole(frame, errors))
}

/// Appends a response and returns its error codes.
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
