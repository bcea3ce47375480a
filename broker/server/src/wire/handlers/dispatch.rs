//! Request dispatch: reads the header, checks the version, decodes the message, calls the handler, encodes
//! the response and updates the metrics.

use std::time::{Duration, Instant};

use broker_protocol::{
    EncodeError,
    frame::{self, RequestHeader},
    messages::{ApiKey, Message},
};
use bytes::{Bytes, BytesMut};
use tracing::trace;

use super::{
    Context, SERVED, Served, absent_features, alter_configs, alter_partition_reassignments,
    api_versions, create_partitions, create_topics, delete_groups, delete_records, delete_topics,
    describe_cluster, describe_configs, describe_groups, describe_log_dirs, describe_producers,
    describe_topic_partitions, elect_leaders, fetch, find_coordinator, heartbeat,
    incremental_alter_configs, init_producer_id, join_group, leave_group, list_groups,
    list_offsets, list_partition_reassignments, metadata, mirror_append, mirror_begin,
    mirror_move_start, offset_commit, offset_delete, offset_fetch, offset_for_leader_epoch,
    produce,
    reply::{Refused, Reply, answered, encode, reply, reply_into},
    sasl_authenticate, sasl_handshake, sync_group,
};
use crate::wire::security::Session;

/// Decodes one request, runs its handler and encodes the response. Returns `None` for acks=0.
///
/// Cancel safe: an append or topic change that has started completes, and only its response is lost.
async fn dispatch(context: &Context<'_>, body: Bytes) -> Result<Option<Reply>, Refused> {
    let begun = Instant::now();
    let mut counted = Counted::begin(context, &body);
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
pub(crate) struct Answers {
    /// The concatenated responses, or `None` if no request needs one.
    pub(crate) reply: Option<Reply>,
    /// The reason that the following request was refused.
    pub(crate) refused: Option<Refused>,
}

/// Like [`dispatch`], but also accepts consecutive requests of one connection that all satisfy
/// [`is_produce`]. Their batches are written together.
pub(crate) async fn dispatch_all(context: &Context<'_>, mut bodies: Vec<Bytes>) -> Answers {
    let Some(body) = bodies.pop_if(|body| !is_produce(body)) else {
        return dispatch_produce(context, bodies).await;
    };
    match dispatch(context, body).await {
        Ok(reply) => Answers {
            reply,
            refused: None,
        },
        Err(refused) => Answers {
            reply: None,
            refused: Some(refused),
        },
    }
}

async fn dispatch_produce(context: &Context<'_>, bodies: Vec<Bytes>) -> Answers {
    let begun = Instant::now();
    let mut headers = Vec::with_capacity(bodies.len());
    let mut requests = Vec::with_capacity(bodies.len());
    let mut malformed = None;
    for mut body in bodies {
        let mut counted = Counted::begin(context, &body);
        let decoded = read_header(context, &mut body).and_then(|(header, api)| {
            counted.api = Some(api);
            let request = Message::decode(&mut body, header.api_version)?;
            Ok((header, request))
        });
        match decoded {
            Ok((header, request)) => {
                requests.push((header.api_version, request));
                headers.push((header, counted));
            }
            Err(refused) => {
                malformed = Some((counted, refused));
                break;
            }
        }
    }
    let responses = produce::handle(context, requests).await;
    let taken = begun.elapsed();
    let mut frame = BytesMut::new();
    let mut refused = None;
    for ((header, counted), response) in headers.into_iter().zip(responses) {
        let before = frame.len();
        let encoded = response.and_then(|response| match response {
            Some(response) => Ok(encode(&mut frame, &response, header.api_version, &header)?),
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
    Answers::new(frame, refused)
}

impl Answers {
    fn new(frame: BytesMut, refused: Option<Refused>) -> Self {
        let reply = Reply::whole(frame, Vec::new());
        Self {
            reply: Some(reply).filter(|reply| reply.len() > 0),
            refused,
        }
    }
}

/// The metrics of one request.
struct Counted {
    api: Option<ApiKey>,
}

impl Counted {
    fn begin(context: &Context<'_>, body: &Bytes) -> Self {
        let bytes = body.len() + frame::PREFIX_LEN;
        context.broker.metrics.bytes_in.inc_by(bytes as u64);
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
        metrics.bytes_out.inc_by(bytes as u64);
        metrics.count_errors(api, errors);
    }

    fn refused(self, context: &Context<'_>) {
        context.broker.metrics.refused.inc();
    }

    fn end_with(
        self,
        context: &Context<'_>,
        answered: Result<Option<&Reply>, &Refused>,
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
    counted: &mut Counted,
) -> Result<Option<Reply>, Refused> {
    let (header, api) = read_header(context, &mut body)?;
    counted.api = Some(api);
    let version = header.api_version;
    if let Some(reply) = too_new(api, &header)? {
        return Ok(Some(reply));
    }
    if api == ApiKey::Produce && version < produce::MIN_VERSION {
        return produce::refuse_old(body, &header);
    }
    call(context, api, &header, body).await
}

/// Runs the handler of an API that is served in this version.
async fn call(
    context: &Context<'_>,
    api: ApiKey,
    header: &RequestHeader,
    mut body: Bytes,
) -> Result<Option<Reply>, Refused> {
    let version = header.api_version;
    let client_id = header.client_id.as_ref();
    /// Decodes, calls, encodes.
    macro_rules! answer {
        ($module:ident::$handler:ident($($argument:expr),*)$(.$await:tt)?) => {{
            let request = Message::decode(&mut body, version)?;
            let response = $module::$handler($($argument,)* request)$(.$await)?;
            answered(&response, version, header)
        }};
    }
    match api {
        ApiKey::Fetch => {
            let request = Message::decode(&mut body, version)?;
            let mut fetched = fetch::handle(context, version, request).await;
            let frame = BytesMut::with_capacity(fetch::size_of(&fetched.response));
            let mut reply = reply_into(frame, &fetched.response, version, header)?;
            reply.files = fetched.files();
            let missing = reply.files.iter().map(|(_, slice)| slice.len()).sum();
            frame::lengthen(&mut reply.frame, missing)?;
            reply.permits = fetched.permits;
            Ok(Some(reply))
        }
        ApiKey::ListOffsets => answer!(list_offsets::handle(context, version).await),
        ApiKey::Metadata => answer!(metadata::handle(context, version).await),
        ApiKey::ApiVersions => answer!(api_versions::handle(version)),
        ApiKey::FindCoordinator => {
            answer!(find_coordinator::handle(context, version, client_id).await)
        }
        ApiKey::OffsetCommit => answer!(offset_commit::handle(context).await),
        ApiKey::OffsetFetch => answer!(offset_fetch::handle(context, version)),
        ApiKey::JoinGroup => {
            answer!(join_group::handle(context, version, client_id).await)
        }
        ApiKey::Heartbeat => answer!(heartbeat::handle(context)),
        ApiKey::LeaveGroup => answer!(leave_group::handle(context, version)),
        ApiKey::SyncGroup => answer!(sync_group::handle(context).await),
        ApiKey::DescribeGroups => answer!(describe_groups::handle(context, version)),
        ApiKey::ListGroups => answer!(list_groups::handle(context)),
        ApiKey::DeleteGroups => answer!(delete_groups::handle(context).await),
        ApiKey::OffsetDelete => answer!(offset_delete::handle(context).await),
        ApiKey::SaslHandshake => answered(&sasl_handshake::too_late(), version, header),
        ApiKey::SaslAuthenticate => answered(&sasl_authenticate::too_late(), version, header),
        ApiKey::CreateTopics => answer!(create_topics::handle(context).await),
        ApiKey::DeleteTopics => answer!(delete_topics::handle(context, version).await),
        ApiKey::DeleteRecords => answer!(delete_records::handle(context).await),
        ApiKey::InitProducerId => answer!(init_producer_id::handle(context, client_id).await),
        ApiKey::OffsetForLeaderEpoch => answer!(offset_for_leader_epoch::handle(context)),
        ApiKey::DescribeConfigs => answer!(describe_configs::handle(context)),
        ApiKey::AlterConfigs => answer!(alter_configs::handle(context).await),
        ApiKey::DescribeLogDirs => answer!(describe_log_dirs::handle(context).await),
        ApiKey::CreatePartitions => answer!(create_partitions::handle(context).await),
        ApiKey::ElectLeaders => answer!(elect_leaders::handle(context).await),
        ApiKey::IncrementalAlterConfigs => {
            answer!(incremental_alter_configs::handle(context).await)
        }
        ApiKey::AlterPartitionReassignments => {
            answer!(alter_partition_reassignments::handle(context).await)
        }
        ApiKey::ListPartitionReassignments => {
            answer!(list_partition_reassignments::handle(context))
        }
        ApiKey::DescribeProducers => answer!(describe_producers::handle(context)),
        ApiKey::DescribeTopicPartitions => answer!(describe_topic_partitions::handle(context)),
        ApiKey::MirrorBegin => answer!(mirror_begin::handle(context).await),
        ApiKey::MirrorAppend => answer!(mirror_append::handle(context).await),
        ApiKey::MirrorMoveStart => answer!(mirror_move_start::handle(context).await),
        ApiKey::DescribeCluster => {
            let request = Message::decode(&mut body, version)?;
            let response = describe_cluster::handle(context, &request);
            answered(&response, version, header)
        }
        // Produce requests are batched: see `dispatch_produce`.
        ApiKey::Produce | _ => absent_features::call(api, header, body),
    }
}

/// Handles one request from an unauthenticated client; `session` holds the SASL state.
pub(crate) fn authenticate(
    context: &Context<'_>,
    session: &mut Session,
    body: Bytes,
) -> Result<Reply, Refused> {
    let begun = Instant::now();
    let mut counted = Counted::begin(context, &body);
    let answered = authenticate_counted(context, session, body, &mut counted);
    counted.end_with(context, answered.as_ref().map(Some), begun.elapsed());
    answered
}

fn authenticate_counted(
    context: &Context<'_>,
    session: &mut Session,
    mut body: Bytes,
    counted: &mut Counted,
) -> Result<Reply, Refused> {
    let (header, api) = read_header(context, &mut body)?;
    counted.api = Some(api);
    let version = header.api_version;
    if let Some(reply) = too_new(api, &header)? {
        return Ok(reply);
    }
    if api == ApiKey::ApiVersions {
        let response = api_versions::handle(version, Message::decode(&mut body, version)?);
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
    Err(Refused::Unauthenticated { api })
}

/// The header of a request, and which of the served APIs it is for.
fn read_header(
    context: &Context<'_>,
    body: &mut Bytes,
) -> Result<(RequestHeader, ApiKey), Refused> {
    let header = RequestHeader::decode(body)?;
    let version = header.api_version;
    let row = SERVED.iter().find(|row| row.api.code() == header.api_key);
    let Some(&Served { api, min, max }) = row else {
        let api = ApiKey::from_i16(header.api_key).unwrap_or(ApiKey::ApiVersions);
        return Err(Refused::NotServed { api, version });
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
        return Err(Refused::NotServed { api, version });
    }
    Ok((header, api))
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
