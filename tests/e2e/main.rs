//! The binary, end to end: real brokers, real stores, the commands as people type them.
//!
//! | module | what it shows |
//! |---|---|
//! | `audit` | producers' counts against brokers, mirrors and datasets; the web page |
//! | `avro` | Avro, text and raw records; the registry and its clients; Java Avro as the reference |
//! | `broker` | our broker as a process: kills, disks, signals, security and other clients |
//! | `campaign` | seeded sequences of faults at loads, connections, HDFS, brokers, clock and source, several at once (I1 to I7) |
//! | `columns` | inferred columns, the rest column, and reports of dropped data |
//! | `commit` | the commit protocol: a load that is killed, paused or repeated loses and doubles nothing |
//! | `datacentres` | one topic name in several clusters: renamed copies, one dataset, the audit, a failover and back |
//! | `export` | hourly directories: their rows, their refusals, the other commands beside them, and their Hive table |
//! | `fix` | rewrites in place: their results, their refusals, and kills beside loads and erasures |
//! | `formats` | Protobuf, JSON Schema, change events and lines of text; paths, keys, filters, masks and `source.end` |
//! | `hive` | the table follows loads, kills, prunes and rewinds; Spark and Hive read it |
//! | `kerberos` | keytabs, tickets and tokens on HDFS, and each mistake with them; Kafka by GSSAPI and OAUTHBEARER |
//! | `kubernetes` | the manual's script and Job template: valid by the published schema, and run for every index |
//! | `load` | loads: their input, their output and their cost |
//! | `maintenance` | the commands that check, repair and shorten a dataset, and the formats that they must open |
//! | `manual` | the README, the guides and the packages work as they are written |
//! | `matrix` | every dataset command on every kind of job: its effect or its refusal, and that nothing else changes |
//! | `mirror` | copies between clusters |
//! | `scheduled` | loads that run for days and years without a person |
//! | `source` | start offsets, and sources that are old or have changed |
//! | `sql` | queries over archive and tail, their output and their bad input; windows and joins through kills |
//! | `store` | faults of local disks and HDFS |
//! | `tables` | Iceberg tables, in directories and in buckets; their maintenance; erasure |
//! | `yarn` | loads in containers, with kills of every part; splits for other people's jobs |
//!
//! Tests named `long_…` are campaigns for `tests/long`.

mod audit;
mod avro;
mod broker;
mod campaign;
mod columns;
mod commit;
mod datacentres;
mod export;
mod fix;
mod formats;
mod harness;
mod hive;
mod kerberos;
mod kubernetes;
mod load;
mod maintenance;
mod manual;
mod matrix;
mod mirror;
mod rng;
mod scheduled;
mod source;
mod sql;
mod store;
mod tables;
mod yarn;
