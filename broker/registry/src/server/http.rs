//! Sockets to requests: TLS, the caller's rights, and the limits on time and size.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Body as _, Incoming};
use hyper::header::{self, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use serde_json::json;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::access::{AccessControl, Caller, Denial, basic_credentials};
use super::api::{ApiError, Request};
use super::connections::{ConnectionPermit, Connections};
use super::journal::Journal;
use crate::{MAX_BODY_BYTES, MEDIA_TYPE};

/// The time for a TLS handshake, for a request's head, which also ends an idle connection, and for its body.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause after a failed accept.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Serves until it is dropped. Without `access`, everybody may do everything.
pub(super) async fn serve(
    listener: TcpListener,
    journal: &Arc<Journal>,
    access: Option<Arc<dyn AccessControl>>,
) {
    let (connections, mut tasks) = (Arc::new(Connections::default()), JoinSet::new());
    loop {
        while tasks.try_join_next().is_some() {}
        let Ok((stream, peer)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_BACKOFF).await;
            continue;
        };
        let permit = loop {
            match connections.admit() {
                Some(permit) => break permit,
                None => tokio::time::sleep(ACCEPT_BACKOFF).await,
            }
        };
        let closed = permit.closed.clone();
        let connection = Connection {
            journal: Arc::clone(journal),
            access: access.clone(),
            permit: Arc::new(permit),
            caller: Caller {
                peer,
                certificate: None,
                credentials: None,
            },
        };
        tasks.spawn(closed.run_until_cancelled_owned(connection.run(stream)));
    }
}

struct Connection {
    journal: Arc<Journal>,
    access: Option<Arc<dyn AccessControl>>,
    permit: Arc<ConnectionPermit>,
    caller: Caller,
}

impl Connection {
    async fn run(mut self, stream: TcpStream) {
        let Some(acceptor) = self
            .access
            .as_ref()
            .and_then(|access| access.tls_acceptor())
        else {
            return self.serve_http(stream).await;
        };
        match timeout(READ_TIMEOUT, acceptor.accept(stream)).await {
            Ok(Ok(stream)) => {
                let chain = stream.get_ref().1.peer_certificates();
                self.caller.certificate = chain.and_then(<[_]>::first).cloned();
                self.serve_http(stream).await;
            }
            Ok(Err(error)) => {
                tracing::debug!(%error, peer = %self.caller.peer, "a TLS handshake with the registry failed");
            }
            Err(_) => {}
        }
    }

    async fn serve_http(&self, stream: impl AsyncRead + AsyncWrite + Unpin + Send) {
        let service = service_fn(|request| async {
            let answer = self.answer(request).await;
            self.permit.set_working(false);
            Ok::<_, Infallible>(respond(answer))
        });
        let served = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(READ_TIMEOUT)
            .max_buf_size(64 << 10)
            // A response then keeps its own buffer, and so counts as held until it is written.
            .writev(true)
            .serve_connection(TokioIo::new(stream), service);
        drop(served.await);
    }

    async fn answer(&self, request: hyper::Request<Incoming>) -> Result<Bytes, ApiError> {
        let (head, body) = request.into_parts();
        // Only browsers send an origin. Any web page could otherwise change a registry on the visitor's own machine.
        if head.method != Method::GET && head.headers.contains_key(header::ORIGIN) {
            return Err(ApiError::new(
                403,
                "the registry accepts no changes from web pages",
            ));
        }
        let (is_deletion, mut user) = (head.method == Method::DELETE, None);
        let request = Request::new(head.method, &head.uri)?;
        if let Some(access) = &self.access {
            let caller = Caller {
                credentials: basic_credentials(&head.headers),
                ..self.caller.clone()
            };
            access.authorize(&caller, !request.only_reads()).await?;
            if is_deletion {
                user = access.user(&caller).await;
            }
        }
        self.permit.set_working(false);
        let body = timeout(READ_TIMEOUT, self.read(body)).await;
        let body =
            body.map_err(|_| ApiError::new(408, "the request's body did not arrive in time"))??;
        self.permit.set_working(true);
        let text = self
            .journal
            .answer(request.with_body(body))
            .await?
            .to_string();
        if is_deletion {
            tracing::info!(path = %head.uri, principal = %format_args!("User:{}", user.as_deref().unwrap_or("ANONYMOUS")), peer = %self.caller.peer, "a client has deleted from the registry");
        }
        let mut held = self.permit.empty_body();
        held.append(text.as_bytes())
            .then(|| Bytes::from_owner(held))
            .ok_or_else(busy)
    }

    /// Takes memory for the bytes that have arrived, never for the ones that are announced.
    async fn read(&self, mut body: Incoming) -> Result<Bytes, ApiError> {
        let too_large =
            || ApiError::new(413, "the request is too large; a schema has at most 4 MiB");
        if body.size_hint().lower() > MAX_BODY_BYTES as u64 {
            return Err(too_large());
        }
        let mut held = self.permit.empty_body();
        while let Some(frame) = body.frame().await {
            let frame = frame
                .map_err(|error| ApiError::new(400, format!("the body is broken: {error}")))?;
            let data = frame.into_data().unwrap_or_default();
            if held.as_ref().len() + data.len() > MAX_BODY_BYTES {
                return Err(too_large());
            }
            if !held.append(&data) {
                return Err(busy());
            }
        }
        Ok(Bytes::from_owner(held))
    }
}

fn busy() -> ApiError {
    ApiError::new(
        503,
        "the registry is working on too many large requests; try again",
    )
}

impl From<Denial> for ApiError {
    fn from(denial: Denial) -> Self {
        match denial {
            Denial::Unauthenticated => Self::new(
                401,
                "send the name and the password of one of the broker's users",
            ),
            Denial::Forbidden(lack) => Self::new(40301, lack),
        }
    }
}

fn respond(answer: Result<Bytes, ApiError>) -> Response<Full<Bytes>> {
    let (status, body) = match answer {
        Ok(body) => (StatusCode::OK, body),
        Err(refusal) => {
            // A message may quote the request, and is not counted as held.
            let message: String = refusal.message.chars().take(4_096).collect();
            let body = json!({ "error_code": refusal.code, "message": message });
            (refusal.status(), body.to_string().into())
        }
    };
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));
    if status == StatusCode::UNAUTHORIZED {
        headers.insert(
            header::WWW_AUTHENTICATE,
            HeaderValue::from_static("Basic realm=\"logferry\""),
        );
    }
    response
}
