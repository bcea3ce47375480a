//! The fetching side of a fetch session (KIP-227).
//!
//! A session continues only from a response that arrived without an error. After anything else the two sides may
//! disagree about its content, so the next request closes it, names all partitions and opens a new one.

use broker_protocol::{
    ErrorCode,
    messages::{FetchRequest, FetchResponse},
};

#[derive(Debug, Default)]
pub(crate) struct Session {
    is_wanted: bool,
    /// The leader's id of the session, or 0.
    id: i32,
    /// The epoch of the request that awaits its response.
    sent: Option<i32>,
    /// The epoch of the next request; 0 opens a session.
    next: i32,
    /// True if the leader had no room for the last session.
    was_declined: bool,
}

impl Session {
    pub(crate) fn new(is_wanted: bool) -> Self {
        Self {
            is_wanted,
            ..Self::default()
        }
    }

    /// Makes the next request a full one.
    pub(crate) fn restart(&mut self) {
        (self.sent, self.next) = (None, 0);
    }

    /// Puts the session into a request. Returns true if the request must name all partitions.
    pub(crate) fn begin(&mut self, request: &mut FetchRequest) -> bool {
        let epoch = std::mem::take(&mut self.next);
        if self.is_wanted {
            (request.session_id, request.session_epoch) = (self.id, epoch);
            self.sent = Some(epoch);
            // A caller that gives up a long wait would never learn the id, and could not close the session.
            if epoch == 0 && !self.was_declined {
                request.max_wait_ms = 0;
            }
        }
        epoch == 0
    }

    /// Notes a response, and returns its error unless a full request cures it.
    pub(crate) fn end(&mut self, response: &FetchResponse) -> Option<ErrorCode> {
        let sent = self.sent.take();
        if let Err(code) = ErrorCode::from_i16(response.error_code).into_result() {
            return sent.is_none_or(|epoch| epoch == 0).then_some(code);
        }
        (self.id, self.was_declined) = (response.session_id, response.session_id == 0);
        if let Some(epoch) = sent.filter(|_| !self.was_declined) {
            self.next = epoch.checked_add(1).unwrap_or(1);
        }
        None
    }
}
