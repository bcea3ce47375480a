//! Reuses the memory of a connection's large responses.
//!
//! The allocator returns a large block to the system at once. A new one costs a page fault for each page, which takes
//! longer than receiving its bytes.

use std::time::Duration;

use bytes::{Bytes, BytesMut};

/// The allocator itself reuses smaller blocks.
const MIN_BYTES: usize = 4 << 20;
/// A connection that is idle for this long frees its buffers.
pub(crate) const MAX_IDLE: Duration = Duration::from_millis(500);

/// The buffers of the last two responses, which their readers may still hold.
#[derive(Debug, Default)]
pub(crate) struct FrameBuffers([Option<BytesMut>; 2]);

impl FrameBuffers {
    pub(crate) const fn is_empty(&self) -> bool {
        matches!(self.0, [None, None])
    }

    pub(crate) fn clear(&mut self) {
        self.0 = [None, None];
    }

    /// Returns an empty buffer with room for a response.
    pub(crate) fn take(&mut self, size: usize) -> BytesMut {
        let free = self
            .0
            .iter_mut()
            .find_map(|kept| kept.take_if(|buffer| size >= MIN_BYTES && buffer.try_reclaim(size)));
        free.unwrap_or_else(|| {
            self.0[0] = self.0[1].take();
            // The next response may be a batch larger. Pages that stay untouched cost nothing.
            BytesMut::with_capacity(if size < MIN_BYTES {
                size
            } else {
                size + size / 8
            })
        })
    }

    /// Returns the response in a buffer from [`Self::take`].
    pub(crate) fn freeze(&mut self, mut buffer: BytesMut) -> Bytes {
        match self.0.iter_mut().rfind(|kept| kept.is_none()) {
            Some(kept) if buffer.len() >= MIN_BYTES => {
                let frame = buffer.split().freeze();
                *kept = Some(buffer);
                frame
            }
            _ => buffer.freeze(),
        }
    }
}
