//! Tests the comparison of records against faults that a real broker does not produce on demand.

use std::sync::atomic::{AtomicUsize, Ordering};

use broker_protocol::error_code::ErrorCode;
use broker_protocol::messages::{ApiKey, FetchResponse};
use broker_protocol::record::{RecordBatch, RecordFingerprint, retain_records};
use bytes::Bytes;

use super::peer::{Peer, batch, fetch_error, fetched, topic};
use crate::{Client, ClientConfig, RecordMatch, Result};

/// Compares the record at offset 5 of `batch(0, 10, 10)` with these responses, of which the last repeats.
async fn compare(responses: Vec<FetchResponse>) -> Result<RecordMatch> {
    let fetches = AtomicUsize::new(0);
    let peer = Peer::start(move |incoming| {
        (incoming.key() == ApiKey::Fetch).then(|| {
            let nth = fetches.fetch_add(1, Ordering::SeqCst);
            incoming.answer(&responses[nth.min(responses.len() - 1)])
        })
    })
    .await;
    let config = ClientConfig {
        max_batch_bytes: 4096,
        fetch_max_bytes: 4096,
        ..peer.config()
    };
    let read = RecordBatch::parse(batch(0, 10, 10)).unwrap();
    let expected = RecordFingerprint::of_last_in(&read, 0..6, 4096).unwrap();
    let client = Client::connect(config).await.unwrap();
    client.match_record(&topic(), 0, expected.unwrap()).await
}

fn holding(batch: Bytes) -> FetchResponse {
    fetched(1000, &[], &[batch])
}

#[tokio::test]
async fn unreadable_or_removed_record_is_unknown() {
    let mut damaged = batch(0, 10, 10).to_vec();
    damaged[100] ^= 1;
    let whole = RecordBatch::parse(batch(0, 10, 10)).unwrap();
    let keep: Vec<bool> = (0..10).map(|offset| offset != 5).collect();
    let compacted = retain_records(whole.header(), &whole.records(4096).unwrap(), &keep, None);
    let cases = [
        ("damaged", holding(damaged.into())),
        ("truncated", holding(batch(0, 10, 10).slice(..100))),
        ("large batch", holding(batch(0, 10, 1000))),
        ("large response", holding(batch(0, 10, 200_000))),
        ("compacted record", holding(compacted.unwrap())),
        ("compacted batch", holding(batch(20, 10, 10))),
        ("compacted end", fetched(1000, &[], &[])),
        ("refused", fetch_error(ErrorCode::CorruptMessage.code())),
    ];
    for (case, response) in cases {
        let found = compare(vec![response]).await;
        assert_eq!(found.unwrap(), RecordMatch::Unknown, "{case}");
    }
}

#[tokio::test]
async fn quota_new_leader_and_partial_batch_only_delay_the_answer() {
    let throttled = FetchResponse {
        throttle_time_ms: 1,
        ..Default::default()
    };
    let responses = vec![
        throttled,
        fetch_error(ErrorCode::NotLeaderOrFollower.code()),
        holding(batch(0, 10, 10).slice(..20)),
        holding(batch(0, 10, 10)),
    ];
    assert_eq!(compare(responses).await.unwrap(), RecordMatch::Same);
}

#[tokio::test]
async fn denial_is_an_error() {
    let code = ErrorCode::TopicAuthorizationFailed;
    let error = compare(vec![fetch_error(code.code())]).await.unwrap_err();
    assert_eq!(error.code(), Some(code));
}
