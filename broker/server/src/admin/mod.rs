//! The HTTP side for operators: `/metrics`, `/mirrors`, `/healthz`, `/readyz`, on an address of its own.
//!
//! What they say is for [`Pages`] to tell: for a broker `health`, which answers from the moment the address is open, so before the
//! logs have been recovered, and until they have been closed; for mirrors that are a process of their own, that process.
//!
//! Kept small, since whoever reaches it needs no name and no password: a bounded number of connections, each for one
//! request and for a bounded time, and the first to go is who has asked nothing yet. A disk that hangs does not keep
//! it from answering.

mod health;
mod hosts;
mod mirrors;
mod observe;
mod places;

use std::{convert::Infallible, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use http_body_util::Full;
use hyper::{
    Method, Request, Response, StatusCode, body::Incoming, header, server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::{
    net::{TcpListener, TcpStream},
    time::timeout,
};
use tokio_util::{
    sync::{CancellationToken, DropGuard},
    task::TaskTracker,
};
use tracing::{debug, info};

pub(crate) use self::health::Health;
pub use self::hosts::AdminHosts;
pub use self::mirrors::mirror_metrics;
use self::places::{Place, Places};
use crate::{error::Error, mirrored::MirrorReport};

/// Connections at a time.
const MAX_CONNECTIONS: usize = 32;
/// Of them, from one address.
const MAX_CONNECTIONS_PER_ADDRESS: usize = 8;
/// Time for the head of a request.
const HEAD_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for a request and its answer.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(60);
/// Largest head of a request.
const HEAD_BYTES: usize = 16 * 1024;
/// Pause after a failed accept.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// What Prometheus calls its text format.
const METRICS_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";
/// Of everything else.
const TEXT_TYPE: &str = "text/plain; charset=utf-8";

/// What a process tells of itself.
pub trait Pages: Send + Sync + 'static {
    /// Why it cannot be used now, a sentence each; empty if it can.
    fn reasons(&self) -> Vec<String>;

    /// All metrics in Prometheus' text format; `None` while there is nothing to tell, which has its [`Self::reasons`]. Must be cancel
    /// safe: who asks may go away.
    fn metrics(&self) -> impl Future<Output = Option<String>> + Send;

    /// How far mirrors are; `None` as above.
    fn mirrors(&self) -> Option<Vec<MirrorReport>>;
}

/// The open address, answering until it is dropped.
#[derive(Debug)]
pub struct Admin<P> {
    /// Where it is.
    pub(crate) address: SocketAddr,
    /// What it tells.
    pub(crate) pages: Arc<P>,
    /// Ends its tasks.
    _stop: DropGuard,
}

impl<P: Pages> Admin<P> {
    /// Opens the address that the configuration's `key` names, and begins to answer. Port 0 takes a free one. Cancel safe.
    ///
    /// # Errors
    /// [`Error::Listen`]: it is not this machine's or taken.
    pub async fn bind(key: &str, address: &str, pages: Arc<P>) -> Result<Self, Error> {
        Self::bind_for(key, address, AdminHosts::new(key, [address]), pages).await
    }

    /// As [`Self::bind`], for more host names than the machine's and the one in `address`.
    ///
    /// # Errors
    /// As there.
    pub async fn bind_for(
        key: &str,
        address: &str,
        hosts: AdminHosts,
        pages: Arc<P>,
    ) -> Result<Self, Error> {
        let failed = |source| Error::Listen {
            key: key.to_owned(),
            address: address.to_owned(),
            source,
        };
        let socket = TcpListener::bind(address).await.map_err(failed)?;
        let address = socket.local_addr().map_err(failed)?;
        let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
        let accepting = accept(
            socket,
            Arc::new(hosts),
            Arc::clone(&pages),
            tasks.clone(),
            stop.clone(),
        );
        tasks.spawn(accepting);
        info!(%address, "serving metrics and health checks");
        Ok(Self {
            address,
            pages,
            _stop: stop.drop_guard(),
        })
    }
}

async fn accept(
    socket: TcpListener,
    hosts: Arc<AdminHosts>,
    pages: Arc<impl Pages>,
    tasks: TaskTracker,
    stop: CancellationToken,
) {
    let places = Arc::new(Places::new(MAX_CONNECTIONS, MAX_CONNECTIONS_PER_ADDRESS));
    loop {
        let accepted = tokio::select! {
            () = stop.cancelled() => return,
            accepted = socket.accept() => accepted,
        };
        let (stream, peer) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                debug!(%error, "cannot accept an admin connection");
                tokio::time::sleep(ACCEPT_BACKOFF).await;
                continue;
            }
        };
        let Some(place) = places.enter(peer.ip()) else {
            continue;
        };
        let serving = serve(stream, Arc::clone(&hosts), Arc::clone(&pages), place);
        let stop = stop.clone();
        tasks.spawn(async move { stop.run_until_cancelled(serving).await });
    }
}

async fn serve(stream: TcpStream, hosts: Arc<AdminHosts>, pages: Arc<impl Pages>, place: Place) {
    let evicted = place.evicted.clone();
    let service = service_fn(|request| {
        place.has_request();
        let (pages, hosts) = (Arc::clone(&pages), Arc::clone(&hosts));
        async move { Ok::<_, Infallible>(answer(&*pages, &hosts, &request).await) }
    });
    let connection = http1::Builder::new()
        .keep_alive(false)
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_buf_size(HEAD_BYTES)
        .serve_connection(TokioIo::new(stream), service);
    let serving = evicted.run_until_cancelled(timeout(CONNECTION_TIMEOUT, connection));
    match serving.await {
        Some(Ok(Ok(()))) => {}
        Some(Ok(Err(error))) => debug!(%error, "admin request failed"),
        Some(Err(_)) => debug!("admin request timed out"),
        None => debug!("closed an idle admin connection to accept a new one"),
    }
}

async fn answer(
    pages: &impl Pages,
    hosts: &AdminHosts,
    request: &Request<Incoming>,
) -> Response<Full<Bytes>> {
    if request.method() != Method::GET && request.method() != Method::HEAD {
        let mut refused = text(StatusCode::METHOD_NOT_ALLOWED, "GET only\n".to_owned());
        let allowed = header::HeaderValue::from_static("GET, HEAD");
        refused.headers_mut().insert(header::ALLOW, allowed);
        return refused;
    }
    let host = request.headers().get(header::HOST);
    let is_foreign = host.is_some_and(|host| !hosts.accepts(host.as_bytes()));
    // Probes get their status under any name: a refused probe would have a sound process restarted.
    match request.uri().path() {
        "/healthz" => text(StatusCode::OK, "alive\n".to_owned()),
        "/readyz" => match pages.reasons() {
            reasons if reasons.is_empty() => text(StatusCode::OK, "ready\n".to_owned()),
            _ if is_foreign => text(StatusCode::SERVICE_UNAVAILABLE, "not ready\n".to_owned()),
            reasons => text(StatusCode::SERVICE_UNAVAILABLE, lines(&reasons)),
        },
        _ if is_foreign => text(StatusCode::FORBIDDEN, hosts.refusal()),
        "/metrics" => match pages.metrics().await {
            Some(metrics) => response(StatusCode::OK, METRICS_TYPE, metrics),
            None => text(StatusCode::SERVICE_UNAVAILABLE, lines(&pages.reasons())),
        },
        "/mirrors" => match pages.mirrors() {
            Some(reports) => text(StatusCode::OK, mirrors::lines(&reports)),
            None => text(StatusCode::SERVICE_UNAVAILABLE, lines(&pages.reasons())),
        },
        _ => text(
            StatusCode::NOT_FOUND,
            "available paths: /metrics, /mirrors, /healthz and /readyz\n".to_owned(),
        ),
    }
}

fn lines(reasons: &[String]) -> String {
    reasons.iter().map(|reason| format!("{reason}\n")).collect()
}

fn text(status: StatusCode, body: String) -> Response<Full<Bytes>> {
    response(status, TEXT_TYPE, body)
}

fn response(status: StatusCode, content_type: &'static str, body: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::from(body));
    *response.status_mut() = status;
    let content_type = header::HeaderValue::from_static(content_type);
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, content_type);
    response
}
