//! The admin HTTP endpoint: `/metrics`, `/audit`, `/mirrors`, `/healthz`, `/readyz` and `/in-sync`, on a separate address.
//!
//! A [`Pages`] implementation supplies the content. The broker's is in `health`, and responds from before log
//! recovery until the logs are closed. A standalone mirror supplies its own.
//!
//! The endpoint is unauthenticated, so it is kept minimal: connections are limited in number and duration,
//! each serves one request, and those without a request are evicted first. It keeps responding when the disk
//! hangs.

mod audit;
mod health;
mod hosts;
mod lag;
mod mirrors;
mod observe;
mod peers;
mod slots;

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

pub use self::audit::{AUDIT_FORMAT, AUDIT_VERSION, AuditPage, MAX_AUDIT_BYTES};
pub(crate) use self::health::Health;
pub use self::hosts::AdminHosts;
pub use self::mirrors::mirror_metrics;
use self::slots::{AdminPermit, AdminSlots};
use crate::{
    clock::{Clock as _, SystemClock},
    error::Error,
    mirrored::MirrorReport,
};

/// Limit on concurrent connections.
const MAX_CONNECTIONS: usize = 32;
/// Limit on concurrent connections per address.
const MAX_CONNECTIONS_PER_ADDRESS: usize = 8;
/// Timeout for the request headers.
const HEAD_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for a request and its response.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(60);
/// Size limit of the request headers.
const HEAD_BYTES: usize = 16 * 1024;
/// Pause after a failed accept.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

const PATHS: &str = "available paths: /metrics, /audit, /mirrors, /healthz, /readyz and /in-sync\n";

/// Content type of the Prometheus text format.
const METRICS_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";
/// Content type of the audit page.
const HTML_TYPE: &str = "text/html; charset=utf-8";
/// Content type of all other responses.
const TEXT_TYPE: &str = "text/plain; charset=utf-8";

/// The status that a process exposes on the admin endpoint.
pub trait Pages: Send + Sync + 'static {
    /// Returns one sentence per reason that the process is not ready; empty if it is ready.
    fn reasons(&self) -> Vec<String>;

    /// Like [`Self::reasons`], but also counts replicas that are catching up.
    fn sync_reasons(&self) -> Vec<String> {
        self.reasons()
    }

    /// Returns all metrics in Prometheus text format, or `None` while they are unavailable (see
    /// [`Self::reasons`]). Must be cancel safe, because the client may disconnect.
    fn metrics(&self) -> impl Future<Output = Option<String>> + Send;

    /// Returns the progress of the mirrors, or `None` while it is unavailable.
    fn mirrors(&self) -> Option<Vec<MirrorReport>>;

    /// Returns the names of the mirrors that wait while another process copies.
    fn standbys(&self) -> Vec<String> {
        Vec::new()
    }

    /// Returns further lines for the end of the mirrors' page.
    fn mirror_remarks(&self) -> Vec<String> {
        Vec::new()
    }

    /// Returns the HTML of an [`AuditPage`], or `None` while it is unavailable. Must be cancel safe. The default shows
    /// the mirrors.
    fn audit(&self) -> impl Future<Output = Option<String>> + Send {
        let mut page = AuditPage::new(SystemClock.now_ms());
        let html = self.mirrors().map(|mirrors| {
            page.add_mirrors(&mirrors);
            page.html()
        });
        std::future::ready(html)
    }
}

/// A bound admin endpoint, which serves until dropped.
#[derive(Debug)]
pub struct Admin<P> {
    /// The bound address.
    pub(crate) address: SocketAddr,
    /// The content provider.
    pub(crate) pages: Arc<P>,
    /// Cancels the tasks on drop.
    _stop: DropGuard,
}

impl<P: Pages> Admin<P> {
    /// Binds the address from the setting `key` and starts serving. Port 0 picks a free port. Cancel safe.
    ///
    /// # Errors
    /// [`Error::Listen`] if the address is in use or not local.
    pub async fn bind(key: &str, address: &str, pages: Arc<P>) -> Result<Self, Error> {
        Self::bind_for(key, address, AdminHosts::new(key, [address]), pages).await
    }

    /// Like [`Self::bind`], but accepts host names beyond the machine's and the one in `address`.
    ///
    /// # Errors
    /// See [`Self::bind`].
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
    let slots = Arc::new(AdminSlots::new(
        MAX_CONNECTIONS,
        MAX_CONNECTIONS_PER_ADDRESS,
    ));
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
        let Some(place) = slots.enter(peer.ip()) else {
            continue;
        };
        let serving = serve(stream, Arc::clone(&hosts), Arc::clone(&pages), place);
        let stop = stop.clone();
        tasks.spawn(async move { stop.run_until_cancelled(serving).await });
    }
}

async fn serve(
    stream: TcpStream,
    hosts: Arc<AdminHosts>,
    pages: Arc<impl Pages>,
    place: AdminPermit,
) {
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
    // Probes work under any host name: refusing one would get a healthy process restarted.
    let probe = |reasons: Vec<String>| match reasons.as_slice() {
        [] => text(StatusCode::OK, "ready\n".to_owned()),
        _ if is_foreign => text(StatusCode::SERVICE_UNAVAILABLE, "not ready\n".to_owned()),
        reasons => text(StatusCode::SERVICE_UNAVAILABLE, lines(reasons)),
    };
    match request.uri().path() {
        "/healthz" => text(StatusCode::OK, "alive\n".to_owned()),
        "/readyz" => probe(pages.reasons()),
        "/in-sync" => probe(pages.sync_reasons()),
        _ if is_foreign => text(StatusCode::FORBIDDEN, hosts.refusal()),
        "/" => {
            let mut moved = text(StatusCode::FOUND, PATHS.to_owned());
            // A relative address also works behind a proxy that adds a prefix.
            let page = header::HeaderValue::from_static("audit");
            moved.headers_mut().insert(header::LOCATION, page);
            moved
        }
        "/metrics" => match pages.metrics().await {
            Some(metrics) => response(StatusCode::OK, METRICS_TYPE, metrics),
            None => text(StatusCode::SERVICE_UNAVAILABLE, lines(&pages.reasons())),
        },
        "/audit" => match pages.audit().await {
            Some(html) => response(StatusCode::OK, HTML_TYPE, html),
            None => text(StatusCode::SERVICE_UNAVAILABLE, lines(&pages.reasons())),
        },
        "/mirrors" => match pages.mirrors() {
            Some(reports) => {
                let mut page = mirrors::lines(&reports, &pages.standbys());
                page.extend(
                    pages
                        .mirror_remarks()
                        .into_iter()
                        .map(|remark| remark + "\n"),
                );
                text(StatusCode::OK, page)
            }
            None => text(StatusCode::SERVICE_UNAVAILABLE, lines(&pages.reasons())),
        },
        _ => text(StatusCode::NOT_FOUND, PATHS.to_owned()),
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
