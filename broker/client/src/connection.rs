//! One pipelined connection.
//!
//! ```text
//!  call ─► encode ─► frames (bounded) ─► write loop ─► socket
//!    │       └► waiting (in order) ◄──────────────── read loop ◄─ socket
//!    └──────────◄ oneshot ◄────┘
//! ```
//!
//! A broker responds in request order, so pending calls form a queue, and a response that does not match the
//! front is a framing error. A framing error, a close or a timeout poisons the connection: all pending calls
//! fail, later calls fail immediately, and the pool opens a new connection.
//!
//! The write loop receives whole frames, so a dropped call never leaves a partial frame. The call keeps its
//! place in the queue until its response has arrived and been discarded.

use std::collections::VecDeque;
use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use std::time::Duration;

use broker_common::sync::Mutex;
use broker_protocol::frame::{
    self, MIN_RESPONSE_LEN, PREFIX_LEN, decode_response, encode_request, parse_length,
};
use broker_protocol::messages::{Message as _, Request};
use broker_protocol::{ByteString, EncodeError};
use bytes::{BufMut, Bytes, BytesMut};
use futures::future::BoxFuture;
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader,
};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::sync::CancellationToken;

use crate::config::{ClientConfig, split_address};
use crate::error::{Error, Result};
use crate::fetch_size::FetchSizes;
use crate::frame_buffers::{self, FrameBuffers};
use crate::handshake;
use crate::quota::ThrottleState;
use crate::sasl::Login;
use crate::tasks::TaskSpawner;
use crate::tls::{self, TlsFault};
use crate::versions::{ANY, Versions};

/// The capacity of the write loop's queue. Calls wait when it is full.
const FRAMES_QUEUED: usize = 32;

/// The first bytes of a TLS handshake or alert record. Read as a length, they exceed any Kafka frame.
const TLS_RECORD: [[u8; 2]; 2] = [[0x15, 0x03], [0x16, 0x03]];

/// The first bytes of an HTTP response. Read as a length, they are 1.2 GB.
const HTTP: &[u8; PREFIX_LEN] = b"HTTP";

/// The client settings that a connection needs.
#[derive(Clone)]
pub(crate) struct ConnectionSettings {
    pub(crate) client_id: ByteString,
    pub(crate) tls: Option<TlsConnector>,
    pub(crate) login: Option<Arc<Login>>,
    pub(crate) connect_timeout: Duration,
    pub(crate) max_response_bytes: usize,
    /// True once the client has warned that a quota slows it down.
    pub(crate) has_warned_of_quota: Arc<AtomicBool>,
    pub(crate) fetch_sizes: Arc<FetchSizes>,
}

impl ConnectionSettings {
    /// Reads the certificates and credentials that `config` names.
    pub(crate) async fn of(config: &ClientConfig) -> Result<Self> {
        let tls = match &config.tls {
            Some(tls) => Some(tls.connector().await?),
            None => None,
        };
        let login = match &config.sasl {
            Some(sasl) => Some(Arc::new(sasl.login().await?)),
            None => None,
        };
        Ok(Self {
            tls,
            login,
            client_id: ByteString::from(config.client_id.as_str()),
            connect_timeout: config.connect_timeout,
            max_response_bytes: config.max_response_bytes(),
            has_warned_of_quota: Arc::default(),
            fetch_sizes: Arc::default(),
        })
    }
}

impl std::fmt::Debug for ConnectionSettings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut debug = f.debug_struct("Settings");
        debug.field("client_id", &self.client_id);
        debug.field("tls", &self.tls.is_some());
        debug.field("login", &self.login);
        debug.finish_non_exhaustive()
    }
}

/// A framing error.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FrameFault {
    #[error("response has correlation id {found}, expected {expected}")]
    Correlation { expected: i32, found: i32 },
    #[error("received a response with no request in flight")]
    Unexpected,
    #[error("response is missing the requested item: {0}")]
    Incomplete(&'static str),
}

impl FrameFault {
    pub(crate) fn at(self, address: &Arc<str>) -> Error {
        Error::Protocol {
            address: Arc::clone(address),
            source: Arc::new(self),
        }
    }
}

/// An encoded request.
#[derive(Debug)]
pub(crate) struct Frame {
    head: Bytes,
    /// The remaining chunks: detached payloads and the encoded bytes between them.
    rest: Vec<Bytes>,
}

/// A detached payload and its insertion position in the encoded message.
pub(crate) type DetachedPayload = (usize, Vec<Bytes>);

impl Frame {
    /// Builds a frame from the encoded message and its detached payloads, which are in position order.
    pub(crate) fn filled(
        mut head: BytesMut,
        apart: Vec<DetachedPayload>,
    ) -> Result<Self, EncodeError> {
        let sizes = apart.iter().flat_map(|(_, parts)| parts).map(Bytes::len);
        frame::lengthen(&mut head, sizes.sum())?;
        let mut remainder = head.freeze();
        let mut rest = Vec::new();
        let mut taken = 0;
        for (position, parts) in apart {
            rest.push(remainder.split_to(position.saturating_sub(taken)));
            taken = position;
            rest.extend(parts);
        }
        rest.push(remainder);
        // Never empty: it holds at least the bytes after the last payload.
        let head = rest.remove(0);
        Ok(Self { head, rest })
    }

    #[cfg(test)]
    pub(crate) fn whole(&self) -> Vec<u8> {
        let mut whole = self.head.to_vec();
        for part in &self.rest {
            whole.extend_from_slice(part);
        }
        whole
    }
}

#[derive(Debug)]
struct PendingResponse {
    correlation_id: i32,
    operation: &'static str,
    begun: Instant,
    limit: Duration,
    answer: oneshot::Sender<Result<Bytes>>,
}

/// A request in flight.
#[derive(Debug)]
struct SentRequest {
    answer: oneshot::Receiver<Result<Bytes>>,
    operation: &'static str,
    begun: Instant,
    limit: Duration,
}

#[derive(Debug)]
enum ConnectionState {
    Open(VecDeque<PendingResponse>),
    Poisoned(Error),
}

#[derive(Debug)]
struct ConnectionShared {
    address: Arc<str>,
    state: Mutex<ConnectionState>,
    buffers: Mutex<FrameBuffers>,
    /// The handshake is over, authentication included.
    open: AtomicBool,
    /// A response arrived after the handshake, so the broker has accepted this client.
    welcome: AtomicBool,
}

impl ConnectionShared {
    /// Fails all pending calls. The first error is kept.
    fn poison(&self, error: &Error) {
        let mut state = self.state.lock();
        if let ConnectionState::Open(waiting) = &mut *state {
            let waiting = std::mem::take(waiting);
            *state = ConnectionState::Poisoned(error.clone());
            drop(state);
            for call in waiting {
                // A call that was dropped no longer listens.
                let _dropped = call.answer.send(Err(error.clone()));
            }
        }
    }

    /// Fails only the oldest call, whose response cannot be read.
    fn fail_oldest(&self, error: Error) {
        let oldest = match &mut *self.state.lock() {
            ConnectionState::Open(waiting) => waiting.pop_front(),
            ConnectionState::Poisoned(_) => None,
        };
        if let Some(call) = oldest {
            let _dropped = call.answer.send(Err(error));
        }
    }

    fn failure(&self) -> Option<Error> {
        match &*self.state.lock() {
            ConnectionState::Open(_) => None,
            ConnectionState::Poisoned(error) => Some(error.clone()),
        }
    }

    fn disconnected(&self, source: Option<io::Error>) -> Error {
        let address = Arc::clone(&self.address);
        let fault = source.as_ref().and_then(TlsFault::of);
        let source = source.map(Arc::new);
        match fault {
            Some(fault) => Error::Tls {
                address,
                fault,
                source,
            },
            None => Error::Disconnected { address, source },
        }
    }

    /// Returns the error for a connection that the broker closed between responses.
    fn closed_by_peer(&self, source: io::Error) -> Error {
        if self.welcome.load(Ordering::Relaxed) || TlsFault::of(&source).is_some() {
            return self.disconnected(Some(source));
        }
        Error::Unwelcome {
            address: Arc::clone(&self.address),
            source: Some(Arc::new(source)),
        }
    }

    /// Hands a response to the oldest call.
    fn deliver(&self, frame: Bytes) -> Result<()> {
        let Some(id) = frame.first_chunk::<4>().map(|id| i32::from_be_bytes(*id)) else {
            return Err(FrameFault::Unexpected.at(&self.address));
        };
        let call = {
            let mut state = self.state.lock();
            let ConnectionState::Open(waiting) = &mut *state else {
                return Ok(());
            };
            let Some(oldest) = waiting.front() else {
                return Err(FrameFault::Unexpected.at(&self.address));
            };
            let expected = oldest.correlation_id;
            if expected != id {
                return Err(FrameFault::Correlation {
                    expected,
                    found: id,
                }
                .at(&self.address));
            }
            waiting.pop_front()
        };
        if let Some(call) = call {
            if self.open.load(Ordering::Relaxed) {
                self.welcome.store(true, Ordering::Relaxed);
            }
            let _dropped = call.answer.send(Ok(frame));
        }
        Ok(())
    }
}

/// One connection to one broker. Dropping it closes the socket.
#[derive(Debug)]
pub(crate) struct Connection {
    shared: Arc<ConnectionShared>,
    frames: mpsc::Sender<Frame>,
    next_correlation_id: AtomicI32,
    client_id: ByteString,
    versions: Versions,
    closed: CancellationToken,
    pauses: ThrottleState,
    /// The time that the handshake took.
    pub(crate) round_trip: Duration,
    pub(crate) fetch_sizes: Arc<FetchSizes>,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.closed.cancel();
    }
}

impl Connection {
    /// Opens a connection, asks for the broker's versions and authenticates. Cancel safe.
    pub(crate) fn open<'a>(
        address: Arc<str>,
        settings: &'a ConnectionSettings,
        tasks: &'a TaskSpawner,
    ) -> BoxFuture<'a, Result<Self>> {
        Box::pin(async move {
            let unreachable = |source: io::Error| Error::Unreachable {
                address: Arc::clone(&address),
                source: Arc::new(source),
            };
            let deadline = Instant::now() + settings.connect_timeout;
            let (host, port) = split_address(&address).ok_or_else(|| {
                unreachable(io::Error::new(io::ErrorKind::InvalidInput, "not host:port"))
            })?;
            let stream = tokio::time::timeout_at(deadline, TcpStream::connect((host, port)))
                .await
                .map_err(|_| unreachable(io::ErrorKind::TimedOut.into()))?
                .map_err(unreachable)?;
            stream.set_nodelay(true).map_err(unreachable)?;
            let stream = match &settings.tls {
                None => Transport::Plain(stream),
                Some(connector) => {
                    let secured = tls::handshake(connector, &address, host, stream);
                    let secured = tokio::time::timeout_at(deadline, secured).await;
                    let secured =
                        secured.map_err(|_| unreachable(io::ErrorKind::TimedOut.into()))?;
                    Transport::Tls(Box::new(secured?))
                }
            };
            let mut connection = Self::start(stream, Arc::clone(&address), settings, tasks);
            let begun = Instant::now();
            let left = deadline.saturating_duration_since(begun);
            connection.versions = handshake::versions(&connection, left).await?;
            connection.round_trip = begun.elapsed();
            if let Some(login) = &settings.login {
                login.authenticate(&connection, deadline).await?;
            }
            connection.shared.open.store(true, Ordering::Relaxed);
            Ok(connection)
        })
    }

    fn start(
        stream: Transport,
        address: Arc<str>,
        settings: &ConnectionSettings,
        tasks: &TaskSpawner,
    ) -> Self {
        let (frames, to_write) = mpsc::channel(FRAMES_QUEUED);
        let closed = tasks.child_token();
        let state = Mutex::new(ConnectionState::Open(VecDeque::new()));
        let shared = Arc::new(ConnectionShared {
            address,
            state,
            buffers: Mutex::default(),
            open: AtomicBool::new(false),
            welcome: AtomicBool::new(false),
        });
        let task = SocketTask {
            shared: Arc::clone(&shared),
            closed: closed.clone(),
            max_response_bytes: settings.max_response_bytes,
        };
        tasks.spawn(task.run(stream, to_write));
        Self {
            shared,
            frames,
            next_correlation_id: AtomicI32::new(0),
            client_id: settings.client_id.clone(),
            versions: Versions::default(),
            round_trip: Duration::ZERO,
            fetch_sizes: Arc::clone(&settings.fetch_sizes),
            closed,
            pauses: ThrottleState::new(Arc::clone(&settings.has_warned_of_quota)),
        }
    }

    pub(crate) fn address(&self) -> &Arc<str> {
        &self.shared.address
    }

    pub(crate) fn versions(&self) -> &Versions {
        &self.versions
    }

    pub(crate) const fn pauses(&self) -> &ThrottleState {
        &self.pauses
    }

    /// Returns true if calls can still succeed.
    pub(crate) fn is_healthy(&self) -> bool {
        self.shared.failure().is_none()
    }

    /// Returns true if no response is pending, even for a dropped call.
    pub(crate) fn is_idle(&self) -> bool {
        matches!(&*self.shared.state.lock(), ConnectionState::Open(waiting) if waiting.is_empty())
    }

    /// Frees the memory of past responses, which no reader's budget covers any longer.
    pub(crate) fn free_buffers(&self) {
        self.shared.buffers.lock().clear();
    }

    /// Sends a request in the highest common version within `wanted` and waits for its response.
    ///
    /// Cancel safe: a dropped call is either not sent or sent in full, and its response is discarded. A call
    /// that gets no response within `limit` poisons the connection.
    pub(crate) async fn call<R: Request>(
        &self,
        wanted: &RangeInclusive<i16>,
        limit: Duration,
        request: impl FnOnce(i16) -> R,
    ) -> Result<R::Response> {
        let version = self.versions.choose::<R>(wanted)?;
        let answer = self.exchange(version, limit, &request(version)).await?;
        self.decode::<R>(version, answer)
            .inspect_err(|error| self.close(error))
    }

    /// Like [`call`](Self::call), for a request with detached payloads, which are sent without copying.
    /// `apart` supplies them after the request has been encoded.
    pub(crate) async fn call_with<R: Request>(
        &self,
        limit: Duration,
        request: &R,
        apart: impl FnOnce(&R) -> Vec<DetachedPayload>,
    ) -> Result<R::Response> {
        let version = self.versions.choose::<R>(&ANY)?;
        let sent = self.submit_with(version, limit, request, apart).await?;
        let answer = self.answer(sent).await?;
        self.decode::<R>(version, answer)
            .inspect_err(|error| self.close(error))
    }

    /// Decodes a response, and notes its throttle time.
    pub(crate) fn decode<R: Request>(&self, version: i16, answer: Bytes) -> Result<R::Response> {
        let (_, response): (_, R::Response) =
            decode_response(answer, version).map_err(|fault| self.protocol_error(fault))?;
        self.pauses
            .note(self.address(), response.throttle_time_ms());
        Ok(response)
    }

    /// Sends a request before returning, and returns a future for its response. Consecutive requests arrive
    /// in order. As cancel safe as [`call`](Self::call).
    pub(crate) async fn send<R: Request>(
        self: Arc<Self>,
        wanted: &RangeInclusive<i16>,
        limit: Duration,
        request: impl FnOnce(i16) -> R,
    ) -> Result<impl Future<Output = Result<R::Response>> + Send + 'static> {
        let version = self.versions.choose::<R>(wanted)?;
        let sent = self.submit(version, limit, &request(version)).await?;
        Ok(async move {
            let answer = self.answer(sent).await?;
            self.decode::<R>(version, answer)
                .inspect_err(|error| self.close(error))
        })
    }

    /// Sends a request in a given version; returns the response's frame.
    pub(crate) async fn exchange<R: Request>(
        &self,
        version: i16,
        limit: Duration,
        request: &R,
    ) -> Result<Bytes> {
        let sent = self.submit(version, limit, request).await?;
        self.answer(sent).await
    }

    async fn submit<R: Request>(
        &self,
        version: i16,
        limit: Duration,
        request: &R,
    ) -> Result<SentRequest> {
        self.submit_with(version, limit, request, |_| Vec::new())
            .await
    }

    async fn submit_with<R: Request>(
        &self,
        version: i16,
        limit: Duration,
        request: &R,
        apart: impl FnOnce(&R) -> Vec<DetachedPayload>,
    ) -> Result<SentRequest> {
        let correlation_id = self.next_correlation_id.fetch_add(1, Ordering::Relaxed);
        let head = self.encode(version, correlation_id, request)?;
        let frame = Frame::filled(head, apart(request));
        let frame = frame.map_err(|fault| self.protocol_error(fault))?;
        let begun = Instant::now();
        // Reserve channel capacity first, so that the queue and the socket have the same order and there is
        // no cancellation point between the two.
        match self
            .pauses
            .timeout(begun, limit, self.frames.reserve())
            .await
        {
            Some(Ok(room)) => {
                let (sender, answer) = oneshot::channel();
                let operation = R::NAME;
                let waiting = PendingResponse {
                    correlation_id,
                    operation,
                    begun,
                    limit,
                    answer: sender,
                };
                self.enqueue(room, frame, waiting)?;
                Ok(SentRequest {
                    answer,
                    operation,
                    begun,
                    limit,
                })
            }
            Some(Err(_)) => Err(self.gone()),
            None => Err(self.overdue(R::NAME, limit)),
        }
    }

    async fn answer(&self, sent: SentRequest) -> Result<Bytes> {
        match self
            .pauses
            .timeout(sent.begun, sent.limit, sent.answer)
            .await
        {
            Some(Ok(answer)) => answer,
            Some(Err(_)) => Err(self.gone()),
            None => Err(self.overdue(sent.operation, sent.limit)),
        }
    }

    fn gone(&self) -> Error {
        self.shared
            .failure()
            .unwrap_or_else(|| self.shared.disconnected(None))
    }

    fn overdue(&self, operation: &'static str, after: Duration) -> Error {
        let address = Arc::clone(self.address());
        let error = Error::NoAnswer {
            address,
            operation,
            after,
        };
        self.close(&error);
        error
    }

    fn enqueue(
        &self,
        room: mpsc::Permit<'_, Frame>,
        frame: Frame,
        call: PendingResponse,
    ) -> Result<()> {
        let mut state = self.shared.state.lock();
        let waiting = match &mut *state {
            ConnectionState::Open(waiting) => waiting,
            ConnectionState::Poisoned(error) => return Err(error.clone()),
        };
        // A dropped call has no timer, so the next call checks whether it has timed out.
        if let Some(oldest) = waiting.front()
            && self.pauses.deadline(oldest.begun, oldest.limit) < Instant::now()
        {
            let (operation, limit) = (oldest.operation, oldest.limit);
            drop(state);
            return Err(self.overdue(operation, limit));
        }
        waiting.push_back(call);
        room.send(frame);
        Ok(())
    }

    fn encode<R: Request>(
        &self,
        version: i16,
        correlation_id: i32,
        request: &R,
    ) -> Result<BytesMut> {
        let mut frame = BytesMut::with_capacity(256);
        encode_request(
            &mut frame,
            request,
            version,
            correlation_id,
            Some(&self.client_id),
        )
        .map_err(|fault| self.protocol_error(fault))?;
        Ok(frame)
    }

    fn protocol_error(&self, fault: impl std::error::Error + Send + Sync + 'static) -> Error {
        Error::Protocol {
            address: Arc::clone(self.address()),
            source: Arc::new(fault),
        }
    }

    fn close(&self, error: &Error) {
        self.shared.poison(error);
        self.closed.cancel();
    }
}

/// The byte stream of a connection.
enum Transport {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
}

/// The half of a connection that owns the socket.
struct SocketTask {
    shared: Arc<ConnectionShared>,
    closed: CancellationToken,
    max_response_bytes: usize,
}

/// Requests that are waiting share one system call, up to this size.
const WRITE_BUFFER_BYTES: usize = 4 << 10;

impl SocketTask {
    async fn run(self, stream: Transport, frames: mpsc::Receiver<Frame>) {
        match stream {
            Transport::Plain(stream) => {
                let (read_half, write_half) = stream.into_split();
                self.run_halves(read_half, write_half, frames).await;
            }
            Transport::Tls(stream) => {
                let (read_half, write_half) = tokio::io::split(*stream);
                self.run_halves(read_half, write_half, frames).await;
            }
        }
    }

    async fn run_halves(
        self,
        read_half: impl AsyncRead + Unpin + Send,
        write_half: impl AsyncWrite + Unpin + Send,
        frames: mpsc::Receiver<Frame>,
    ) {
        let failure = tokio::select! {
            () = self.closed.cancelled() => self.shared.disconnected(None),
            failure = self.read(read_half) => failure,
            failure = self.write(write_half, frames) => failure,
        };
        self.shared.poison(&failure);
    }

    async fn write(
        &self,
        socket: impl AsyncWrite + Unpin + Send,
        mut frames: mpsc::Receiver<Frame>,
    ) -> Error {
        let mut socket = tokio::io::BufWriter::with_capacity(WRITE_BUFFER_BYTES, socket);
        while let Some(frame) = frames.recv().await {
            let mut written = socket.write_all(&frame.head).await;
            for part in &frame.rest {
                if written.is_ok() {
                    written = socket.write_all(part).await;
                }
            }
            if written.is_ok() && frames.is_empty() {
                written = socket.flush().await;
            }
            if let Err(error) = written {
                return self.shared.disconnected(Some(error));
            }
        }
        self.shared.disconnected(None)
    }

    async fn read(&self, socket: impl AsyncRead + Unpin + Send) -> Error {
        let mut socket = BufReader::with_capacity(16 << 10, socket);
        loop {
            if !self.shared.buffers.lock().is_empty()
                && tokio::time::timeout(frame_buffers::MAX_IDLE, socket.fill_buf())
                    .await
                    .is_err()
            {
                self.shared.buffers.lock().clear();
            }
            let frame = match self.read_frame(&mut socket).await {
                Ok(frame) => frame,
                Err(error) => return error,
            };
            if let Err(error) = self.shared.deliver(frame) {
                return error;
            }
        }
    }

    /// Reads one frame. The response size limit is checked before anything is allocated.
    async fn read_frame(
        &self,
        socket: &mut BufReader<impl AsyncRead + Unpin + Send>,
    ) -> Result<Bytes> {
        let cut = |error| self.shared.disconnected(Some(error));
        let mut prefix = [0; PREFIX_LEN];
        let read = socket.read_exact(&mut prefix).await;
        read.map_err(|error| self.shared.closed_by_peer(error))?;
        if TLS_RECORD.iter().any(|begin| prefix.starts_with(begin)) {
            let address = Arc::clone(&self.shared.address);
            return Err(Error::WantsTls { address });
        }
        if prefix == *HTTP {
            let address = Arc::clone(&self.shared.address);
            return Err(Error::NotKafka { address });
        }
        let size = match parse_length(prefix, MIN_RESPONSE_LEN, self.max_response_bytes) {
            Ok(size) => size,
            Err(frame::Error::TooLarge {
                length: size,
                limit: cap,
            }) => {
                let address = Arc::clone(&self.shared.address);
                self.shared
                    .fail_oldest(Error::ResponseTooLarge { address, size, cap });
                return Err(self.shared.disconnected(None));
            }
            Err(fault) => {
                let address = Arc::clone(&self.shared.address);
                return Err(Error::Protocol {
                    address,
                    source: Arc::new(fault),
                });
            }
        };
        let mut frame = self.shared.buffers.lock().take(size);
        while frame.len() < size {
            let missing = size - frame.len();
            if socket
                .read_buf(&mut (&mut frame).limit(missing))
                .await
                .map_err(cut)?
                == 0
            {
                return Err(cut(io::ErrorKind::UnexpectedEof.into()));
            }
        }
        Ok(self.shared.buffers.lock().freeze(frame))
    }
}
