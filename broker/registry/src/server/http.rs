//! Sockets to requests, within limits on connections, time and size.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::{Body as _, Incoming};
use hyper::header::{self, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::api::{Refusal, Request};
use super::journal::Journal;
use crate::{MAX_BODY_BYTES, MEDIA_TYPE};

/// The limit on open connections. Further ones wait in the kernel's queue.
const MAX_CONNECTIONS: usize = 1_024;
/// The limit on the bodies of all requests in progress.
const MAX_BYTES_IN_FLIGHT: usize = 4 * MAX_BODY_BYTES;
/// The time for a request's head, which also ends an idle connection, and for its body.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause after a failed accept.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Serves until it is dropped.
pub(super) async fn serve(listener: TcpListener, journal: &Arc<Journal>) {
    let memory = Arc::new(Semaphore::new(MAX_BYTES_IN_FLIGHT));
    let mut connections = JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        if connections.len() >= MAX_CONNECTIONS {
            connections.join_next().await;
        }
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_BACKOFF).await;
            continue;
        };
        let (journal, memory) = (Arc::clone(journal), Arc::clone(&memory));
        let service = service_fn(move |request| {
            let (journal, memory) = (Arc::clone(&journal), Arc::clone(&memory));
            async move { Ok::<_, Infallible>(respond(answer(request, &journal, &memory).await)) }
        });
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(READ_TIMEOUT)
            .max_buf_size(64 << 10)
            .serve_connection(TokioIo::new(stream), service);
        connections.spawn(connection);
    }
}

async fn answer(
    request: hyper::Request<Incoming>,
    journal: &Journal,
    memory: &Semaphore,
) -> Result<Value, Refusal> {
    let (head, body) = request.into_parts();
    // Only browsers send an origin. Any web page could otherwise change a registry on the visitor's own machine.
    if head.method != Method::GET && head.headers.contains_key(header::ORIGIN) {
        return Err(Refusal::new(
            403,
            "the registry accepts no changes from web pages",
        ));
    }
    let too_large = || Refusal::new(413, "the request is too large; a schema has at most 4 MiB");
    let size = body.size_hint().upper().unwrap_or(MAX_BODY_BYTES as u64);
    let size = u32::try_from(size)
        .ok()
        .filter(|size| *size as usize <= MAX_BODY_BYTES);
    let _reserved = memory.acquire_many(size.ok_or_else(too_large)?).await;
    let read = timeout(READ_TIMEOUT, Limited::new(body, MAX_BODY_BYTES).collect()).await;
    let body = read.map_err(|_| Refusal::new(408, "the request's body did not arrive in time"))?;
    let body = body.map_err(|_| too_large())?.to_bytes();
    journal
        .answer(Request::new(head.method, &head.uri, body)?)
        .await
}

fn respond(answer: Result<Value, Refusal>) -> Response<Full<Bytes>> {
    let (status, body) = match answer {
        Ok(body) => (hyper::StatusCode::OK, body),
        Err(refusal) => (
            refusal.status(),
            json!({ "error_code": refusal.code, "message": refusal.message }),
        ),
    };
    let mut response = Response::new(Full::new(body.to_string().into()));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));
    response
}
