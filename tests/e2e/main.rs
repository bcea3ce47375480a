//! The binary, end to end: real brokers, real stores, the commands as people type them.
//!
//! | module | what it shows |
//! |---|---|
//! | `first_path` | produce, load, read back with foreign readers, through our broker and Apache Kafka, to disk and HDFS |
//! | `kills` | `kill -9` at every step of the commit protocol and at random times (I1, I2, I3) |
//! | `contention` | loads at once, one stopped at each step, two clusters into one dataset (I4) |
//! | `packages` | the packages are installed, used and removed; the commands of the README work |
//! | `guides` | the commands of each guide print what the guide shows |
//! | `walkthrough` | the manual's secured hourly load and mirror, pasted into a shell |
//! | `prune` | old data deleted concurrently with loads, readers and other prunes, and killed at every step |
//! | `rewind` | rewinds: killed and paused at every step, refused where the source lacks records; offsets skipped |
//! | `retry` | rejected records come back once: beside kills, loads, rewinds, prunes, erasures and conversions |
//! | `unattended` | `init`'s job meets bad records and wrong clocks; alerts, renamed fields, overrides and noted failures |
//! | `year` | hundreds of hourly loads on HDFS with ordinary incidents, and no person |
//! | `columns` | inferred columns, the rest column, and reports of dropped data |
//! | `times` | event times as programs write them |
//! | `daily_use` | the output of `load` and `status`; a wrong cluster; a principal with few permissions |
//! | `many_topics` | patterns, new topics, and datasets side by side of which some fail |
//! | `takeover` | a load continues after Kafka Connect, a consumer group or a file of offsets |
//! | `operation` | `check`, `history`, `files`, hooks, metrics and the limits of `status` |
//! | `audit` | producers' counts against brokers, mirrors and datasets; the web page |
//! | `hive` | the table follows loads, kills, prunes and rewinds; Spark and Hive read it |
//! | `yarn` | loads in containers, with kills of every part; splits for other people's jobs |
//! | `kubernetes` | the manual's script and Job template: valid by the published schema, and run for every index |
//! | `day_of_cron` | 24 hourly loads with outages of source, HDFS, KDC and Metastore |
//! | `stored_formats` | a sample of each version of a dataset opens |
//! | `source_changes` | partitions added, topics recreated, retention, transactions (I6, I7) |
//! | `determinism` | the same plan gives the same bytes (I5) |
//! | `mirror` | topics of Apache Kafka in our broker, batch for batch at the same offsets |
//! | `mirror_process` | the same with a standalone process, over the append API: killed, fenced, checked, secured |
//! | `mirror_groups` | group offsets are synced from source to copy |
//! | `mirror_into_kafka` | topics in another Kafka cluster, each committed record once, despite kills |
//! | `mirror_failover` | a datacentre is lost, and its consumers and producers move to the copy |
//! | `mirror_operation` | status, pausing, resuming and bandwidth limits of running mirrors |
//! | `mirror_verify` | manual changes to a copy are detected |
//! | `mirror_versions` | an earlier release's mirror writes to this broker, and this mirror to its broker |
//! | `mirror_load` | a load job moves from a live cluster to its mirror |
//! | `mirror_kills` | kills, stops and cuts of mirror, source and network under load |
//! | `old_formats` | pre-0.11 Kafka messages are read, loaded and copied |
//! | `old_kafka` | every command with Apache Kafka 2.0 to 2.5; older ones are refused |
//! | `datacentres` | one topic name in several clusters: renamed copies, one dataset, the audit, a failover and back |
//! | `offline_cluster` | three datacentres mirrored into one cluster, and loaded from there into HDFS, all live |
//! | `mirrored_transactions` | transactions of Apache Kafka read the same in their mirror, across a kill and a promotion |
//! | `mirror_control` | copying starts, stops and resumes when sources, copies and settings change |
//! | `memory` | bounded whatever the input (I8) |
//! | `bad_input` | each wrong input: its exit code, cause and remedy, and nothing half published |
//! | `full_disk` | a broker is killed on a full disk: it restarts, and space can be freed |
//! | `store_faults` | full disk, read-only, quota, safe mode, permissions |
//! | `hdfs_faults` | each fault of `NameNode` and `DataNode`s at each step of the commit protocol |
//! | `failover` | a name service whose first NameNode is a standby, an observer, dead or silent |
//! | `kerberos` | keytabs, tickets and tokens on HDFS, and each mistake with them; Kafka by GSSAPI and OAUTHBEARER |
//! | `damage` | `verify` identifies every kind of damage to a dataset |
//! | `foreign_clients` | kcat, the Java producer and Kafka's log dump, unmodified, against our broker |
//! | `broker_kills` | `kill -9` of our broker under idempotent load: nothing acknowledged is lost, duplicated or out of order |
//! | `log_dump` | Kafka's own dump of our files, after codecs, compaction, groups, a kill and a torn tail |
//! | `log_lines` | the broker keeps working when its log output is unread or unwritable |
//! | `security` | TLS and SASL through every command, without leaking secrets |
//! | `signals` | the broker's handling of SIGHUP, SIGTERM and a second SIGTERM |
//! | `campaign` | seeded sequences of faults at loads, connections, HDFS, brokers, clock and source, several at once (I1 to I7) |
//! | `avro` | Avro, text and raw records; the registry and its clients; Java Avro as the reference |
//! | `filtered_reads` | readers that skip row groups and pages by their statistics lose no row |
//! | `formats` | Protobuf, JSON Schema, change events and lines of text; paths, keys, filters, masks and `source.end` |
//! | `zookeeper_consumers` | `cat` in a group commits what it has written; consumers come and go over 64 partitions |
//! | `sql` | queries over archive and tail, their output and their bad input; windows and joins through kills |
//! | `round_trips` | the requests to a distant broker or NameNode, and their longest chain |
//! | `cases` | small inputs for faults that users of other loaders reported |
//! | `flights` | 336,776 real records, every value compared |
//!
//! Tests named `long_…` are campaigns for `tests/long`.

#![expect(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test fails by panicking, in its helpers too"
)]

mod audit;
mod avro;
mod bad_input;
mod broker_kills;
mod campaign;
mod cases;
mod columns;
mod contention;
mod daily_jobs;
mod daily_use;
mod damage;
mod datacentres;
mod day_of_cron;
mod determinism;
mod failover;
mod filtered_reads;
mod first_path;
mod flights;
mod foreign_clients;
mod formats;
mod full_disk;
mod guides;
mod harness;
mod hdfs_faults;
mod hive;
mod kerberos;
mod kills;
mod kubernetes;
mod log_dump;
mod log_lines;
mod many_topics;
mod memory;
mod mirror;
mod mirror_control;
mod mirror_failover;
mod mirror_groups;
mod mirror_into_kafka;
mod mirror_kills;
mod mirror_load;
mod mirror_operation;
mod mirror_process;
mod mirror_verify;
mod mirror_versions;
mod mirrored_transactions;
mod offline_cluster;
mod old_formats;
mod old_kafka;
mod operation;
mod packages;
mod positions;
mod produce_files;
mod prune;
mod restore;
mod resumption;
mod retry;
mod rewind;
mod rng;
mod round_trips;
mod security;
mod signals;
mod source_changes;
mod sql;
mod store_faults;
mod stored_formats;
mod tables;
mod takeover;
mod times;
mod unattended;
mod walkthrough;
mod yarn;
mod year;
mod zookeeper_consumers;
