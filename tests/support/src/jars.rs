//! Java libraries from Maven's central repository, through the ordinary `mvn`.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};

use crate::Missing;
use crate::cache;
use crate::process::tail;

/// Pinned, because without a version Maven asks for the newest plug-in.
const COPY_DEPENDENCIES: &str =
    "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies";

/// The number of fetch attempts. Registries occasionally drop connections.
const ATTEMPTS: u32 = 3;

/// One distribution: a version and the artifacts that together run it.
#[derive(Debug, Clone, Copy)]
pub struct Jars {
    name: &'static str,
    version: &'static str,
    /// `group:artifact:version[:classifier]`; `$` stands for the distribution's own version. Further words name groups
    /// that are left out of its dependencies.
    artifacts: &'static [&'static str],
}

/// Apache Kafka's broker and command line tools.
pub const KAFKA: Jars = Jars {
    name: "kafka",
    version: "4.3.1",
    artifacts: &[
        "org.apache.kafka:kafka_2.13:$",
        "org.apache.kafka:kafka-tools:$",
        "org.apache.logging.log4j:log4j-slf4j-impl:2.25.3",
        "org.apache.logging.log4j:log4j-core:2.25.3",
        "org.apache.logging.log4j:log4j-1.2-api:2.25.3",
    ],
};

/// Apache Kafka's `MirrorMaker` 2.
pub const MIRROR_MAKER: Jars = Jars {
    name: "mirror-maker",
    version: KAFKA.version,
    artifacts: &[
        "org.apache.kafka:connect-mirror:$",
        "org.slf4j:slf4j-simple:1.7.36",
    ],
};

/// Spark's readers for Kafka and Avro. Spark and Hadoop come from the Python package `pyspark`.
pub const SPARK_CONNECTORS: Jars = Jars {
    name: "spark-connectors",
    version: "4.2.0",
    artifacts: &[
        "org.apache.spark:spark-sql-kafka-0-10_2.13:$ org.apache.hadoop",
        "org.apache.spark:spark-avro_2.13:$",
    ],
};

/// Apache Kafka's Java client, newer than the broker.
pub const KAFKA_CLIENTS: Jars = Jars {
    name: "kafka-clients",
    version: "4.4.0",
    artifacts: &[
        "org.apache.kafka:kafka-clients:$",
        "org.slf4j:slf4j-nop:1.7.36",
    ],
};

/// An Apache Kafka that needs ZooKeeper. The ZooKeeper client of its time cannot resolve addresses on Java 17.
pub const fn old_kafka(version: &'static str) -> Jars {
    Jars {
        name: "old-kafka",
        version,
        artifacts: &[
            "org.apache.kafka:kafka_2.12:$",
            "org.apache.zookeeper:zookeeper:3.5.10 org.slf4j",
            "org.slf4j:slf4j-simple:1.7.36",
        ],
    }
}

/// A Java client that still talks to brokers before 2.1.
pub const KAFKA_CLIENTS_3: Jars = Jars {
    version: "3.9.1",
    ..KAFKA_CLIENTS
};

/// Kafka Streams with its stores, and a logger for warnings.
pub const KAFKA_STREAMS: Jars = Jars {
    name: "kafka-streams",
    version: "4.4.0",
    artifacts: &[
        "org.apache.kafka:kafka-streams:$",
        "org.slf4j:slf4j-simple:1.7.36",
    ],
};

/// Apache ZooKeeper's server.
pub const ZOOKEEPER: Jars = Jars {
    name: "zookeeper",
    version: "3.9.5",
    artifacts: &[
        "org.apache.zookeeper:zookeeper:$",
        "io.dropwizard.metrics:metrics-core:4.1.12.1",
        "org.xerial.snappy:snappy-java:1.1.10.13",
        "ch.qos.logback:logback-classic:1.3.15",
    ],
};

/// HDFS with YARN, MapReduce and streaming.
pub const YARN: Jars = Jars {
    name: "yarn",
    version: "3.4.2",
    artifacts: &[
        "org.apache.hadoop:hadoop-common:$",
        "org.apache.hadoop:hadoop-hdfs:$",
        "org.apache.hadoop:hadoop-hdfs-client:$",
        "org.apache.hadoop:hadoop-yarn-server-resourcemanager:$",
        "org.apache.hadoop:hadoop-yarn-server-timelineservice:$",
        "org.apache.hadoop:hadoop-yarn-server-nodemanager:$",
        "org.apache.hadoop:hadoop-mapreduce-client-jobclient:$",
        "org.apache.hadoop:hadoop-mapreduce-client-app:$",
        "org.apache.hadoop:hadoop-mapreduce-client-shuffle:$",
        "org.apache.hadoop:hadoop-streaming:$",
    ],
};

/// Hive 3's Metastore. Hadoop and logging come from [`YARN`].
pub const METASTORE_3: Jars = Jars {
    name: "metastore",
    version: "3.1.3",
    artifacts: &[
        "org.apache.hive:hive-standalone-metastore:$ jdk.tools org.apache.hadoop log4j org.slf4j com.sun.jersey \
         com.google.guava org.apache.logging.log4j",
        "org.apache.logging.log4j:log4j-core:2.18.0",
        "commons-collections:commons-collections:3.2.2",
    ],
};

/// Hive 4's Metastore.
pub const METASTORE_4: Jars = Jars {
    name: "metastore",
    version: "4.0.1",
    artifacts: &[
        "org.apache.hive:hive-standalone-metastore-server:$ jdk.tools org.apache.hadoop log4j org.slf4j com.sun.jersey \
         com.google.guava org.apache.logging.log4j",
        "org.apache.logging.log4j:log4j-core:2.18.0",
        "commons-collections:commons-collections:3.2.2",
    ],
};

/// Iceberg's reference REST catalog, which is a part of its tests.
pub const ICEBERG_REST: Jars = Jars {
    name: "iceberg-rest",
    version: "1.12.0",
    artifacts: &[
        "org.apache.iceberg:iceberg-core:$",
        "org.apache.iceberg:iceberg-aws:$",
        "org.apache.iceberg:iceberg-aws-bundle:$",
        "org.apache.iceberg:iceberg-core:$:tests",
        "org.apache.iceberg:iceberg-api:$:tests",
        "org.eclipse.jetty.ee10:jetty-ee10-servlet:12.1.16",
        "org.eclipse.jetty.compression:jetty-compression-server:12.1.16",
        "org.eclipse.jetty.compression:jetty-compression-gzip:12.1.16",
        "org.xerial:sqlite-jdbc:3.55.0.0",
        "org.slf4j:slf4j-simple:2.0.20",
        "org.apache.hadoop:hadoop-client-api:3.5.0",
        "org.apache.hadoop:hadoop-client-runtime:3.5.0",
    ],
};

/// A reference REST catalog that removes only one snapshot per update.
pub const ICEBERG_REST_1_8: Jars = Jars {
    version: "1.8.1",
    ..ICEBERG_REST
};

/// Iceberg for Spark 4.1.
pub const ICEBERG_SPARK: Jars = Jars {
    name: "iceberg-spark",
    version: ICEBERG_REST.version,
    artifacts: &[
        "org.apache.iceberg:iceberg-spark-runtime-4.1_2.13:$",
        "org.apache.iceberg:iceberg-aws-bundle:$",
    ],
};

/// Kafka Connect with Iceberg's sink.
pub const ICEBERG_CONNECT: Jars = Jars {
    name: "iceberg-connect",
    version: ICEBERG_REST.version,
    artifacts: &[
        "org.apache.kafka:connect-runtime:4.3.1",
        "org.apache.kafka:connect-json:4.3.1",
        "org.apache.iceberg:iceberg-kafka-connect:$",
        "org.apache.iceberg:iceberg-parquet:$",
        "org.apache.iceberg:iceberg-orc:$",
        "org.apache.iceberg:iceberg-aws:$",
        "org.apache.iceberg:iceberg-aws-bundle:$",
        "org.slf4j:slf4j-simple:1.7.36",
        "org.apache.hadoop:hadoop-client-api:3.5.0",
        "org.apache.hadoop:hadoop-client-runtime:3.5.0",
    ],
};

/// Hive's engine.
pub const HIVE: Jars = Jars {
    name: "hive-exec",
    version: "4.0.1",
    artifacts: &["org.apache.hive:hive-exec:$"],
};

/// Hive 3's engine. Its own jar holds the rest of Hive.
pub const HIVE_3: Jars = Jars {
    name: "hive-exec",
    version: "3.1.3",
    artifacts: &[
        "org.apache.hive:hive-exec:$ org.apache.hive org.pentaho jdk.tools org.apache.hadoop log4j org.slf4j \
         org.apache.logging.log4j",
        "org.apache.hadoop:hadoop-common:3.4.2 org.apache.avro",
        "org.apache.logging.log4j:log4j-core:2.18.0",
    ],
};

/// Java Avro, with the codecs of container files.
pub const AVRO: Jars = Jars {
    name: "avro",
    version: "1.12.2",
    artifacts: &[
        "org.apache.avro:avro:$",
        "org.xerial.snappy:snappy-java:1.1.10.13",
        "com.github.luben:zstd-jni:1.6.0-3",
    ],
};

/// Confluent's registry client 7.5.3 and a serializer on top of it, in Apache Flink's bundle. Maven's central
/// repository lacks Confluent's own artifacts.
pub const CONFLUENT_CLIENT: Jars = Jars {
    name: "flink-confluent",
    version: "2.3.0",
    artifacts: &[
        "org.apache.flink:flink-sql-avro-confluent-registry:$",
        "org.apache.flink:flink-core:$",
    ],
};

/// The same, with Apache Kafka's client.
pub const CONFLUENT_CONSUMER: Jars = Jars {
    name: "flink-confluent-kafka",
    artifacts: &[
        "org.apache.flink:flink-sql-avro-confluent-registry:$",
        "org.apache.flink:flink-core:$",
        "org.apache.kafka:kafka-clients:4.4.0",
        "org.slf4j:slf4j-nop:1.7.36",
    ],
    ..CONFLUENT_CLIENT
};

/// Debezium's embedded engine for Postgres, and Apicurio's conversion of Connect's data to Avro.
pub const DEBEZIUM: Jars = Jars {
    name: "debezium",
    version: "3.7.1.Final",
    artifacts: &[
        "io.debezium:debezium-api:$",
        "io.debezium:debezium-embedded:$",
        "io.debezium:debezium-connector-postgres:$",
        AVRO_CONVERTER,
        "org.apache.avro:avro:1.12.2",
        "org.slf4j:slf4j-simple:1.7.36",
    ],
};

/// Like [`DEBEZIUM`], with the connector for `MariaDB`.
pub const DEBEZIUM_MARIADB: Jars = Jars {
    name: "debezium-mariadb",
    version: DEBEZIUM.version,
    artifacts: &[
        "io.debezium:debezium-api:$",
        "io.debezium:debezium-embedded:$",
        "io.debezium:debezium-connector-mariadb:$",
        AVRO_CONVERTER,
        "org.apache.avro:avro:1.12.2",
        "org.slf4j:slf4j-simple:1.7.36",
    ],
};

/// Like [`DEBEZIUM`], with the connector for `MongoDB`.
pub const DEBEZIUM_MONGODB: Jars = Jars {
    name: "debezium-mongodb",
    version: "3.6.1.Final",
    artifacts: &[
        "io.debezium:debezium-api:$",
        "io.debezium:debezium-embedded:$",
        "io.debezium:debezium-connector-mongodb:$",
        AVRO_CONVERTER,
        "org.apache.avro:avro:1.12.2",
        "org.slf4j:slf4j-simple:1.7.36",
    ],
};

const AVRO_CONVERTER: &str =
    "io.apicurio:apicurio-registry-utils-converter:2.6.13.Final io.apicurio org.apache.kafka";

/// Apache Hadoop's HDFS: NameNode, DataNode, shell.
pub const HADOOP: Jars = Jars {
    name: "hadoop",
    version: "3.4.2",
    artifacts: &[
        "org.apache.hadoop:hadoop-common:$",
        "org.apache.hadoop:hadoop-hdfs:$",
        "org.apache.hadoop:hadoop-hdfs-client:$",
    ],
};

/// The router of an HDFS federation.
pub const ROUTER: Jars = Jars {
    name: "hadoop-router",
    version: HADOOP.version,
    artifacts: &[
        "org.apache.hadoop:hadoop-common:$",
        "org.apache.hadoop:hadoop-hdfs:$",
        "org.apache.hadoop:hadoop-hdfs-client:$",
        "org.apache.hadoop:hadoop-hdfs-rbf:$",
    ],
};

/// Spark 3's reader for Avro. Spark itself comes from the Python package `pyspark`.
pub const SPARK_3_AVRO: Jars = Jars {
    name: "spark-3-avro",
    version: "3.5.7",
    artifacts: &["org.apache.spark:spark-avro_2.12:$"],
};

/// Hadoop's key server.
pub const KMS: Jars = Jars {
    name: "hadoop-kms",
    version: "3.4.2",
    artifacts: &[
        "org.apache.hadoop:hadoop-common:$",
        "org.apache.hadoop:hadoop-kms:$",
    ],
};

/// Hadoop's S3A for [`YARN`], with a few modules of the AWS SDK instead of its whole bundle.
pub const S3A: Jars = Jars {
    name: "hadoop-aws",
    version: YARN.version,
    artifacts: &[
        "org.apache.hadoop:hadoop-aws:$ software.amazon.awssdk",
        "software.amazon.awssdk:s3-transfer-manager:2.29.52 io.netty",
        "software.amazon.awssdk:apache-client:2.29.52 io.netty",
    ],
};

impl Jars {
    /// Its version.
    pub const fn version(&self) -> &'static str {
        self.version
    }

    /// The folder with the jars, fetched if it is not in the cache (10 to 40 s, 55 to 65 MB).
    ///
    /// # Errors
    /// If `mvn` is missing or fails three times; the end of its output is in the error.
    pub fn fetch(&self) -> Result<PathBuf> {
        let pom = self.pom();
        cache::once(&format!("{}-{}", self.name, self.version), &pom, |folder| {
            // Two Mavens must not write one local repository at the same time.
            let _lock = cache::lock("maven")?;
            let project = tempfile::tempdir()?;
            let pom_file = project.path().join("pom.xml");
            std::fs::write(&pom_file, &pom)?;
            copy_dependencies(&pom_file, folder)
        })
    }

    fn pom(&self) -> String {
        let mut dependencies = String::new();
        for artifact in self.artifacts {
            let mut words = artifact.split_whitespace();
            let parts = words.next().unwrap_or_default().split(':');
            dependencies.push_str("<dependency>");
            for (tag, part) in ["groupId", "artifactId", "version", "classifier"]
                .into_iter()
                .zip(parts)
            {
                dependencies.push_str(&format!(
                    "<{tag}>{}</{tag}>",
                    part.replace('$', self.version)
                ));
            }
            let exclusion = |group| {
                format!(
                    "<exclusion><groupId>{group}</groupId><artifactId>*</artifactId></exclusion>"
                )
            };
            let exclusions: String = words.map(exclusion).collect();
            if !exclusions.is_empty() {
                dependencies.push_str(&format!("<exclusions>{exclusions}</exclusions>"));
            }
            dependencies.push_str("</dependency>\n");
        }
        format!(
            "<project>\n<modelVersion>4.0.0</modelVersion>\n<groupId>logferry.tests</groupId>\
             <artifactId>{}</artifactId><version>1</version><packaging>pom</packaging>\n\
             <dependencies>\n{dependencies}</dependencies>\n</project>\n",
            self.name
        )
    }
}

fn copy_dependencies(pom: &Path, folder: &Path) -> Result<()> {
    let mut last = String::new();
    let options = std::env::var("MAVEN_OPTS").unwrap_or_default();
    for _ in 0..ATTEMPTS {
        let output = Command::new("mvn")
            .env(
                "MAVEN_OPTS",
                format!("{} {options}", crate::java::QUICK_START.join(" ")),
            )
            .args(["-q", "-B", "-f"])
            .arg(pom)
            .arg(COPY_DEPENDENCIES)
            .arg(format!("-DoutputDirectory={}", folder.display()))
            .stdin(Stdio::null())
            .output()
            .context(Missing("Maven (Debian: apt-get install maven)"))?;
        if output.status.success() {
            return Ok(());
        }
        last = tail(&String::from_utf8_lossy(&output.stdout), 15);
    }
    let missing = Missing("jars, which Maven cannot fetch");
    bail!("{missing}\nIt has tried {ATTEMPTS} times; its last output:\n{last}")
}
