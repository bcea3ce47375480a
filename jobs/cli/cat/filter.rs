//! The records that `cat` selects by their time and their key.

use std::collections::BTreeSet;
use std::ops::Range;

use broker_client::protocol::ids::TopicName;
use broker_client::protocol::record::{Record, Records};
use loader_pipeline::decode::RecordPart;
use serde_json::Value;
use tokio::sync::Mutex;

use super::decoding::RecordDecoder;
use crate::failure::Failure;

/// The conditions on each record.
pub(super) struct Filter {
    /// The timestamps to print, if they matter.
    pub(super) times: Option<Range<i64>>,
    /// The keys to print; empty for all.
    pub(super) keys: Vec<Vec<u8>>,
    /// Set if the keys have a format. The partitions that `--last` searches at the same time share it.
    pub(super) key_decoder: Option<Mutex<RecordDecoder>>,
}

impl Filter {
    /// Returns the offsets of the records whose decoded key is wanted.
    pub(super) async fn decoded_matches(
        &self,
        topic: &TopicName,
        records: &Records,
    ) -> Result<BTreeSet<i64>, Failure> {
        let Some(decoder) = &self.key_decoder else {
            return Ok(BTreeSet::new());
        };
        let mut decoder = decoder.lock().await;
        decoder.learn(topic, records).await?;
        let has_java_keys = decoder.has_java_keys();
        let matching = records.iter().flatten().filter_map(|record| {
            let json = decoder.decode(topic, RecordPart::Key, &record).ok()??;
            let key = serde_json::from_str(&json).ok()?;
            // Of Java's types, only a UUID is text, and its digits may be in either case.
            let is_wanted = |wanted: &Vec<u8>| {
                is_key(wanted, &key)
                    || (has_java_keys && is_key(&wanted.to_ascii_lowercase(), &key))
            };
            self.keys.iter().any(is_wanted).then_some(record.offset)
        });
        Ok(matching.collect())
    }

    #[inline]
    pub(super) fn takes(&self, record: &Record<'_>, decoded_matches: &BTreeSet<i64>) -> bool {
        self.times
            .as_ref()
            .is_none_or(|times| times.contains(&record.timestamp))
            && (self.keys.is_empty()
                || decoded_matches.contains(&record.offset)
                || self.keys.iter().any(|key| record.key == Some(key)))
    }

    /// Returns the end of a warning that nothing was selected.
    pub(super) fn advice(&self) -> &'static str {
        let is_integer = |key: &Vec<u8>| serde_json::from_slice::<i64>(key).is_ok();
        match self.key_decoder.is_none() && self.keys.iter().any(is_integer) {
            true => {
                "; if Java wrote the keys as numbers, add `--key-format long` or `--key-format integer`"
            }
            false => "",
        }
    }

    /// Returns the start of a sentence that names the conditions.
    pub(super) const fn describe(&self) -> &'static str {
        match (&self.times, self.keys.is_empty()) {
            (_, true) => "--from and --to exclude the times of",
            (None, false) => "--key matches none of",
            (Some(_), false) => "--key, --from and --to together match none of",
        }
    }
}

/// Returns true if `wanted` is a key's JSON, its text, or the value of its only field.
fn is_key(wanted: &[u8], key: &Value) -> bool {
    let only_field = key
        .as_object()
        .filter(|fields| fields.len() == 1)
        .and_then(|fields| fields.values().next());
    key.as_str().is_some_and(|text| text.as_bytes() == wanted)
        || serde_json::from_slice::<Value>(wanted)
            .is_ok_and(|json| json == *key || (key.is_f64() && json.as_f64() == key.as_f64()))
        || only_field.is_some_and(|value| is_key(wanted, value))
}
