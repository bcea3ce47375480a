//! Reports the source's end offsets to the target, each with the time just before it was asked for.
//!
//! Without them, a reader could not tell a quiet topic from a copy whose mirror is cut off.

use std::collections::BTreeMap;
use std::time::Duration;

use broker_client::protocol::{TopicName, copies::Freshness};
use broker_client::{Clock, IsolationLevel, OffsetSpec, SystemClock};
use futures::StreamExt;

use crate::context::MirrorContext;
use crate::status::State;
use crate::target::SourceEnd;

const MAX_CONCURRENT_TOPICS: usize = 16;
/// The looks per interval for partitions that have begun to follow, which are reported at once.
const LOOKS_PER_INTERVAL: u32 = 10;

/// Reports on all partitions that follow their source, until dropped.
pub(crate) async fn report_source_ends(context: &MirrorContext, interval: Duration) {
    let mut before = BTreeMap::new();
    for look in (0..LOOKS_PER_INTERVAL).cycle() {
        tokio::time::sleep(interval / LOOKS_PER_INTERVAL).await;
        let mut following = context.board.all();
        following.retain(|_, status| status.state == State::Following);
        let mut due = BTreeMap::<_, BTreeMap<_, _>>::new();
        for (key @ (topic, partition), status) in &following {
            if look == 0 || !before.contains_key(key) {
                due.entry(topic)
                    .or_default()
                    .insert(*partition, status.log_end_offset);
            }
        }
        let reports = Vec::from_iter(due.iter().map(|(topic, copy_ends)| {
            tokio::time::timeout(interval * 2, report(context, topic, copy_ends))
        }));
        futures::stream::iter(reports)
            .buffer_unordered(MAX_CONCURRENT_TOPICS)
            .count()
            .await;
        before = following;
    }
}

async fn report(context: &MirrorContext, topic: &TopicName, copy_ends: &BTreeMap<i32, i64>) {
    let (partitions, asked_ms) = (
        Vec::from_iter(copy_ends.keys().copied()),
        SystemClock.now_ms(),
    );
    let listed = context
        .client
        .list_offsets(
            topic,
            &partitions,
            OffsetSpec::Latest,
            IsolationLevel::ReadUncommitted,
        )
        .await;
    let ends = listed
        .unwrap_or_default()
        .into_iter()
        .filter_map(|(partition, end)| {
            // A log that is shorter than its copy was truncated or recreated.
            let end = end
                .ok()
                .filter(|end| Some(&end.offset) >= copy_ends.get(&partition))?;
            // A copy of a copy is no fresher than its source.
            let time_ms = Freshness::from_timestamp(end.timestamp)
                .map_or(Some(asked_ms), Freshness::time_ms)?;
            Some((partition, SourceEnd::new(end.offset, time_ms)))
        });
    let ends = Vec::from_iter(ends);
    if let Err(error) = context.target.note_source_ends(topic, &ends).await {
        tracing::debug!(%topic, %error, "cannot report the source's ends to the target");
    }
}
