//! The loss of an offline cluster, which two clusters of Apache Kafka feed, by the steps of `docs/guides/back-up-a-cluster.md`.
//!
//! The cluster has a schema registry, and Kafka Streams counts the words of one of its copies.

use std::fs;
use std::path::Path;

use broker_client::ProducerRecord;
use serde_json::json;
use test_support::jars::KAFKA_STREAMS;
use test_support::{Kafka, KafkaOptions, Process, wait_until};

use super::kinds::start_empty_registry;
use crate::cluster::clients::name;
use crate::cluster::{JOB_CHECK, MIRROR_CHECK, PATIENCE, Site, free_address, new_cluster, start};
use crate::write;

const APPLICATION: &str = "tests/compat/clients/java/WordCount.java";
const RECORDS_PER_ROUND: usize = 1_000;
const WORDS: usize = 50;

struct Drill {
    offline: Site,
    datacentres: [Site; 2],
    registry: String,
    rounds: usize,
}

impl Drill {
    fn start_cluster(&self) -> [Process; 3] {
        let cluster = new_cluster();
        [1, 2, 3].map(|id| start(&self.offline.file(id, &cluster)))
    }

    fn start_registry(&self) -> Process {
        self.offline
            .spawn("registry", &format!("registry --listen {}", self.registry))
    }

    fn start_mirror(&self) -> Process {
        let mut file = format!("[target]\nbrokers = {:?}\n", self.offline.brokers);
        for (number, site) in (1..).zip(&self.datacentres) {
            file += &format!(
                "[[mirror]]\nbrokers = {:?}\ntopics = ['*']\nrename = 'dc{number}.{{topic}}'\nretention = '30d'\n",
                site.brokers
            );
        }
        self.offline.start_mirror("mirror", &file)
    }

    fn start_application(&self) -> Process {
        let jars = KAFKA_STREAMS.fetch().unwrap();
        let source = fs::read_to_string(Path::new(APPLICATION)).unwrap();
        let classes =
            test_support::compile_java("WordCount", &[("WordCount.java", &source)], &jars).unwrap();
        let class_path = format!("{}:{}/*", classes.display(), jars.display());
        let mut java = test_support::java(512, &class_path);
        java.args(["WordCount", &self.offline.brokers.join(","), "dc1.words"])
            .arg(self.offline.path("state"));
        Process::start("application", &java, &self.offline.path("application.log")).unwrap()
    }

    /// Sends orders in both datacentres, and each word once in the first.
    fn produce(&mut self) {
        for (index, site) in self.datacentres.iter().enumerate() {
            let first = (2 * self.rounds + index) * RECORDS_PER_ROUND;
            let flags = format!(
                "--transactional --schema order.avsc --registry http://{}",
                self.registry
            );
            site.send(&format!("orders {flags}"), first..first + RECORDS_PER_ROUND);
        }
        let words =
            (0..WORDS).map(|word| ProducerRecord::new(name("words-lines"), format!("w{word}")));
        self.datacentres[0].put(words);
        self.rounds += 1;
    }

    /// Waits for the mirror and the application, loads, and compares the dataset and the counts with what was sent.
    fn catch_up(&self) {
        let offline = &self.offline;
        for copy in ["dc1.orders", "dc2.orders"] {
            offline.holds(copy, self.rounds * RECORDS_PER_ROUND);
        }
        let counts = || offline.last_values("dc1.words-counts");
        let is_counted = || {
            let counts = counts();
            counts.len() == WORDS
                && counts
                    .values()
                    .all(|count| count.to_string().trim_matches('"') == self.rounds.to_string())
        };
        assert!(
            wait_until(3 * PATIENCE, is_counted).is_ok(),
            "{:?}{}",
            counts(),
            offline.logs()
        );

        offline.ok("load job.toml --create");
        offline.has_loaded(2 * self.rounds * RECORDS_PER_ROUND);
    }

    /// Restores the backup into a new cluster, and points the jobs to it.
    fn restore(&self) -> [Process; 3] {
        let brokers = self.start_cluster();
        self.offline.status_shows("broker 3: ");
        self.offline.status_shows("broker 2: ");
        start_empty_registry(&self.offline, "_schemas");
        let report = self.offline.ok("restore backup.toml");
        let key = report
            .split('`')
            .find_map(|part| part.strip_prefix("source."))
            .unwrap();
        for job in ["job.toml", "backup.toml"] {
            let text = fs::read_to_string(self.offline.path(job)).unwrap();
            write(
                self.offline.dir.path(),
                job,
                text.replace("[source]", &format!("[source]\n{key}")),
            );
        }
        brokers
    }

    fn await_purge(&self) {
        let topics = self.offline.ok("topics");
        let topic = topics
            .split_whitespace()
            .find(|word| word.ends_with("-repartition"));
        let is_purged = || {
            self.offline
                .ok(&format!("cat {}", topic.unwrap()))
                .is_empty()
        };
        wait_until(3 * PATIENCE, is_purged).unwrap();
    }
}

#[test]
#[ignore = "takes minutes: tests/long backup_drill"]
fn long_backup_drill_restores_an_offline_cluster_that_goes_on_mirroring() {
    let kafkas = [(); 2].map(|()| Kafka::start(&KafkaOptions::default()).unwrap());
    let mut drill = Drill {
        offline: Site::new(3),
        datacentres: kafkas.each_ref().map(|kafka| Site::at(kafka.bootstrap())),
        registry: free_address(),
        rounds: 0,
    };
    let schema =
        json!({"type": "record", "name": "Order", "fields": [{"name": "n", "type": "long"}]});
    for site in &drill.datacentres {
        site.ok("topics create orders --partitions 3");
        write(site.dir.path(), "order.avsc", schema.to_string());
    }
    drill.datacentres[0].ok("topics create words-lines --partitions 2");

    let brokers = drill.start_cluster();
    drill.offline.wait_for(|| {
        drill
            .offline
            .run("topics create dc1.words-counts")
            .status
            .success()
    });
    let (registry, mirror) = (drill.start_registry(), drill.start_mirror());
    drill.produce();
    drill.offline.holds("dc1.words-lines", WORDS);
    let application = drill.start_application();
    let avro = format!(
        "registry.url = 'http://{}'\n[records]\nformat = 'avro'",
        drill.registry
    );
    drill.offline.job("*.orders", &avro);
    drill.catch_up();
    drill.offline.ok("init * --backup");
    drill.offline.ok("load backup.toml --create");

    // The application purges records that no backup has seen.
    drill.produce();
    drill.catch_up();
    drill.await_purge();
    drill.offline.ok("load backup.toml");
    drill.offline.ok("status backup.toml --max-age 1h");

    // The dataset and the application are ahead of the backup, and the datacentres no longer have its first records.
    drill.produce();
    drill.catch_up();
    drop((application, mirror, registry, brokers));
    for directory in ["data1", "data2", "data3", "state"] {
        fs::remove_dir_all(drill.offline.path(directory)).unwrap();
    }
    for site in &drill.datacentres {
        site.ask(async |client| client.delete_records(&name("orders"), 0, 100).await);
    }

    let _brokers = drill.restore();
    let _processes = (
        drill.start_registry(),
        drill.start_mirror(),
        drill.start_application(),
    );

    drill.produce();
    drill.catch_up();
    for line in [
        "load backup.toml",
        "verify job.toml",
        "verify backup.toml",
        JOB_CHECK,
        MIRROR_CHECK,
    ] {
        drill.offline.ok(line);
    }
    for site in &drill.datacentres {
        drill
            .offline
            .ok(&format!("mirror verify --source {}", site.brokers.concat()));
    }
}
