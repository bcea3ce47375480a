//! Words that users of Kafka and its tools know, for things that the manual calls otherwise.

/// The words that a user may type, separated by commas, and the manual's words for the same thing.
pub(super) const SYNONYMS: &[(&str, &str)] = &[
    (
        "dlq, dead letter queue, dead letter, poison pill, errors.tolerance, malformed, invalid records, \
         corrupt records, bad messages, deserialization error",
        "rejected records",
    ),
    ("rollback, roll back, revert, reprocess", "rewind"),
    ("reload, reingest, rerun", "undo a load"),
    (
        "auto.offset.reset, start offset, starting offset, from beginning",
        "source start",
    ),
    (
        "offset out of range, offsetoutofrange, data loss, recreated topic, topic recreated, topic deleted and created, \
         retention expired, records expired, unread offsets, offsets are gone",
        "accepting a gap",
    ),
    (
        "exactly once, eos, at least once, delivery guarantee, delivery semantics, offset storage, checkpoint, \
         duplicates, duplicate rows, crash recovery",
        "run manifest and position",
    ),
    (
        "idempotence, idempotent producer, read_committed, exactly once, eos, transactional.id, producer fenced",
        "transactions guarantees",
    ),
    (
        "late data, late events, late records, late arriving, out of order",
        "hours and late data",
    ),
    (
        "timestamp field, timestamp extractor, time column, watermark",
        "event time",
    ),
    (
        "partitioner, timebasedpartitioner, fieldpartitioner, partitioning, partition by, path.format, directory layout",
        "grouping",
    ),
    ("timezone, dst, daylight saving", "grouping.zone"),
    (
        "camus, gobblin, secor, migrate, migration",
        "taking over from another loader",
    ),
    (
        "message too large, record too large, message.max.bytes, max.request.size",
        "max_message_bytes",
    ),
    (
        "disk full, no space, under replicated partitions, urp, offline partitions, not_leader_or_follower, \
         leader_not_available, not_enough_replicas, broker down, isr, zookeeper session, zookeeper down, dead broker",
        "cluster after a failure",
    ),
    ("migrate from kafka, replace kafka", "mirror a cluster"),
    ("small files, compact files", "merge small files"),
    (
        "flush.size, file size, rotate.interval.ms, rotation",
        "file_bytes",
    ),
    (
        "tasks.max, parallelism, concurrency, scaling",
        "resource use",
    ),
    (
        "whitelist, allowlist, blacklist, topics.regex, topic regex, wildcard, multiple topics",
        "patterns exclude topics",
    ),
    ("single message transform, smt, transforms", "filters masks"),
    ("pii, anonymize, anonymise, pseudonymize, redact", "masks"),
    ("gdpr, right to be forgotten, delete user", "erase a user"),
    ("cdc, change data capture", "change events"),
    ("upsert, merge into", "current state"),
    (
        "dedup, dedupe, deduplicate, deduplication, duplicates",
        "unique_by",
    ),
    ("ttl, purge", "expire old data"),
    (
        "schema evolution, schema change, schema drift, new field, changed type",
        "changing data",
    ),
    ("flatten, nested json, nested fields", "paths"),
    (
        "concurrent runs, overlapping, lock file, flock, load twice",
        "overlap",
    ),
    ("crontab, scheduler", "schedule cron"),
    ("s3, aws, gcs, ceph", "object storage"),
    ("hms", "metastore"),
    ("avroconverter", "avro"),
    (
        "stale lock, killed load, crashed load, interrupted load, resume load",
        "dead runs",
    ),
    ("deleted run, missing run", "lost runs"),
    (
        "corrupt file, missing records, missing rows",
        "verify dataset",
    ),
    ("undelete, restore deleted topic", "a deleted topic"),
    (
        "connection refused, cannot connect, broker down, kafka down",
        "cannot connect to",
    ),
    ("wrong cluster", "several clusters"),
    ("export to csv, export to json", "sql output"),
    ("data freshness", "status"),
    (
        "client libraries, supported clients",
        "compatibility matrix",
    ),
    (
        "kafka to parquet, kafka to hdfs, hdfs sink",
        "load a topic into hdfs",
    ),
    (
        "renew certificate, renew tls, rotate certificate, certificate expired, change password",
        "reloading",
    ),
    (
        "incompatible schema, schema compatibility",
        "registry rules",
    ),
    ("ssl, https, keystore, truststore, jks", "tls"),
    ("mtls, mutual tls, client auth", "client certificates"),
    ("authentication, auth, password, jaas", "sasl"),
    (
        "authorization, authorisation, authorizer, permission, rbac",
        "access control",
    ),
    ("kafka-acls, grant access, grant", "acls"),
    (
        "kafka-topics, add partitions, increase partitions",
        "topics grow",
    ),
    ("kafka-consumer-groups, consumer lag", "groups lag"),
    ("reset offsets", "groups reset"),
    (
        "kafka-configs, alter config, dynamic config",
        "topic settings",
    ),
    (
        "kafka-reassign-partitions, reassign partitions, partition reassignment, decommission, add broker, \
         expand cluster, scale out",
        "adding and removing a broker",
    ),
    (
        "rolling restart, rolling upgrade",
        "restarting and upgrading",
    ),
    ("isr", "in sync replicas"),
    (
        "rebalance, rebalancing, max.poll.interval.ms, session.timeout.ms, assignor",
        "consumer groups",
    ),
    ("magic byte, wire format", "framing"),
    (
        "ports, firewall, listeners, advertised.listeners",
        "broker listen address",
    ),
    ("single node", "run a broker"),
    (
        "too many open files, ulimit, file descriptors",
        "running as a service",
    ),
    (
        "partition by hour, partition by day, time partitioning",
        "grouping and event time",
    ),
    ("server.properties", "broker settings"),
    ("fsync, flush.messages", "durability"),
    ("jbod, log.dirs", "several disks"),
    ("throttling, throttle, rate limit", "quotas"),
    ("ha, high availability, kraft", "running a cluster"),
    ("mm2, mirror maker, replicator", "mirrormaker"),
    (
        "offset translation, offset sync, sync.group.offsets",
        "moving consumers",
    ),
    ("dr, disaster recovery", "failing over"),
    (
        "active active, bidirectional, replication loop",
        "refused topics",
    ),
    ("replication policy, topic prefix", "renaming"),
    ("k8s, helm", "kubernetes"),
    ("docker, docker compose, podman", "containers"),
    ("quickstart, getting started, tutorial", "load a topic"),
    ("jmx", "metrics"),
    ("health check, healthcheck, liveness, readiness", "readyz"),
    ("troubleshooting, troubleshoot", "problem"),
    ("return code, exit status", "exit codes"),
    ("log level, verbose, logging, log4j, debug", "logferry_log"),
    ("oom, out of memory, heap", "memory"),
    ("benchmark, throughput", "performance"),
    ("console consumer, kafkacat, tail topic", "cat"),
    (
        "console producer, send message, send test message, publish message, write message",
        "produce",
    ),
    (
        "longserializer, integerserializer, uuidserializer, serde",
        "java serializers",
    ),
    ("ksql, ksqldb", "sql"),
    ("datacenter", "datacentre"),
    ("message", "record"),
    ("node", "broker"),
];
