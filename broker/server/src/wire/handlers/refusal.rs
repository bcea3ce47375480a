//! The refusal of one item of a request.

use broker_protocol::{ByteString, ErrorCode};

/// An error code and its message.
pub(super) type Refusal = (ErrorCode, String);

pub(super) fn refuse<T>(code: ErrorCode, message: impl Into<String>) -> Result<T, Refusal> {
    Err((code, message.into()))
}

pub(super) fn invalid<T>(message: impl Into<String>) -> Result<T, Refusal> {
    refuse(ErrorCode::InvalidRequest, message)
}

/// Converts a result to the code and the message of a response.
pub(super) fn outcome(result: Result<(), Refusal>) -> (i16, Option<ByteString>) {
    match result {
        Ok(()) => (ErrorCode::None.code(), None),
        Err((code, message)) => (code.code(), Some(message.into())),
    }
}
