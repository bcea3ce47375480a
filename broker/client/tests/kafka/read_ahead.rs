//! Shared fetches give the batches and the errors of separate ones.

use std::ops::Range;

use broker_client::ReadAheadOptions;

use super::*;

async fn outcome(
    client: &Client,
    (topic, partition, offsets): (TopicName, i32, Range<i64>),
) -> String {
    let (mut fetch, mut found) = (
        client.fetch_range(topic, partition, offsets, FetchOptions::default()),
        Vec::new(),
    );
    loop {
        match fetch.next().await {
            Ok(Some(fetched)) => found.push((
                fetched.batch.header().base_offset,
                fetched.batch.header().crc,
                fetched.kind,
            )),
            end => return format!("{found:?} {end:?} at {}", fetch.position()),
        }
    }
}

#[tokio::test]
async fn ranges_of_any_size_read_the_same_with_any_buffer() {
    let (client, mut ranges) = (connect().await, Vec::new());
    for topic in [
        new_topic(&client, 6, &[]).await,
        new_topic(&client, 6, &[]).await,
    ] {
        let name = topic.as_str();
        kafka()
            .transaction(name, 1, 5, "aborted", TransactionEnd::Abort)
            .unwrap();
        for (partition, bytes) in (0..).zip([10, 10, 30_000, 100, 2_000, 10]) {
            for _ in 0..4 {
                kafka()
                    .produce_values(
                        name,
                        partition,
                        &vec![format!("{name}{partition:bytes$}"); 5],
                        "none",
                    )
                    .unwrap();
            }
            ranges.push((topic.clone(), partition, 2..13 + i64::from(partition)));
        }
        kafka().delete_records(name, 3, 7).unwrap();
    }
    let mut expected = Vec::new();
    for range in &ranges {
        expected.push(outcome(&client, range.clone()).await);
    }
    assert!(
        expected[1].contains("Aborted") && expected[3].contains("OffsetOutOfRange"),
        "{expected:?}"
    );
    for buffer_bytes in [0, 5_000, 100_000, 10_000_000] {
        let sharing = client.reading_ahead(
            ranges.clone(),
            ReadAheadOptions::new(IsolationLevel::ReadCommitted, buffer_bytes),
        );
        // The second pass is against the announced order.
        for index in (0..ranges.len()).chain((0..ranges.len()).rev()) {
            assert_eq!(
                outcome(&sharing, ranges[index].clone()).await,
                expected[index],
                "{buffer_bytes}"
            );
        }
    }
}
