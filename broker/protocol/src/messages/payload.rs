//! Record payloads, which can be sent without copying them into the message.

use std::{fmt, sync::OnceLock};

use bytes::{Bytes, BytesMut};

use super::wire::{Form, Wire};
use crate::primitives::{DecodeError, EncodeError, put_length};

/// A payload that is either inline or detached, that is, sent separately from a source such as a file.
///
/// Encoding writes only the length of a detached payload, leaving a hole. The sender
/// [lengthens](crate::frame::lengthen) the frame by the missing bytes and sends it in parts: up to
/// [`Hole::position`], then the hole's bytes, and so on. Decoding never produces a hole.
#[derive(Clone, PartialEq, Eq)]
pub enum Payload {
    /// Inline bytes.
    Bytes(Bytes),
    /// Detached bytes.
    Apart(Hole),
}

/// A placeholder for a detached payload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hole {
    len: usize,
    number: usize,
    position: OnceLock<usize>,
}

impl Hole {
    /// Creates a hole of `len` bytes. The sender uses `number` to identify the payload.
    pub fn new(len: usize, number: usize) -> Self {
        Self {
            len,
            number,
            position: OnceLock::new(),
        }
    }

    /// Returns the number passed to [`Hole::new`].
    pub fn number(&self) -> usize {
        self.number
    }

    /// Returns the index at which the payload belongs in the buffer that the message was first encoded into;
    /// `None` before encoding.
    pub fn position(&self) -> Option<usize> {
        self.position.get().copied()
    }
}

impl Payload {
    /// Returns the length in bytes, whether inline or detached.
    pub fn len(&self) -> usize {
        match self {
            Self::Bytes(bytes) => bytes.len(),
            Self::Apart(hole) => hole.len,
        }
    }

    /// Returns true if the payload is empty.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the inline bytes; empty for a detached payload.
    pub fn into_bytes(self) -> Bytes {
        match self {
            Self::Bytes(bytes) => bytes,
            Self::Apart(_) => Bytes::new(),
        }
    }

    /// Returns the hole of a detached payload.
    pub fn hole(&self) -> Option<&Hole> {
        match self {
            Self::Bytes(_) => None,
            Self::Apart(hole) => Some(hole),
        }
    }
}

impl fmt::Debug for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bytes(bytes) => bytes.fmt(f),
            Self::Apart(hole) => hole.fmt(f),
        }
    }
}

impl Default for Payload {
    fn default() -> Self {
        Self::Bytes(Bytes::new())
    }
}

impl From<Bytes> for Payload {
    fn from(bytes: Bytes) -> Self {
        Self::Bytes(bytes)
    }
}

impl Wire for Option<Payload> {
    fn empty() -> Self {
        Some(Payload::default())
    }

    fn min_len(form: Form) -> usize {
        Bytes::min_len(form)
    }

    fn write(&self, out: &mut BytesMut, form: Form) -> Result<(), EncodeError> {
        match self {
            Some(Payload::Bytes(bytes)) => bytes.write(out, form),
            Some(Payload::Apart(hole)) => {
                put_length(out, Some(hole.len), form.long())?;
                hole.position.get_or_init(|| out.len());
                Ok(())
            }
            None => None::<Bytes>.write(out, form),
        }
    }

    fn read(buf: &mut Bytes, form: Form) -> Result<Self, DecodeError> {
        Ok(Option::<Bytes>::read(buf, form)?.map(Payload::Bytes))
    }
}
