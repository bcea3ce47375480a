//! Finds out whether a topic gets records so steadily that a day without one is a problem.

use broker_client::protocol::ids::TopicName;
use broker_client::{Client, IsolationLevel, OffsetSpec};

const WINDOW_MS: i64 = 6 * 3_600_000;
/// The number of windows. Together they make a week, because many topics rest at the weekend.
const WINDOWS: i64 = 28;

/// Returns true if each six hours of the last week have a record, by the records' timestamps. A log that cannot be searched
/// counts as empty.
pub(super) async fn is_steady(client: &Client, topic: &TopicName, now_ms: i64) -> bool {
    let found = client.topics(Some(std::slice::from_ref(topic))).await;
    let partitions = found.iter().flatten().flat_map(|topic| &topic.partitions);
    // The client would wait for a missing leader.
    let available = partitions.filter(|one| one.leader.is_some());
    let partitions = Vec::from_iter(available.map(|one| one.partition));

    // The oldest window comes first, so that a young topic costs a single request.
    for start_ms in (1..=WINDOWS).rev().map(|back| now_ms - back * WINDOW_MS) {
        let at = OffsetSpec::Timestamp(start_ms);
        let listed = client.list_offsets(topic, &partitions, at, IsolationLevel::ReadUncommitted);
        let mut firsts = listed.await.unwrap_or_default().into_values().flatten();
        if !firsts.any(|first| (start_ms..start_ms + WINDOW_MS).contains(&first.timestamp)) {
            return false;
        }
    }
    true
}
