//! Compares fingerprints with the logs of Apache Kafka.

#![expect(
    clippy::unwrap_used,
    reason = "helpers of tests, outside of #[test] functions"
)]

use broker_client::protocol::TopicName;
use broker_client::protocol::record::RecordFingerprint;
use broker_client::{Client, ClientConfig, FetchOptions, IsolationLevel, RecordMatch};
use test_support::{TestRecords, TransactionEnd, kafka, random_topic};

async fn fingerprint(client: &Client, topic: &TopicName, offset: i64) -> RecordFingerprint {
    let options = FetchOptions {
        isolation: IsolationLevel::ReadUncommitted,
        ..FetchOptions::default()
    };
    let mut range = client.fetch_range(topic.clone(), 0, offset..offset + 1, options);
    let batch = range.next().await.unwrap().unwrap().batch;
    let found = RecordFingerprint::of_last_in(&batch, 0..offset + 1, 1 << 20);
    found.unwrap().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn record_is_the_same_different_or_unknown() {
    let kafka = kafka();
    let name = random_topic("fingerprint");
    let append_time = [("message.timestamp.type", "LogAppendTime")];
    kafka.create_topic(&name, 3, 1, &append_time).unwrap();
    let records = |prefix| TestRecords {
        count: 10,
        prefix,
        compression: "lz4",
        ..TestRecords::default()
    };
    kafka.produce(&name, 0, &records("a")).unwrap();
    kafka.produce(&name, 1, &records("b")).unwrap();
    let open = TransactionEnd::Open;
    kafka.transaction(&name, 0, 2, "open", open).unwrap();

    let config = ClientConfig::new(kafka.bootstrap());
    let client = Client::connect(config).await.unwrap();
    let topic = TopicName::new(name.clone()).unwrap();
    let compare = async |expected| client.match_record(&topic, 0, expected).await.unwrap();
    let fifth = fingerprint(&client, &topic, 4).await;
    let expected = [0, 1, 2].map(|partition| (partition, fifth));
    let found = client.match_records(&topic, &expected, 2).await.unwrap();
    assert_eq!(
        found.into_values().collect::<Vec<_>>(),
        [
            RecordMatch::Same,
            RecordMatch::Different,
            RecordMatch::Unknown
        ]
    );
    let undecided = fingerprint(&client, &topic, 11).await;
    assert_eq!(compare(undecided).await, RecordMatch::Same);
    let at_the_end = RecordFingerprint::new(12, 0);
    assert_eq!(compare(at_the_end).await, RecordMatch::Unknown);

    let abort = TransactionEnd::Abort;
    kafka.finish_transactions(&name, abort).unwrap();
    let mut marker = client.fetch_range(topic.clone(), 0, 12..13, FetchOptions::default());
    marker.next().await.unwrap();
    assert_eq!(compare(at_the_end).await, RecordMatch::Different);
    assert_eq!(compare(undecided).await, RecordMatch::Same);
    kafka.delete_records(&name, 0, 5).unwrap();
    assert_eq!(compare(fifth).await, RecordMatch::Unknown);
}
