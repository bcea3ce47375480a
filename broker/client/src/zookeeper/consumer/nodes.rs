//! The contents of the registries' nodes, as Apache Kafka's consumers wrote them up to version 1.1. No I/O.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The most streams that one consumer may register for a topic.
const MAX_STREAMS: u32 = 4096;
/// The number of bytes of a node that a message repeats.
const SHOWN_BYTES: usize = 120;

/// The content of `ids/<consumer>`.
#[derive(Deserialize)]
struct Registration {
    /// The number of streams by topic.
    subscription: BTreeMap<String, u32>,
    pattern: String,
}

/// The topic as the group first found it, in `offsets/<topic>`. Apache Kafka leaves that node empty.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct TopicNode {
    pub(super) partitions: usize,
    pub(super) topic_id: Option<String>,
}

/// Returns the registration of a consumer with one stream.
pub(super) fn registration(topic: &str, now_ms: i64) -> String {
    let registration = serde_json::json!({
        "version": 1,
        "subscription": { topic: 1 },
        "pattern": "static",
        "timestamp": now_ms.to_string(),
    });
    registration.to_string()
}

/// Returns the number of streams that a registration has for a topic.
pub(super) fn streams(data: &[u8], topic: &str) -> Result<u32, String> {
    let found: Registration =
        serde_json::from_slice(data).map_err(|_| unlike(data, "a consumer's registration"))?;
    if found.pattern != "static" {
        return Err("subscribes by a pattern, which this consumer cannot evaluate".to_owned());
    }
    match found.subscription.get(topic).copied().unwrap_or(0) {
        streams @ 0..=MAX_STREAMS => Ok(streams),
        streams => Err(format!(
            "registers {streams} streams; the limit is {MAX_STREAMS}"
        )),
    }
}

/// Returns the name of a consumer's stream, which is the content of `owners/<topic>/<partition>`.
pub(super) fn stream_name(consumer: &str, stream: u32) -> String {
    format!("{consumer}-{stream}")
}

/// Parses `offsets/<topic>/<partition>`, which holds the next offset to read.
pub(super) fn offset(data: &[u8]) -> Result<i64, String> {
    let text = str::from_utf8(data).unwrap_or_default();
    let offset = text.trim().parse().ok().filter(|offset| *offset >= 0);
    offset.ok_or_else(|| unlike(data, "an offset"))
}

/// Parses `offsets/<topic>`.
pub(super) fn origin(data: &[u8]) -> Result<Option<TopicNode>, String> {
    if data.is_empty() {
        return Ok(None);
    }
    serde_json::from_slice(data).map_err(|_| unlike(data, "a topic's partition count and id"))
}

/// Returns the start of a node's content as printable text.
pub(super) fn shown(data: &[u8]) -> String {
    match data.split_at_checked(SHOWN_BYTES) {
        Some((start, [_, ..])) => format!("`{}…`", start.escape_ascii()),
        _ => format!("`{}`", data.escape_ascii()),
    }
}

fn unlike(data: &[u8], expected: &str) -> String {
    format!("holds {}, which is not {expected}", shown(data))
}
