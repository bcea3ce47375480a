//! A topic's `compression.type`.

use broker_protocol::record::Compression;

use crate::support::{TestBroker, batches_of, compressed, edited, name, sequenced, values_of};

#[tokio::test]
async fn every_codec_is_stored_as_the_one_that_the_topic_names() {
    let broker = TestBroker::start().await;
    let mut wire = broker.connect().await;
    for codec in Compression::ALL {
        let topic = codec.name().replace("none", "uncompressed");
        wire.create_topic_with(&topic, 1, &[("compression.type", &topic)])
            .await;
        for sent in Compression::ALL {
            wire.append(&topic, 0, compressed(sent, &[sent.name()]))
                .await;
        }

        // A producer's retry is still known by its sequence number.
        for _ in 0..2 {
            assert_eq!(
                wire.append(&topic, 0, sequenced(7, 0, 0, &["once"])).await,
                5
            );
        }

        let fetched = wire.fetch(&topic, 0, 0).await;
        let values = Vec::from_iter(values_of(&fetched).into_iter().map(|(_, value)| value));
        assert_eq!(values, ["none", "gzip", "snappy", "lz4", "zstd", "once"]);
        for stored in batches_of(&fetched) {
            assert_eq!(stored.header().compression().unwrap(), codec);
        }
    }
}

#[tokio::test]
async fn a_batch_that_expands_too_far_or_is_damaged_is_refused() {
    let broker = TestBroker::start().await;
    let mut wire = broker.connect().await;
    let mebibyte = "0".repeat(1 << 20);
    let bomb = compressed(Compression::Zstd, &[mebibyte.as_str(); 140]);
    for (codec, limit) in [
        ("uncompressed", "exceeds 10"),
        ("lz4", "exceeds 134217728 bytes"),
    ] {
        wire.create_topic_with(codec, 1, &[("compression.type", codec)])
            .await;
        let refused = wire.produce(codec, 0, bomb.clone()).await;
        assert_eq!(name(refused.error_code), "MESSAGE_TOO_LARGE");
        assert!(
            refused.error_message.as_deref().unwrap().contains(limit),
            "{refused:?}"
        );
    }

    let sound = compressed(Compression::None, &["value"]);
    let mut damaged = sound.to_vec();
    let last_of_value = damaged.len() - 2;
    damaged[last_of_value] ^= 1;
    assert_eq!(
        name(wire.produce("lz4", 0, damaged.into()).await.error_code),
        "CORRUPT_MESSAGE"
    );
    let overlong = edited(&sound, |bytes| bytes[61] = 100);
    assert_eq!(
        name(wire.produce("lz4", 0, overlong).await.error_code),
        "INVALID_RECORD"
    );
    assert_eq!(wire.append("lz4", 0, sound).await, 0);
}
