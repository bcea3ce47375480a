//! A connection's read buffer: bytes in, complete requests out.
//!
//! ```text
//!  socket ─► buffer ─► length ─► limit ─► byte permit ─► as many bytes ─► request
//!                                             └─ a larger one, until it is whole ─┘
//! ```
//!
//! Requests are slices of the buffer, which is reused once they are dropped. It starts at 16 KiB. A client
//! with more in flight gets a larger buffer from a shared budget, so that one read receives several requests. In a
//! cluster, a fast producer gets a still wider one, and its requests wait a moment for each other ([`linger`]).
//!
//! A request that exceeds either size takes permits from the broker's in-flight budget before it is read:
//! first 1 MiB, then four times the bytes received, because a client may announce more than it sends. Both
//! kinds of memory are released after a short idle period.
//!
//! The in-flight budget reserves the maximum request size for one request at a time, to be used when the rest
//! is exhausted. Otherwise partially read requests could deadlock.

use std::{io, pin::Pin, sync::Arc, time::Duration};

use broker_protocol::frame;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Instant, Sleep, sleep_until, timeout, timeout_at},
};
use tokio_util::sync::CancellationToken;

use super::{
    CloseReason,
    linger::{self, Linger},
};
use crate::{
    request_memory::LARGE_BUFFERS,
    shared::Shared,
    wire::{handlers, stream::Stream},
};

/// Initial buffer size.
const SMALL_BUFFER: usize = 16 * 1024;

/// Buffer size for a client with many bytes in flight.
const LARGE_BUFFER: usize = 256 * 1024;

/// Buffer size for a producer whose connection lingers.
const WIDE_BUFFER: usize = linger::TARGET_BYTES + LARGE_BUFFER;

/// Requests up to this many bytes are read without a permit.
const SMALL_REQUEST: usize = 64 * 1024;

/// Bytes of a larger request that are read with the first permit.
const FIRST_STEP: usize = 1024 * 1024;

/// Growth factor from one permit to the next.
const STEP: usize = 4;

/// Size limit of a request without records. Small fields take many times their wire size once decoded.
const MAX_CONTROL_REQUEST: usize = 8 * 1024 * 1024;

/// Request size limit before authentication.
const UNAUTHENTICATED_REQUEST: usize = 16 * 1024;
/// The same with Kerberos, whose tickets may list all of a user's groups.
const KERBEROS_REQUEST: usize = 64 * 1024;

/// The time that an idle client keeps its enlarged buffer.
const IDLE_TIMEOUT: Duration = Duration::from_millis(100);

/// The first bytes of a TLS handshake, as they appear in a frame's length prefix.
const TLS_HELLO: [u8; 2] = [0x16, 0x03];

/// The requests of one connection.
pub(super) struct ReadBuffer {
    shared: Arc<Shared>,
    stop: CancellationToken,
    /// Bytes received and not yet taken.
    buffer: BytesMut,
    /// Permit for a buffer of [`LARGE_BUFFER`].
    large: Option<OwnedSemaphorePermit>,
    /// Permit for the additional bytes of a buffer of [`WIDE_BUFFER`].
    wide: Option<OwnedSemaphorePermit>,
    /// Absent on a single broker, where an append is cheap, and if `produce_linger` is 0.
    linger: Option<Linger>,
    /// The same for the short waits for a producer's window.
    window: Option<Linger>,
    /// In-flight permit for a request that exceeds that size.
    in_flight: Option<OwnedSemaphorePermit>,
    /// Permit for the single-request reserve.
    set_aside: Option<OwnedSemaphorePermit>,
    /// Fires when the client may have gone idle.
    timer: Option<Pin<Box<Sleep>>>,
    /// The current request size limit.
    limit: usize,
}

impl ReadBuffer {
    /// Creates an empty buffer, which accepts only small requests until [`ReadBuffer::trust`].
    pub(super) fn new(shared: &Arc<Shared>, stop: &CancellationToken) -> Self {
        let lingers = shared.member.is_some() && !shared.config.produce_linger.is_zero();
        let history = |rate| lingers.then(|| Linger::new(rate, Instant::now()));
        Self {
            shared: Arc::clone(shared),
            stop: stop.clone(),
            buffer: BytesMut::new(),
            large: None,
            wide: None,
            linger: history(linger::HIGH_RATE),
            window: history(linger::WINDOW_RATE),
            in_flight: None,
            set_aside: None,
            timer: None,
            limit: if shared.config.kerberos.is_some() {
                KERBEROS_REQUEST
            } else {
                UNAUTHENTICATED_REQUEST
            },
        }
    }

    /// Raises the request size limit to the configured one, once the client is authenticated.
    pub(super) fn trust(&mut self) {
        let limit = self.shared.config.max_request_bytes.as_u64();
        self.limit = usize::try_from(limit).unwrap_or(usize::MAX);
    }

    /// Counts the bytes of produce requests that were taken.
    pub(super) fn count(&mut self, bytes: usize) {
        for linger in self.linger.iter_mut().chain(&mut self.window) {
            linger.count(bytes, Instant::now());
        }
    }

    /// Returns the buffer, for callers that read from the socket themselves.
    pub(super) fn unread(&mut self) -> &mut BytesMut {
        &mut self.buffer
    }

    /// Takes the next request, without its length prefix, if it is fully buffered.
    pub(super) fn ready(&mut self) -> Option<Bytes> {
        let length = self.peek()?;
        self.buffer.advance(frame::PREFIX_LEN);
        Some(self.buffer.split_to(length).freeze())
    }

    /// Like [`ReadBuffer::ready`], but only if the request matches `is`.
    pub(super) fn ready_if(&mut self, is: impl FnOnce(&[u8]) -> bool) -> Option<Bytes> {
        let length = self.peek()?;
        let request = self.buffer.get(frame::PREFIX_LEN..)?.get(..length)?;
        if is(request) { self.ready() } else { None }
    }

    /// Returns true if a complete request is buffered.
    pub(super) fn has_request(&self) -> bool {
        self.peek().is_some()
    }

    /// Returns the length of the next request if it is fully buffered.
    fn peek(&self) -> Option<usize> {
        let prefix = self.buffer.first_chunk()?;
        let length = frame::parse_length(*prefix, frame::MIN_REQUEST_LEN, self.limit).ok()?;
        (self.buffer.len() - prefix.len() >= length).then_some(length)
    }

    /// Reads the next request, without its length prefix. Returns `None` if the client disconnects between
    /// requests, or if the broker is stopping and no complete request is buffered.
    pub(super) async fn next(&mut self, stream: &mut Stream) -> Result<Option<Bytes>, CloseReason> {
        // The previous request is done: release its buffer together with the permit.
        if self.set_aside.is_some() {
            self.shrink();
        }
        if let Some(request) = self.ready() {
            return Ok(Some(request));
        }
        if self.buffer.is_empty() {
            let stop = self.stop.clone();
            let read = tokio::select! {
                biased;
                () = stop.cancelled() => return Ok(None),
                read = self.first(stream) => read?,
            };
            if read == 0 {
                return Ok(None);
            }
        }
        if self.should_linger() {
            self.linger(stream).await;
        } else if self.should_await_window() {
            self.await_window(stream).await;
        }
        if let Some(request) = self.ready() {
            return Ok(Some(request));
        }
        let Some((length, time_limit)) = self.length(stream).await? else {
            return Ok(None);
        };
        self.receive(stream, length, time_limit).await
    }

    /// Returns true if the request that has begun to arrive should wait for more, and takes the memory for them.
    fn should_linger(&mut self) -> bool {
        let suits =
            self.is_lingering() && self.begins_produce(linger::TARGET_BYTES / linger::MIN_REQUESTS);
        let budget = &self.shared.request_memory.large;
        let may_widen = self.large.is_some() && self.wide.is_none();
        // Half of the budget stays for large buffers, which save more.
        if suits && may_widen && budget.available_permits() > LARGE_BUFFERS / 2 {
            let permits = u32::try_from(WIDE_BUFFER - LARGE_BUFFER).unwrap_or(u32::MAX);
            self.wide = Arc::clone(budget).try_acquire_many_owned(permits).ok();
        }
        suits && self.wide.is_some()
    }

    /// Reads on while the client keeps sending, within the limits of [`linger`].
    async fn linger(&mut self, stream: &mut Stream) {
        let deadline = Instant::now() + self.shared.config.produce_linger;
        let mut fell_silent = false;
        while self.buffer.len() < linger::TARGET_BYTES {
            let until = deadline.min(Instant::now() + linger::SILENCE);
            match timeout_at(until, self.fill(stream, linger::TARGET_BYTES)).await {
                Ok(Ok(1..)) => {}
                // The buffered requests still count, for acks=0. The next read finds the connection closed again.
                Ok(Ok(0) | Err(_)) => return,
                Err(_) => {
                    fell_silent = until < deadline;
                    break;
                }
            }
        }
        let is_hit = !fell_silent && holds_requests(&self.buffer, linger::MIN_REQUESTS);
        match &mut self.linger {
            Some(linger) if is_hit => linger.useful_wait(),
            Some(linger) => linger.wasted_wait(Instant::now()),
            None => {}
        }
    }

    /// Returns true if the request that has begun to arrive is a produce request of at most `limit` bytes.
    fn begins_produce(&self, limit: usize) -> bool {
        self.buffer
            .split_first_chunk()
            .is_some_and(|(prefix, request)| {
                frame::parse_length(*prefix, frame::MIN_REQUEST_LEN, limit).is_ok()
                    && handlers::is_produce(request)
            })
    }

    fn should_await_window(&self) -> bool {
        let is_on = |window: &Linger| window.is_on(Instant::now());
        self.large.is_some()
            && self.window.as_ref().is_some_and(is_on)
            && self.begins_produce(LARGE_BUFFER / linger::WINDOW)
    }

    /// Reads on until the client has sent all requests that an idempotent producer may have in flight.
    async fn await_window(&mut self, stream: &mut Stream) {
        let deadline = Instant::now() + self.shared.config.produce_linger.min(linger::WINDOW_WAIT);
        let mut is_hit = true;
        while is_hit
            && self.buffer.len() < LARGE_BUFFER
            && !holds_requests(&self.buffer, linger::WINDOW)
        {
            is_hit = matches!(
                timeout_at(deadline, self.fill(stream, LARGE_BUFFER)).await,
                Ok(Ok(1..))
            );
        }
        match &mut self.window {
            Some(window) if is_hit => window.useful_wait(),
            Some(window) => window.wasted_wait(Instant::now()),
            None => {}
        }
    }

    /// Returns true if the client's recent history calls for lingering.
    fn is_lingering(&self) -> bool {
        let linger = self.linger.as_ref();
        linger.is_some_and(|linger| linger.is_on(Instant::now()))
    }

    /// Reads the rest of a request of `length` bytes. The client's timeout excludes time spent waiting for
    /// the broker. Returns `None` if the broker is stopping.
    async fn receive(
        &mut self,
        stream: &mut Stream,
        length: usize,
        mut time_limit: Duration,
    ) -> Result<Option<Bytes>, CloseReason> {
        let stop = self.stop.clone();
        let mut covered = self.covered();
        if length > covered {
            // Nothing is held while waiting for the first permit.
            self.shrink();
            covered = 0;
        }
        while covered < length {
            let Some(admitted) = self.admit(covered, length).await else {
                return Ok(None);
            };
            covered = admitted;
            let begun = Instant::now();
            tokio::select! {
                biased;
                read = timeout(time_limit, self.read_until(stream, covered.min(length))) => {
                    read.map_err(|_| CloseReason::Stalled)??;
                }
                () = stop.cancelled() => return Ok(None),
            }
            time_limit = time_limit.saturating_sub(begun.elapsed());
            check_control(length, &self.buffer)?;
        }
        tokio::select! {
            biased;
            read = timeout(time_limit, self.read_until(stream, length)) => {
                read.map_err(|_| CloseReason::Stalled)??;
            }
            () = stop.cancelled() => return Ok(None),
        }
        check_control(length, &self.buffer)?;
        Ok(Some(self.buffer.split_to(length).freeze()))
    }

    /// Consumes the length prefix of a partly received request, and returns it with the time left to read the
    /// rest. Returns `None` if the broker is stopping.
    async fn length(
        &mut self,
        stream: &mut Stream,
    ) -> Result<Option<(usize, Duration)>, CloseReason> {
        let stop = self.stop.clone();
        let time_limit = self.shared.config.request_read_timeout;
        let deadline = Instant::now() + time_limit;
        while self.buffer.len() < frame::PREFIX_LEN {
            let read = tokio::select! {
                read = timeout_at(deadline, self.fill(stream, frame::PREFIX_LEN)) => {
                    read.map_err(|_| CloseReason::Stalled)??
                }
                () = stop.cancelled() => return Ok(None),
            };
            if read == 0 {
                return Err(CloseReason::ClientLeft);
            }
        }
        let prefix = self.buffer.get_i32().to_be_bytes();
        let length = frame::parse_length(prefix, frame::MIN_REQUEST_LEN, self.limit);
        match length {
            Ok(length) => Ok(Some((length, deadline - Instant::now()))),
            Err(_) if prefix.starts_with(&TLS_HELLO) => Err(CloseReason::UnexpectedTls),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the request size that the current permits cover.
    ///
    /// Small requests need no permit, so a few slow, large requests cannot block metadata requests.
    /// `max_connections` bounds their memory.
    fn covered(&self) -> usize {
        match &self.in_flight {
            Some(permit) => permit.num_permits(),
            None if self.large.is_some() => LARGE_BUFFER,
            None => SMALL_REQUEST,
        }
    }

    /// Waits for memory beyond the `covered` bytes and returns the new total, or `None` if the broker is
    /// stopping.
    async fn admit(&mut self, covered: usize, length: usize) -> Option<usize> {
        let size = covered.saturating_mul(STEP).max(FIRST_STEP).min(length);
        // Just checked to be within the limits.
        let permits = u32::try_from(size - covered).unwrap_or(u32::MAX);
        let budget = Arc::clone(&self.shared.request_memory.in_flight).acquire_many_owned(permits);
        let set_aside = Arc::clone(&self.shared.request_memory.set_aside).acquire_owned();
        tokio::select! {
            biased;
            () = self.stop.cancelled() => None,
            permit = budget => {
                let permit = permit.ok()?;
                match &mut self.in_flight {
                    Some(held) => held.merge(permit),
                    none => *none = Some(permit),
                }
                Some(size)
            }
            permit = set_aside => {
                self.set_aside = permit.ok();
                self.set_aside.is_some().then_some(length)
            }
        }
    }

    /// Reads until `length` bytes are buffered.
    async fn read_until(&mut self, stream: &mut Stream, length: usize) -> Result<(), CloseReason> {
        while self.buffer.len() < length {
            if self.fill(stream, length).await? == 0 {
                return Err(CloseReason::ClientLeft);
            }
        }
        Ok(())
    }

    /// Reads the first bytes of a request; returns 0 on disconnect. Releases the buffer if the client goes
    /// idle. Cancel safe.
    async fn first(&mut self, stream: &mut Stream) -> Result<usize, CloseReason> {
        if self.in_flight.is_some() && is_exhausted(&self.shared.request_memory.in_flight) {
            self.shrink();
        }
        if self.wide.is_some() && !self.is_lingering() {
            self.wide = None;
            self.shrink();
        }
        let idle_timeout = self.shared.config.idle_timeout;
        let linger = IDLE_TIMEOUT.min(idle_timeout);
        let since = Instant::now();
        // All waits share one timer, which is reset when it fires rather than per request.
        let timer = self.timer.take();
        let mut timer = timer.unwrap_or_else(|| Box::pin(sleep_until(since + linger)));
        loop {
            tokio::select! {
                biased;
                read = self.fill(stream, 0) => {
                    self.timer = Some(timer);
                    return Ok(read?);
                }
                () = timer.as_mut() => {}
            }
            if since.elapsed() >= linger {
                break;
            }
            timer.as_mut().reset(since + linger);
        }
        (self.large, self.wide) = (None, None);
        self.shrink();
        let awaken = async {
            stream.readable().await?;
            self.fill(stream, 0).await
        };
        let read = timeout(idle_timeout.saturating_sub(linger), awaken).await;
        Ok(read.map_err(|_| CloseReason::Idle)??)
    }

    /// Releases the extra memory of an oversized request. The buffered bytes must fit the usual size.
    fn shrink(&mut self) {
        self.in_flight = None;
        self.set_aside = None;
        let kept = std::mem::take(&mut self.buffer);
        if !kept.is_empty() {
            self.buffer.extend_from_slice(&kept);
        }
    }

    /// Returns the buffer size between requests.
    fn usual(&self) -> usize {
        if self.wide.is_some() {
            WIDE_BUFFER
        } else if self.large.is_some() {
            LARGE_BUFFER
        } else {
            SMALL_BUFFER
        }
    }

    /// Reads the available bytes into a buffer with capacity for `wanted` in total. Cancel safe.
    async fn fill(&mut self, stream: &mut Stream, wanted: usize) -> io::Result<usize> {
        let (held, size) = (self.buffer.len(), wanted.max(self.usual()));
        if held == 0 || self.buffer.capacity() < wanted {
            self.make_room(size);
        }
        // Do not read past an oversized request: the size of the next one is unknown.
        let room = size.min(self.buffer.capacity()).saturating_sub(held);
        let read = stream.read_buf(&mut (&mut self.buffer).limit(room)).await?;
        if read == room && wanted <= SMALL_BUFFER && self.large.is_none() {
            let budget = Arc::clone(&self.shared.request_memory.large);
            let permits = u32::try_from(LARGE_BUFFER).unwrap_or(u32::MAX);
            self.large = budget.try_acquire_many_owned(permits).ok();
        }
        Ok(read)
    }

    /// Grows the buffer to `size`, reusing its allocation if no request still refers to it.
    fn make_room(&mut self, size: usize) {
        if self.buffer.try_reclaim(size - self.buffer.len()) {
            return;
        }
        // Leave space for the length prefix of the next request of this size.
        let mut buffer = BytesMut::with_capacity(frame::PREFIX_LEN + size);
        buffer.extend_from_slice(&self.buffer);
        self.buffer = buffer;
    }
}

/// Returns true if at least `count` requests begin in `bytes`.
fn holds_requests(bytes: &[u8], count: usize) -> bool {
    let starts = std::iter::successors(Some(bytes), |rest| {
        let (prefix, rest) = rest.split_first_chunk()?;
        rest.get(usize::try_from(u32::from_be_bytes(*prefix)).ok()?..)
    });
    starts
        .filter(|rest| !rest.is_empty())
        .nth(count - 1)
        .is_some()
}

/// Refuses a large request that carries no records.
fn check_control(length: usize, begun: &[u8]) -> Result<(), frame::Error> {
    if length > MAX_CONTROL_REQUEST && !handlers::has_records(begun) {
        let limit = MAX_CONTROL_REQUEST;
        return Err(frame::Error::TooLarge { length, limit });
    }
    Ok(())
}

/// Returns true if a request is waiting for a permit.
fn is_exhausted(budget: &Semaphore) -> bool {
    budget.available_permits() == 0
}
