//! The incidents of the year that need a person, who only watches the manual's checks and follows their advice.
//!
//! Whenever the checks say OK, `DuckDB` must find every record that is due, once, but for the gaps that `verify` names.

mod backups;

use std::fs;
use std::time::Duration;

use serde_json::Value;
use test_support::{Process, wait_until};

use super::{Datacentre, RECORDS_PER_ROUND, Year};
use crate::cluster::{JOB_CHECK, PATIENCE, Site, new_cluster, printed};

/// A record is due after this time, in which a copy without reports becomes stale and a mirror looks at a stopped one again.
const DUE_AFTER: Duration = Duration::from_secs(90);

impl Year {
    /// Returns true if the dataset has no record twice, and from each datacentre so many that are loaded or named as lost.
    pub(super) fn has_once(&self, due: [usize; 2]) -> bool {
        let report: Value =
            serde_json::from_str(&self.offline.ok("verify job.toml --json")).unwrap();
        self.datacentres.iter().zip(due).all(|(dc, due)| {
            let topic = format!("{}.orders", dc.name);
            let query =
                format!("select count(*), count(distinct n) from loaded where _topic = '{topic}'");
            let [[rows, distinct]]: [[u64; 2]; 1] =
                serde_json::from_value(self.offline.select(&query)).unwrap();
            rows == distinct && rows + named_losses(&report, &topic) >= due as u64
        })
    }
}

fn named_losses(report: &Value, topic: &str) -> u64 {
    let gaps = report["gaps"].as_array().into_iter().flatten();
    gaps.filter(|gap| gap["topic"] == topic && gap["reason"] == "retention")
        .map(|gap| gap["start"].as_u64().unwrap() - gap["previous_end"].as_u64().unwrap())
        .sum()
}

struct Operator<'a> {
    year: &'a Year,
    offline: &'a Site,
    /// The datacentre in which the incidents happen.
    dc1: &'a Datacentre,
    rounds: usize,
    /// The processes of `a.toml` and `b.toml`.
    mirrors: [Process; 2],
}

pub(super) fn live_through(
    year: &Year,
    rounds: usize,
    mirrors: [Process; 2],
    brokers: [Process; 3],
) {
    let mut operator = Operator {
        year,
        offline: &year.offline,
        dc1: &year.datacentres[0],
        rounds,
        mirrors,
    };
    operator.is_healthy_after("the routine work");
    operator.standby_lacks_the_retention();
    let brokers = operator.zookeeper_loses_its_data(brokers);
    operator.applications_purge_delete_and_rewind();
    let _brokers = operator.offline_cluster_is_lost(brokers);
    operator.datacentre_moves();
    operator.outages_outlast_the_retention();
    operator.topic_is_recreated();
    operator.topic_is_deleted();
}

impl Operator<'_> {
    fn produce(&mut self) {
        for dc in &self.year.datacentres {
            dc.produce(self.rounds);
        }
        self.rounds += 1;
    }

    /// Lets cron load, and returns the output of the checks that do not say OK.
    fn alerts(&self) -> String {
        self.offline.run("load job.toml");
        let checks = [
            JOB_CHECK,
            "mirror status a.toml --max-lag 5m",
            "mirror status b.toml --max-lag 5m",
        ];
        let outputs = checks.map(|check| self.offline.run(check));
        outputs
            .iter()
            .filter(|output| !output.status.success())
            .map(printed)
            .collect()
    }

    #[track_caller]
    fn is_told(&self, advice: &str) {
        let told = wait_until(DUE_AFTER, || self.alerts().contains(advice));
        assert!(told.is_ok(), "no check says `{advice}`: {}", self.alerts());
    }

    #[track_caller]
    fn is_healthy_after(&self, event: &str) {
        let due = [self.rounds * RECORDS_PER_ROUND; 2];
        let healthy = wait_until(DUE_AFTER, || {
            self.alerts().is_empty() && self.year.has_once(due)
        });
        assert!(
            healthy.is_ok(),
            "{event}: records are missing or doubled, or the checks say: {}",
            self.alerts()
        );
        eprintln!("{event}: OK, with {due:?} records accounted for");
    }

    fn without_mirrors(&mut self, event: impl FnOnce(&mut Self)) {
        for mirror in &mut self.mirrors {
            mirror.terminate(PATIENCE).unwrap();
        }
        event(self);
        self.mirrors = ["a", "b"].map(|name| self.year.mirror(name));
    }

    fn standby_lacks_the_retention(&mut self) {
        self.mirrors[1].terminate(PATIENCE).unwrap();
        self.mirrors[1] = self
            .offline
            .start_mirror("b", &self.year.mirror_file.replace("retention = '30d'", ""));
        self.is_told("the files differ");

        // These records are only in the copy when the standby takes over.
        self.produce();
        self.offline
            .holds("dc1.orders", self.rounds * RECORDS_PER_ROUND);
        self.dc1.site.expire("orders");
        self.mirrors[0].terminate(PATIENCE).unwrap();
        self.produce();
        self.offline
            .holds("dc1.orders", self.rounds * RECORDS_PER_ROUND);
        self.mirrors[0] = self.year.mirror("a");
        self.is_told("give every mirror's file the copy's `retention`");

        self.without_mirrors(|_| ());
        self.is_healthy_after("a standby without the retention");
    }

    fn use_new_chroot(&self) {
        let chroot_line = |text: &str| {
            text.lines()
                .find(|line| line.starts_with("zookeeper ="))
                .unwrap()
                .to_owned()
        };
        let new_chroot = chroot_line(&new_cluster());
        for id in 2..=4 {
            let file = self.offline.path(&format!("broker{id}.toml"));
            let text = fs::read_to_string(&file).unwrap();
            fs::write(file, text.replace(&chroot_line(&text), &new_chroot)).unwrap();
        }
    }

    fn zookeeper_loses_its_data(&mut self, mut brokers: [Process; 3]) -> [Process; 3] {
        for broker in &mut brokers {
            broker.terminate(PATIENCE).unwrap();
        }
        self.use_new_chroot();
        for id in 2..=4 {
            self.offline
                .ok(&format!("cluster join --rebuild --config broker{id}.toml"));
        }
        let brokers = [2, 3, 4].map(|id| self.year.broker(id));
        self.produce();
        self.is_healthy_after("a rebuild");
        brokers
    }

    fn outages_outlast_the_retention(&mut self) {
        for advice in ["mirror resume --accept-gaps", "mirror resume"] {
            self.without_mirrors(|operator| {
                operator.produce();
                operator.dc1.site.expire("orders");
                operator.produce();
            });
            self.is_told(advice);
            self.offline.ok(&format!("{advice} dc1.orders"));

            let copied = || {
                self.offline
                    .ok("cat dc1.orders --last 1 --output json")
                    .replace("dc1.", "")
            };
            let sent = self.dc1.site.ok("cat orders --last 1 --output json");
            wait_until(DUE_AFTER, || copied() == sent).unwrap();
            self.is_told("load once with --accept-gap");
            self.offline.ok("load job.toml --accept-gap");
            self.is_healthy_after("an outage beyond the retention");
        }
    }

    fn topic_is_recreated(&mut self) {
        self.dc1.site.ok("topics delete orders");
        self.dc1.site.ok("topics create orders --partitions 4");
        self.produce();
        self.is_told("logferry topics delete dc1.orders");
        self.offline.ok("load job.toml");
        self.offline.ok("topics delete dc1.orders");
        self.is_told("was deleted and recreated");
        self.offline.ok("load job.toml --accept-gap");
        self.is_healthy_after("a recreated topic");
    }

    fn topic_is_deleted(&self) {
        self.dc1.site.ok("topics delete orders");
        self.is_told("logferry mirror promote dc1.orders");
        self.offline.ok("mirror promote dc1.orders");
        self.is_healthy_after("a deleted topic");
    }
}
