use bytes::Bytes;

use broker_protocol::record::{BatchBuilder, Compression, batches, stamp};
use tempfile::TempDir;

use super::*;
use crate::Broker;
use crate::cluster::topic_config::{Overrides, VISIBILITY};
use crate::config::BrokerConfig;

fn open(dir: &TempDir) -> Broker {
    Broker::new(BrokerConfig {
        data_dir: dir.path().join("data"),
        max_partitions: 4,
        ..BrokerConfig::default()
    })
    .unwrap()
}

fn topic(partitions: usize, settings: &[(&str, &str)]) -> MirroredTopic {
    let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
    MirroredTopic {
        name: TopicName::new("t").unwrap(),
        topic_id: TopicId(Uuid::from_u128(7)),
        cluster_id: "source".to_owned(),
        partitions,
        settings: Some(settings.iter().map(owned).collect()),
    }
}

fn batch(base_offset: i64) -> RecordBatch {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(1_000, None, Some(b"value"), &[]).unwrap();
    let mut bytes = builder.build().unwrap().to_vec();
    stamp(&mut bytes, base_offset, 3).unwrap();
    batches(Bytes::from(bytes)).next().unwrap().unwrap()
}

fn only(followed: FollowedTopic) -> MirroredAt {
    followed.partitions.into_iter().next().unwrap().unwrap()
}

#[tokio::test]
async fn asked_again_by_the_same_mirror_it_is_the_same_copy() {
    let dir = TempDir::new().unwrap();
    let broker = open(&dir);
    let target = broker.mirror_targets()("mirror[0]".to_owned());
    let first = only(target.follow(topic(1, &[])).await.unwrap());
    assert!(first.is_new && first.leader_epoch.is_none());
    let end = target.append(&first.partition, vec![batch(0)]).await;
    assert_eq!(end.unwrap(), 1);
    let mut grown = target.follow(topic(2, &[])).await.unwrap();
    assert_eq!(grown.partitions.len(), 2);
    let again = grown.partitions.remove(0).unwrap();
    assert!(again.partition == first.partition && !again.is_new);
    assert_eq!((again.log_end_offset, again.leader_epoch), (1, Some(3)));
    // After a process restart it counts as a different mirror.
    drop(target);
    let other = broker.mirror_targets()("mirror[0]".to_owned());
    let other = only(other.follow(topic(2, &[])).await.unwrap());
    assert!(other.partition != first.partition);
    let target = broker.mirror_targets()("mirror[0]".to_owned());
    let fenced = target.append(&first.partition, vec![batch(1)]).await;
    assert!(
        matches!(fenced, Err(MirrorError::Fenced { .. })),
        "{fenced:?}"
    );
}

#[tokio::test]
async fn a_topic_belongs_to_one_mirror_until_it_ends() {
    let dir = TempDir::new().unwrap();
    let broker = open(&dir);
    let first = broker.mirror_targets()("mirror[0] (a:1)".to_owned());
    let second = broker.mirror_targets()("mirror[1] (b:2)".to_owned());
    first.follow(topic(1, &[])).await.unwrap();
    let refused = second.follow(topic(1, &[])).await.unwrap_err();
    assert_eq!(
        refused.to_string(),
        "topic t is already copied by mirror[0] (a:1), but mirror[1] (b:2) also selects it; exclude it from one of them, or give each its own `rename`"
    );
    assert_eq!(refused.kind(), MirrorErrorKind::Refused);
    first.follow(topic(1, &[])).await.unwrap();
    drop(first);
    second.follow(topic(1, &[])).await.unwrap();
}

#[tokio::test]
async fn a_copy_that_was_deleted_is_gone_and_recreated() {
    let dir = TempDir::new().unwrap();
    let broker = open(&dir);
    let target = broker.mirror_targets()("mirror[0]".to_owned());
    let first = only(target.follow(topic(1, &[])).await.unwrap());
    broker.shared().topics.delete("t").unwrap();
    let gone = target.append(&first.partition, vec![batch(0)]).await;
    assert_eq!(gone.unwrap_err().kind(), MirrorErrorKind::Gone);
    let gone = target.look(&first.partition);
    assert_eq!(gone.unwrap_err().kind(), MirrorErrorKind::Gone);
    let recreated = only(target.follow(topic(1, &[])).await.unwrap());
    assert!(recreated.is_new && recreated.partition != first.partition);
}

#[tokio::test]
async fn batches_are_appended_across_an_offset_gap() {
    let dir = TempDir::new().unwrap();
    let broker = open(&dir);
    let target = broker.mirror_targets()("mirror[0]".to_owned());
    let at = only(target.follow(topic(1, &[])).await.unwrap());
    let leap = vec![batch(0), batch(1 << 40), batch((1 << 40) + 5)];
    let end = target.append(&at.partition, leap).await.unwrap();
    assert_eq!(end, (1 << 40) + 6);
    assert_eq!(target.look(&at.partition).unwrap().log_end_offset, end);
}

#[tokio::test]
async fn partitions_that_cannot_be_created_do_not_stop_existing_ones() {
    let dir = TempDir::new().unwrap();
    let broker = open(&dir);
    let target = broker.mirror_targets()("mirror[0]".to_owned());
    target.follow(topic(3, &[])).await.unwrap();
    let followed = target.follow(topic(5, &[])).await.unwrap();
    let made = followed.partitions.iter().map(Result::is_ok);
    assert_eq!(made.collect::<Vec<_>>(), [true, true, true, false, false]);
    let error = followed.partitions[3].as_ref().unwrap_err();
    assert!(error.to_string().contains("max_partitions"), "{error}");
}

#[tokio::test]
async fn known_settings_match_the_source() {
    let dir = TempDir::new().unwrap();
    let broker = open(&dir);
    let target = broker.mirror_targets()("mirror[0]".to_owned());
    let own = |name: &str| {
        let topic = broker.shared().topics.get("t").unwrap();
        topic.overrides.get(name).map(str::to_owned)
    };
    let settings = [
        ("segment.bytes", "4096"),
        ("compression.type", "brotli"),
        ("strange", "1"),
        ("max.compaction.lag.ms", "5"),
        ("min.compaction.lag.ms", "6"),
    ];
    let followed = target.follow(topic(1, &settings)).await.unwrap();
    let named: Vec<_> = followed
        .left_out
        .iter()
        .map(|left| left.split(' ').next().unwrap())
        .collect();
    let left_out = ["compression.type", "strange", "min.compaction.lag.ms"];
    assert_eq!(named, left_out);
    assert_eq!(own("segment.bytes").as_deref(), Some("4096"));
    let visible = Overrides::of([(VISIBILITY, Some("flushed")), ("flush.ms", Some("9"))]).unwrap();
    let name = TopicName::new("t").unwrap();
    let set = broker
        .shared()
        .topics
        .configure(&name, false, |_| Ok(visible));
    set.unwrap();
    let settings = [("segment.bytes", "8192")];
    target.follow(topic(1, &settings)).await.unwrap();
    assert_eq!(own("segment.bytes").as_deref(), Some("8192"));
    assert_eq!(own(VISIBILITY).as_deref(), Some("flushed"));
    assert_eq!(own("flush.ms"), None);
    let untouched = MirroredTopic {
        settings: None,
        ..topic(1, &[])
    };
    target.follow(untouched).await.unwrap();
    assert_eq!(own("segment.bytes").as_deref(), Some("8192"));
}
