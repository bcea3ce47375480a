//! Request dispatch: reads the header, checks the version and updates the metrics. It handles Produce and SASL
//! itself, and passes the rest to `routes`.

use std::time::{Duration, Instant};

use broker_protocol::{
    EncodeError,
    frame::{self, RequestHeader},
    messages::{ApiKey, Message},
};
use bytes::{Bytes, BytesMut};
use tracing::trace;

use super::{
    Context, SERVED, ServedApi, api_versions, produce,
    reply::{FatalRequestError, Reply, encode, reply},
    routes::RoutedRequest,
    sasl_authenticate, sasl_handshake,
    throttle::{Throttle, announce},
};
use crate::rate_limited::warn_rate_limited;
use crate::security::printable;
use crate::{access::quota::QuotaKind, security::SaslSession};

/// The keys of the APIs that share consumers and their tools send (KIP-932).
const SHARE_GROUPS: [i16; 7] = [76, 77, 78, 79, 90, 91, 92];

/// Decodes one request, runs its handler and encodes the response. Returns `None` for acks=0.
///
/// Cancel safe: an append or topic change that has started completes, and only its response is lost.
async fn dispatch(context: &Context<'_>, body: Bytes) -> Result<Option<Reply>, FatalRequestError> {
    let begun = Instant::now();
    let mut counted = RequestMetrics::begin(context, &body);
    let answered = dispatch_counted(context, body, &mut counted).await;
    counted.end_with(
        context,
        answered.as_ref().map(Option::as_ref),
        begun.elapsed(),
    );
    answered
}

/// Returns true for a produce request, which can be handled together with adjacent ones.
pub(crate) fn is_produce(body: &[u8]) -> bool {
    let Some(&[k0, k1, v0, v1]) = body.first_chunk() else {
        return false;
    };
    i16::from_be_bytes([k0, k1]) == ApiKey::Produce.code()
        && (produce::MIN_VERSION..=produce::MAX_VERSION).contains(&i16::from_be_bytes([v0, v1]))
}

/// Returns true if a request with this prefix carries records. Only such requests may be large.
pub(crate) fn has_records(begun: &[u8]) -> bool {
    let key = begun.first_chunk().map(|key| i16::from_be_bytes(*key));
    [ApiKey::Produce, ApiKey::MirrorAppend]
        .map(|api| Some(api.code()))
        .contains(&key)
}

/// The responses to one or more requests.
#[derive(Debug)]
pub(crate) struct Responses {
    /// The concatenated responses, or `None` if no request needs one.
    pub(crate) reply: Option<Reply>,
    /// The reason that the following request was refused.
    pub(crate) refused: Option<FatalRequestError>,
    /// The pause that a quota demands before the next request.
    pub(crate) pause: Duration,
}

/// Like [`dispatch`], but also accepts consecutive requests of one connection that all satisfy
/// [`is_produce`]. Their batches are written together.
pub(crate) async fn dispatch_all(context: &Context<'_>, mut bodies: Vec<Bytes>) -> Responses {
    let Some(body) = bodies.pop_if(|body| !is_produce(body)) else {
        return dispatch_produce(context, bodies).await;
    };
    match dispatch(context, body).await {
        Ok(reply) => Responses {
            pause: reply.as_ref().map_or(Duration::ZERO, |reply| reply.pause),
            reply,
            refused: None,
        },
        Err(refused) => Responses {
            reply: None,
            refused: Some(refused),
            pause: Duration::ZERO,
        },
    }
}

async fn dispatch_produce(context: &Context<'_>, bodies: Vec<Bytes>) -> Responses {
    let begun = Instant::now();
    let mut headers = Vec::with_capacity(bodies.len());
    let mut requests = Vec::with_capacity(bodies.len());
    let mut malformed = None;
    for mut body in bodies {
        let (mut counted, bytes) = (RequestMetrics::begin(context, &body), body.len());
        let decoded = read_header(context, &mut body).and_then(|(header, api)| {
            counted.api = Some(api);
            let request = Message::decode(&mut body, header.api_version)?;
            Ok((header, request))
        });
        match decoded {
            Ok((header, request)) => {
                requests.push((header.api_version, request));
                headers.push((Throttle::of(context, &header), header, counted, bytes));
            }
            Err(refused) => {
                malformed = Some((counted, refused));
                break;
            }
        }
    }
    let responses = match headers.first() {
        Some((throttle, header, ..)) => {
            let client_id = header.client_id.as_deref().unwrap_or_default();
            throttle
                .timed(produce::handle(context, client_id, requests))
                .await
        }
        None => Vec::new(),
    };
    let taken = begun.elapsed();
    let mut frame = BytesMut::new();
    let (mut refused, mut pause) = (None, Duration::ZERO);
    for ((throttle, header, counted, bytes), response) in headers.into_iter().zip(responses) {
        let own = throttle.pause(Some((QuotaKind::BytesIn, bytes)));
        pause = pause.max(own);
        let before = frame.len();
        let encoded = response.and_then(|response| match response {
            Some(mut response) => {
                announce(&mut response, own);
                Ok(encode(&mut frame, &response, header.api_version, &header)?)
            }
            None => Ok(Vec::new()),
        });
        match encoded {
            Ok(errors) => counted.end(context, frame.len() - before, &errors, taken),
            Err(error) => {
                counted.refused(context);
                refused.get_or_insert(error);
                break;
            }
        }
    }
    if let Some((counted, error)) = malformed {
        counted.refused(context);
        refused.get_or_insert(error);
    }
    let reply = Some(Reply::whole(frame, Vec::new())).filter(|reply| reply.len() > 0);
    Responses {
        reply,
        refused,
        pause,
    }
}

struct RequestMetrics {
    api: Option<ApiKey>,
}

impl RequestMetrics {
    fn begin(context: &Context<'_>, body: &Bytes) -> Self {
        let bytes = body.len() + frame::PREFIX_LEN;
        context.broker.metrics.events.bytes_in.inc_by(bytes as u64);
        Self { api: None }
    }

    /// Records the response's size and errors.
    fn end(self, context: &Context<'_>, bytes: usize, errors: &[i16], taken: Duration) {
        let metrics = &context.broker.metrics;
        let Some(api) = self.api else { return };
        if let Some(of_api) = metrics.api(api) {
            of_api.requests.inc();
            of_api.seconds.observe(taken.as_secs_f64());
        }
        metrics.events.bytes_out.inc_by(bytes as u64);
        metrics.count_errors(api, errors);
    }

    fn refused(self, context: &Context<'_>) {
        context.broker.metrics.events.refused.inc();
    }

    fn end_with(
        self,
        context: &Context<'_>,
        answered: Result<Option<&Reply>, &FatalRequestError>,
        taken: Duration,
    ) {
        match answered {
            Ok(Some(reply)) => self.end(context, reply.len(), &reply.errors, taken),
            Ok(None) => self.end(context, 0, &[], taken),
            Err(_) => self.refused(context),
        }
    }
}

async fn dispatch_counted(
    context: &Context<'_>,
    mut body: Bytes,
    counted: &mut RequestMetrics,
) -> Result<Option<Reply>, FatalRequestError> {
    let (header, api) = read_header(context, &mut body)?;
    counted.api = Some(api);
    let version = header.api_version;
    if let Some(reply) = too_new(api, &header)? {
        return Ok(Some(reply));
    }
    if api == ApiKey::Produce && version < produce::MIN_VERSION {
        warn_of_version(context, &header, api);
        return produce::refuse_old(body, &header);
    }
    let throttle = Throttle::of(context, &header);
    let call = RoutedRequest {
        context,
        header: &header,
        throttle: &throttle,
    };
    throttle.timed(call.run(api, body)).await.map(Some)
}

/// Handles one request from an unauthenticated client; `session` holds the SASL state.
pub(crate) fn authenticate(
    context: &Context<'_>,
    session: &mut SaslSession,
    body: Bytes,
) -> Result<Reply, FatalRequestError> {
    let begun = Instant::now();
    let mut counted = RequestMetrics::begin(context, &body);
    let answered = authenticate_counted(context, session, body, &mut counted);
    counted.end_with(context, answered.as_ref().map(Some), begun.elapsed());
    answered
}

fn authenticate_counted(
    context: &Context<'_>,
    session: &mut SaslSession,
    mut body: Bytes,
    counted: &mut RequestMetrics,
) -> Result<Reply, FatalRequestError> {
    let (header, api) = read_header(context, &mut body)?;
    counted.api = Some(api);
    let version = header.api_version;
    if let Some(reply) = too_new(api, &header)? {
        return Ok(reply);
    }
    if api == ApiKey::ApiVersions {
        let response = api_versions::handle(context, version, Message::decode(&mut body, version)?);
        return Ok(reply(&response, version, &header)?);
    }
    if api == ApiKey::SaslHandshake {
        let request = Message::decode(&mut body, version)?;
        let response = sasl_handshake::handle(context, session, version, &request);
        return Ok(reply(&response, version, &header)?);
    }
    if api == ApiKey::SaslAuthenticate {
        let request = Message::decode(&mut body, version)?;
        let response = sasl_authenticate::handle(context, session, &request);
        return Ok(reply(&response, version, &header)?);
    }
    Err(FatalRequestError::Unauthenticated { api })
}

/// The header of a request, and which of the served APIs it is for.
fn read_header(
    context: &Context<'_>,
    body: &mut Bytes,
) -> Result<(RequestHeader, ApiKey), FatalRequestError> {
    let header = RequestHeader::decode(body)?;
    let version = header.api_version;
    let row = SERVED.iter().find(|row| row.api.code() == header.api_key);
    let Some(&ServedApi { api, min, max }) = row else {
        return Err(match header.api_key {
            key if SHARE_GROUPS.contains(&key) => FatalRequestError::ShareGroups,
            key => FatalRequestError::UnknownApi { key },
        });
    };
    trace!(
        peer = %context.peer,
        principal = %context.principal,
        api = api.name(),
        version,
        client_id = ?header.client_id,
        "request"
    );
    if !(min..=max).contains(&version) && api != ApiKey::ApiVersions {
        warn_of_version(context, &header, api);
        return Err(FatalRequestError::NotServed { api, version });
    }
    Ok((header, api))
}

/// Such a client often retries for ever without a message of its own.
fn warn_of_version(context: &Context<'_>, header: &RequestHeader, api: ApiKey) {
    let client_id = printable(header.client_id.as_deref().unwrap_or_default());
    warn_rate_limited!(
        peer = %context.peer, client_id, api = api.name(), version = header.api_version,
        "refused a version of a request that this broker does not serve; upgrade the client, or remove its fixed API version"
    );
}

/// The response to an `ApiVersions` request above the table.
fn too_new(api: ApiKey, header: &RequestHeader) -> Result<Option<Reply>, EncodeError> {
    let known = SERVED
        .iter()
        .any(|row| row.api == api && (row.min..=row.max).contains(&header.api_version));
    if known {
        return Ok(None);
    }
    reply(&api_versions::too_new(), 0, header).map(Some)
}
