//! `DeleteTopics` 1–6: by name, or by id from version 6. The deletion is durable before the response.

use std::{collections::HashSet, sync::Arc};

use broker_common::causes::in_full;
use broker_protocol::{
    ByteString, ErrorCode,
    messages::{
        DeleteTopicsRequest, DeleteTopicsResponse,
        delete_topics::{DeletableTopicResult, DeleteTopicState},
    },
};
use futures::FutureExt as _;
use uuid::Uuid;

use super::{
    Context, Operation, Resource,
    refusal::{Refusal, invalid},
};
use crate::{
    cluster::{
        changes,
        node::Node,
        topic_config::{CONSUMER_OFFSETS, TRANSACTION_STATE},
        topics::Topic,
    },
    coordinator::transactions,
    error::change::ChangeError,
    shared::Shared,
};

/// First version that has topics as pairs of name and id.
const BY_ID: i16 = 6;

pub(super) async fn handle(
    context: &Context<'_>,
    version: i16,
    request: DeleteTopicsRequest,
) -> DeleteTopicsResponse {
    let topics = if version >= BY_ID {
        request.topics
    } else {
        let named = |name: ByteString| DeleteTopicState {
            name: Some(name),
            topic_id: Uuid::nil(),
        };
        request.topic_names.into_iter().map(named).collect()
    };
    let mut responses = Vec::with_capacity(topics.len());
    let mut doomed = HashSet::new();
    let found: Vec<_> = topics
        .iter()
        .map(|topic| find(context, topic, &mut doomed))
        .collect();
    let groups = Arc::clone(&context.broker.groups);
    let forget = move |name: &str| groups.forget_topic(name);
    let together = changes::delete(&context.broker.node, doomed, forget)
        .await
        .map_err(|error| refusal(&error));
    for (topic, found) in topics.into_iter().zip(found) {
        let deleted = match found {
            Ok(found) if found.is_internal() => delete_own(context, &found).await.map(|()| found),
            Ok(found) => together.clone().map(|()| found),
            Err(refusal) => Err(refusal),
        };
        if let Ok(deleted) = &deleted {
            tracing::info!(topic = %deleted.name, principal = %context.principal, peer = %context.peer, "a client has deleted a topic");
        }
        let answer = DeletableTopicResult {
            name: topic.name.or_else(|| visible_name(context, topic.topic_id)),
            topic_id: topic.topic_id,
            error_message: None,
            ..DeletableTopicResult::default()
        };
        responses.push(match deleted {
            Ok(deleted) => DeletableTopicResult {
                name: Some(deleted.name.clone().into()),
                topic_id: deleted.public_id(),
                ..answer
            },
            Err((code, message)) => DeletableTopicResult {
                error_code: code.code(),
                error_message: Some(message.into()),
                ..answer
            },
        });
    }
    DeleteTopicsResponse {
        responses,
        ..DeleteTopicsResponse::default()
    }
}

/// Returns the name of a topic that the client may describe.
fn visible_name(context: &Context<'_>, id: Uuid) -> Option<ByteString> {
    let topic = context.broker.topics.by_id(id)?;
    let is_visible = context.may(Operation::Describe, Resource::Topic(topic.name.as_str()));
    is_visible.then(|| topic.name.clone().into())
}

/// Looks a topic up and adds it to `doomed`, unless it is internal.
fn find(
    context: &Context<'_>,
    wanted: &DeleteTopicState,
    doomed: &mut HashSet<Uuid>,
) -> Result<Arc<Topic>, Refusal> {
    let topics = &context.broker.topics;
    let found = match (&wanted.name, wanted.topic_id) {
        (Some(_), id) if !id.is_nil() => {
            let message = "specify either the topic name or the topic id, not both".to_owned();
            return Err((ErrorCode::InvalidRequest, message));
        }
        (Some(name), _) => {
            if !context.may(Operation::Delete, Resource::Cluster) {
                context.require(Operation::Describe, Resource::Topic(name))?;
            }
            topics.get(name).ok_or(ErrorCode::UnknownTopicOrPartition)
        }
        (None, id) => topics.by_id(id).ok_or(ErrorCode::UnknownTopicId),
    };
    let topic = found.map_err(|code| (code, "no such topic".to_owned()))?;
    let allowed = context.require_of_topic(Operation::Delete, topic.name.as_str());
    // The usual message would reveal the name of a topic that was asked for by id.
    allowed.map_err(|(code, _)| {
        (
            code,
            format!("{} lacks the right Delete on the topic", context.principal),
        )
    })?;
    if !topic.is_internal() && !doomed.insert(topic.topic_id) {
        return Err((
            ErrorCode::UnknownTopicOrPartition,
            "this request has already deleted the topic".to_owned(),
        ));
    }
    Ok(topic)
}

/// Deletes a coordinator's topic, if it is damaged.
async fn delete_own(context: &Context<'_>, topic: &Topic) -> Result<(), Refusal> {
    let broker = Arc::clone(context.broker);
    let reset = match topic.name.as_str() {
        CONSUMER_OFFSETS if broker.groups.are_damaged() => {
            async move { reset_groups(&broker).await }.boxed()
        }
        TRANSACTION_STATE if broker.transactions.are_damaged() => {
            async move { transactions::reset_all(&broker.transactions).await }.boxed()
        }
        _ => return invalid("an internal topic can be deleted only if it is damaged"),
    };
    // A task of its own, so that the reset follows even if the client leaves.
    match context.broker.work.spawn(reset).await {
        Ok(reset) => reset.map_err(|error| refusal(&error)),
        Err(error) => Err((ErrorCode::UnknownServerError, error.to_string())),
    }
}

async fn reset_groups(broker: &Arc<Shared>) -> Result<(), ChangeError> {
    let groups = Arc::clone(&broker.groups);
    let reset = move |node: &Node| groups.reset_all(|| node.topics.delete(CONSUMER_OFFSETS));
    changes::on_disk(&broker.node, reset).await
}

fn refusal(error: &ChangeError) -> Refusal {
    (error.error_code(), in_full(error))
}
