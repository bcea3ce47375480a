//! One connection: requests in, responses out, in order.
//!
//! Requests are handled in arrival order, as in Apache Kafka, so clients can pipeline them. A malformed frame
//! closes only its own connection.
//!
//! Pipelined requests share one read and one write. Buffered produce requests are handled together, and short
//! responses collect in the outbox as long as further buffered requests complete without waiting.
//!
//! ```text
//!  TLS handshake ─► SASL ─┐
//!                         ▼
//!  socket ─► ReadBuffer ─► requests ─► handlers::dispatch_all ─► outbox ─► socket
//! ```
//!
//! The TLS handshake and SASL authentication must finish within `authentication_timeout` of the accept. Until
//! then, only small requests are allowed.

use std::{io, net::SocketAddr, pin::pin, sync::Arc, task::Poll, time::Duration};

use broker_log::LogSlice;
use broker_protocol::frame;
use bytes::{Buf, Bytes, BytesMut};
use tokio::{
    net::TcpStream,
    time::{Instant, timeout, timeout_at},
};
use tokio_util::sync::CancellationToken;
use tracing::{debug, error};

use self::read_buffer::ReadBuffer;
use crate::{
    config::security::ListenerConfig,
    security::{AuthFailure, Principal, SaslSession},
    shared::Shared,
    wire::{
        admission::AdmissionPermit,
        handlers::{self, Context, Reply, Responses},
        stream::Stream,
    },
};

mod linger;
mod read_buffer;

/// Timeout for the TLS shutdown.
const TLS_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// File bytes sent per call, so that other connections are served in between.
const SENDFILE_CHUNK_BYTES: usize = 1024 * 1024;

/// Maximum number of requests handled together.
const MAX_BATCHED_REQUESTS: usize = 64;

/// Outbox capacity; a longer response is written directly.
const OUTBOX: usize = 16 * 1024;

/// The reason that the broker closed a connection.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CloseReason {
    /// The frame length is invalid.
    #[error(transparent)]
    BadLength(#[from] frame::Error),
    /// The client neither sent a request nor read a response for too long.
    #[error("idle for too long")]
    Idle,
    /// A request stalled midway.
    #[error("the request did not arrive in time")]
    Stalled,
    /// The client closed the connection in the middle of a frame, or while its response was awaited.
    #[error("the client disconnected")]
    ClientLeft,
    /// The TLS handshake failed.
    #[error("the TLS handshake failed: {0}")]
    Handshake(io::Error),
    /// A TLS handshake arrived on a listener without TLS.
    #[error("the client uses TLS, but this listener does not")]
    UnexpectedTls,
    /// The TLS handshake or authentication timed out.
    #[error("authentication timed out")]
    Unauthenticated,
    /// The client could not authenticate.
    #[error("not authenticated: {0}")]
    NotAuthenticated(AuthFailure),
    /// The user was removed.
    #[error("the user was removed")]
    UserRemoved,
    /// The request was refused without a response.
    #[error(transparent)]
    Refused(#[from] handlers::FatalRequestError),
    /// The network failed.
    #[error("the connection failed")]
    Io(#[from] io::Error),
}

impl CloseReason {
    /// Returns the cause of an authentication failure, with the client's identity if known.
    fn refusal(&self) -> AuthFailure {
        if let Self::NotAuthenticated(refusal) = self {
            return refusal.clone();
        }
        AuthFailure::new(self.to_string())
    }

    /// Returns true for handshake and authentication failures.
    const fn is_rejection(&self) -> bool {
        matches!(
            self,
            Self::Handshake(_)
                | Self::UnexpectedTls
                | Self::Unauthenticated
                | Self::NotAuthenticated(_)
                | Self::Refused(handlers::FatalRequestError::Unauthenticated { .. })
        )
    }
}

/// A newly accepted connection.
#[derive(Debug)]
pub(crate) struct AcceptedSocket {
    pub(crate) socket: TcpStream,
    /// The client's address.
    pub(crate) peer: SocketAddr,
    /// The listener that accepted it.
    pub(crate) listener: Arc<ListenerConfig>,
    /// Its slot within `max_connections`.
    pub(crate) ticket: AdmissionPermit,
}

/// Serves one connection until the client disconnects, `stop` is cancelled or an error occurs.
pub(crate) async fn run(
    shared: Arc<Shared>,
    accepted: AcceptedSocket,
    stop: CancellationToken,
) -> Result<(), CloseReason> {
    let (peer, listener) = (accepted.peer, Arc::clone(&accepted.listener));
    let _panic_log = PanicLog(peer);
    let ended = serve(Arc::clone(&shared), accepted, stop).await;
    if let Err(reason) = &ended
        && reason.is_rejection()
    {
        let security = &shared.security;
        security.note_failure(peer, &listener.name, &reason.refusal());
        shared.metrics.events.unauthenticated.inc();
    }
    ended
}

async fn serve(
    shared: Arc<Shared>,
    accepted: AcceptedSocket,
    stop: CancellationToken,
) -> Result<(), CloseReason> {
    let deadline = Instant::now() + shared.config.authentication_timeout;
    let AcceptedSocket {
        socket,
        peer,
        listener,
        ticket,
    } = accepted;
    socket.set_nodelay(true)?;
    let local = socket.local_addr()?;
    debug!(%peer, listener = %listener.name, "connection accepted");
    let secured = tokio::select! {
        () = stop.cancelled() => return Ok(()),
        secured = timeout_at(deadline, secure(&shared, socket, &listener)) => secured,
    };
    let (stream, principal) = secured.map_err(|_| CloseReason::Unauthenticated)??;
    let input = ReadBuffer::new(&shared, &stop);
    let mut connection = Connection {
        origin: ClientOrigin {
            shared,
            listener,
            principal,
            local,
            peer,
            stop,
        },
        stream,
        input,
        outbox: BytesMut::new(),
    };
    let ended = connection.serve(deadline, &ticket).await;
    // Best effort: the client may have disconnected.
    let _said = timeout(TLS_SHUTDOWN_TIMEOUT, connection.stream.shutdown()).await;
    ended
}

/// Performs the TLS handshake if the listener has TLS, and identifies the client by its certificate.
async fn secure(
    shared: &Shared,
    socket: TcpStream,
    listener: &ListenerConfig,
) -> Result<(Stream, Principal), CloseReason> {
    let tls = shared.security.tls();
    let Some(tls) = tls.filter(|_| listener.protocol.has_tls()) else {
        return Ok((Stream::Plain(socket), Principal::anonymous()));
    };
    let accepted = tls.acceptor(listener.protocol).accept(socket).await;
    let stream = accepted.map_err(CloseReason::Handshake)?;
    let certificate = stream.get_ref().1.peer_certificates();
    let principal = match certificate.and_then(<[_]>::first) {
        None => Principal::anonymous(),
        Some(certificate) => {
            let unnamed =
                || CloseReason::NotAuthenticated("a certificate without a subject".into());
            Principal::of_certificate(certificate).ok_or_else(unnamed)?
        }
    };
    Ok((Stream::Tls(Box::new(stream)), principal))
}

/// The origin of a connection's requests, for the handlers.
struct ClientOrigin {
    shared: Arc<Shared>,
    listener: Arc<ListenerConfig>,
    principal: Principal,
    local: SocketAddr,
    peer: SocketAddr,
    stop: CancellationToken,
}

impl ClientOrigin {
    fn context(&self) -> Context<'_> {
        Context {
            broker: &self.shared,
            stop: &self.stop,
            listener: &self.listener,
            principal: &self.principal,
            local: self.local,
            peer: self.peer,
        }
    }
}

struct Connection {
    origin: ClientOrigin,
    stream: Stream,
    /// Requests not yet handled.
    input: ReadBuffer,
    /// Responses not yet written.
    outbox: BytesMut,
}

impl Connection {
    /// Authenticates the client, then serves it until it disconnects or the broker stops.
    async fn serve(
        &mut self,
        deadline: Instant,
        ticket: &AdmissionPermit,
    ) -> Result<(), CloseReason> {
        if !self.origin.listener.protocol.has_sasl() {
            return self.answer_all(Some(ticket)).await;
        }
        let known = timeout_at(deadline, self.authenticate(ticket)).await;
        let Some((principal, has_ticket)) = known.map_err(|_| CloseReason::Unauthenticated)??
        else {
            return Ok(());
        };
        debug!(peer = %self.origin.peer, %principal, "client authenticated");
        let users = self.origin.shared.security.users();
        let removal = users.and_then(|users| users.removal_of(principal.name()));
        // The KDC keeps the users with a ticket.
        let removal = has_ticket
            .then(CancellationToken::new)
            .or(removal)
            .ok_or(CloseReason::UserRemoved)?;
        self.origin.principal = principal;
        tokio::select! {
            biased;
            () = removal.cancelled() => Err(CloseReason::UserRemoved),
            ended = self.answer_all(None) => ended,
        }
    }

    /// Serves an admitted client. Its first request confirms the admission permit if authentication has not.
    async fn answer_all(
        &mut self,
        mut unconfirmed: Option<&AdmissionPermit>,
    ) -> Result<(), CloseReason> {
        self.input.trust();
        loop {
            if !self.input.has_request() {
                self.send().await?;
            }
            let Some(request) = self.input.next(&mut self.stream).await? else {
                return self.send().await;
            };
            if let Some(ticket) = unconfirmed.take() {
                ticket.confirm();
            }
            let requests = self.together(request);
            let Responses {
                reply,
                refused,
                pause,
            } = self.answer(requests).await?;
            match reply {
                None => {}
                Some(reply) if self.may_wait(&reply) => {
                    if self.outbox.is_empty() {
                        self.outbox = reply.frame;
                    } else {
                        self.outbox.extend_from_slice(&reply.frame);
                    }
                }
                Some(reply) => {
                    self.send().await?;
                    self.write(reply).await?;
                }
            }
            if let Some(refused) = refused {
                self.send().await?;
                return Err(refused.into());
            }
            if !pause.is_zero() {
                self.throttle(pause).await?;
            }
        }
    }

    /// Sends the responses, then handles no request for the time that a quota demands.
    async fn throttle(&mut self, pause: Duration) -> Result<(), CloseReason> {
        self.origin.shared.metrics.events.throttled.inc();
        self.send().await?;
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = self.origin.stop.cancelled() => {}
            () = self.stream.client_left(self.input.unread()) => {}
        }
        Ok(())
    }

    /// Returns true if a response can wait in the outbox: it is short and has nothing attached.
    fn may_wait(&self, reply: &Reply) -> bool {
        reply.files.is_empty() && self.outbox.len() + reply.len() <= OUTBOX
    }

    /// Returns the request and the buffered requests after it that can be handled with it.
    fn together(&mut self, request: Bytes) -> Vec<Bytes> {
        let is_produce = handlers::is_produce(&request);
        let mut requests = vec![request];
        while is_produce
            && requests.len() < MAX_BATCHED_REQUESTS
            && let Some(request) = self.input.ready_if(handlers::is_produce)
        {
            requests.push(request);
        }
        if is_produce {
            self.input.count(requests.iter().map(Bytes::len).sum());
        }
        requests
    }

    /// Writes the pending responses.
    async fn send(&mut self) -> Result<(), CloseReason> {
        let time_limit = self.origin.shared.config.idle_timeout;
        write_all(&mut self.stream, &mut self.outbox, time_limit).await
    }

    /// Returns the client, and true if Kerberos has proved it; `None` if it disconnects or the broker stops.
    async fn authenticate(
        &mut self,
        ticket: &AdmissionPermit,
    ) -> Result<Option<(Principal, bool)>, CloseReason> {
        let mut session = SaslSession::Start;
        while let Some(frame) = self.input.next(&mut self.stream).await? {
            let has_ticket = matches!(session, SaslSession::Kerberos(_));
            let reply = handlers::authenticate(&self.origin.context(), &mut session, frame)?;
            match session {
                SaslSession::Done(principal) => {
                    ticket.confirm();
                    self.write(reply).await?;
                    return Ok(Some((principal, has_ticket)));
                }
                SaslSession::Failed(reason) => {
                    let sasl = self.origin.shared.config.sasl.as_ref();
                    tokio::time::sleep(sasl.map_or(Duration::ZERO, |sasl| sasl.failure_delay))
                        .await;
                    self.write(reply).await?;
                    return Err(CloseReason::NotAuthenticated(reason));
                }
                SaslSession::Start
                | SaslSession::Kerberos(_)
                | SaslSession::Chosen(_)
                | SaslSession::Challenged { .. } => {
                    self.write(reply).await?;
                }
            }
        }
        Ok(None)
    }

    /// Handles requests, first sending pending responses if they have to wait. A disconnect releases the
    /// request's resources, but produced records are still appended, because the client may have used acks=0.
    async fn answer(&mut self, requests: Vec<Bytes>) -> Result<Responses, CloseReason> {
        let Self {
            origin,
            stream,
            input,
            outbox,
        } = self;
        let context = origin.context();
        let produces = requests
            .first()
            .is_some_and(|request| handlers::is_produce(request));
        let mut dispatch = pin!(handlers::dispatch_all(&context, requests));
        if let Poll::Ready(answers) = futures::poll!(dispatch.as_mut()) {
            return Ok(answers);
        }
        let answers_before = write_all(stream, outbox, origin.shared.config.idle_timeout);
        if produces {
            let (written, answers) = futures::join!(answers_before, dispatch);
            return written.map(|()| answers);
        }
        answers_before.await?;
        tokio::select! {
            biased;
            answers = dispatch => Ok(answers),
            () = stream.client_left(input.unread()) => Err(CloseReason::ClientLeft),
        }
    }

    async fn write(&mut self, reply: Reply) -> Result<(), CloseReason> {
        let Reply {
            mut frame,
            files,
            permits,
            ..
        } = reply;
        let time_limit = self.origin.shared.config.idle_timeout;
        let mut written = 0;
        for (position, slice) in files {
            let mut before = frame.split_to(position.saturating_sub(written));
            written = position;
            while before.has_remaining() {
                let sending = self.stream.write_before_file(&mut before);
                if at_once_or_within(time_limit, sending).await? == 0 {
                    return Err(CloseReason::ClientLeft);
                }
            }
            send_file(&mut self.stream, &slice, time_limit).await?;
        }
        write_all(&mut self.stream, &mut frame, time_limit).await?;
        drop(permits);
        Ok(())
    }
}

/// Writes all of `bytes`, failing if there is no progress within `patience`.
async fn write_all(
    stream: &mut Stream,
    bytes: &mut BytesMut,
    time_limit: Duration,
) -> Result<(), CloseReason> {
    if bytes.is_empty() {
        return Ok(());
    }
    while bytes.has_remaining() {
        let sending = async {
            let written = stream.write_buf(bytes).await?;
            stream.flush().await?;
            Ok::<_, io::Error>(written)
        };
        if at_once_or_within(time_limit, sending).await? == 0 {
            return Err(CloseReason::ClientLeft);
        }
    }
    Ok(())
}

/// Awaits `sending` with a timeout of `patience`. Creates a timer only if it has to wait.
async fn at_once_or_within<T>(
    time_limit: Duration,
    sending: impl Future<Output = io::Result<T>>,
) -> Result<T, CloseReason> {
    let mut sending = pin!(sending);
    if let Poll::Ready(sent) = futures::poll!(sending.as_mut()) {
        return Ok(sent?);
    }
    let sent = timeout(time_limit, sending).await;
    Ok(sent.map_err(|_| CloseReason::Idle)??)
}

/// Sends a slice of a log, failing if there is no progress within `patience`.
async fn send_file(
    stream: &mut Stream,
    slice: &LogSlice,
    time_limit: Duration,
) -> Result<(), CloseReason> {
    let Some(file) = slice.file() else {
        return Ok(());
    };
    let mut done = 0;
    while done < slice.len() {
        let (position, len) = (slice.position() + done as u64, slice.len() - done);
        let sending = stream.send_file(file, position, len.min(SENDFILE_CHUNK_BYTES));
        match at_once_or_within(time_limit, sending).await? {
            0 => return Err(CloseReason::Io(io::ErrorKind::UnexpectedEof.into())),
            sent => done += sent,
        }
    }
    Ok(())
}

/// Logs a connection's panic, which the runtime confines to its task.
struct PanicLog(SocketAddr);

impl Drop for PanicLog {
    fn drop(&mut self) {
        if std::thread::panicking() {
            error!(peer = %self.0, "internal error while handling a request; closing the connection");
        }
    }
}
