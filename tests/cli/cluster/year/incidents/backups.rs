//! The incidents that concern the kinds of topics, the backup of the offline cluster, and the move of a datacentre.

use std::fs;

use test_support::{Process, wait_until};

use super::{DUE_AFTER, Operator};
use crate::cluster::clients::{COMPACTED, PURGED};
use crate::cluster::year::new_disk;
use crate::cluster::{PATIENCE, start};
use crate::write;

impl Operator<'_> {
    /// Lets cron back up the offline cluster, and returns the verdict, which must not be critical.
    fn back_up(&self) -> String {
        self.offline.ok("load backup.toml --create");
        self.offline.ok("status backup.toml --max-age 2h")
    }

    pub(super) fn applications_purge_delete_and_rewind(&mut self) {
        let (source, offline) = (&self.dc1.site, self.offline);
        source.ok(&format!("topics create app-repartition {PURGED}"));
        source.send("app-repartition", 0..10);
        source.place("billing", "app-repartition", 10);
        offline.has_group_at("billing", "dc1.app-repartition", 10);
        offline.ok(&format!("topics create users {COMPACTED}"));
        offline.send("users", 0..5);
        offline.ok("init * --backup");
        self.back_up();

        source.place("billing", "app-repartition", 3);
        offline.has_group_at("billing", "dc1.app-repartition", 3);
        self.without_mirrors(|_| {
            source.send("app-repartition", 10..20);
            source.purge("app-repartition");
            source.send("app-repartition", 20..25);
        });
        offline.holds("dc1.app-repartition", 15);
        offline.delete_without_trace("users", "0");
        assert!(self.back_up().contains("[deletes-missed]"));
        self.is_healthy_after("a purge, a rewind and a missed tombstone");
    }

    pub(super) fn offline_cluster_is_lost(&mut self, brokers: [Process; 3]) -> [Process; 3] {
        let offline = self.offline;
        self.produce();
        self.is_healthy_after("a load beyond the backup");
        drop(brokers);
        for disk in ["data2", "data3", "data4", "extra2", "extra3", "extra4"] {
            fs::remove_dir_all(offline.path(disk)).unwrap();
            new_disk(offline, disk);
        }
        self.use_new_chroot();
        self.is_told("CRITICAL");

        let mut brokers = None;
        self.without_mirrors(|operator| {
            brokers = Some([2, 3, 4].map(|id| operator.year.broker(id)));
            for id in 2..=4 {
                offline.status_shows(&format!("broker {id}: "));
            }
            let report = offline.ok("restore backup.toml");
            let key = report
                .split('`')
                .find_map(|part| part.strip_prefix("source."));
            for job in ["job.toml", "backup.toml"] {
                let text = fs::read_to_string(offline.path(job)).unwrap();
                let text = text.replace("[source]", &format!("[source]\n{}", key.unwrap()));
                write(offline.dir.path(), job, text);
            }
        });
        self.produce();
        self.is_healthy_after("a restore");
        self.back_up();
        assert!(offline.last_values("users")["0"].is_null());
        brokers.unwrap()
    }

    pub(super) fn datacentre_moves(&mut self) {
        let dc2 = &self.year.datacentres[1];
        let history = dc2.site.history("orders", 4, 5);
        let mut broker = dc2.broker.lock();
        broker.terminate(PATIENCE).unwrap();
        fs::remove_dir_all(dc2.site.path("data1")).unwrap();
        *broker = start(dc2.site.path("broker1.toml").to_str().unwrap());
        drop(broker);
        dc2.site.ok("topics create orders --partitions 4");
        dc2.site.put(history);
        self.produce();

        self.is_told("logferry topics delete dc2.");
        self.offline.ok("load job.toml");
        for copy in ["dc2.orders", "dc2._schemas"] {
            self.offline.ok(&format!("topics delete {copy}"));
        }
        let mut error = String::new();
        let knows_place = || {
            error = String::from_utf8(self.offline.run("load job.toml").stderr).unwrap();
            error.contains("to move the job there")
        };
        assert!(wait_until(DUE_AFTER, knows_place).is_ok(), "{error}");
        self.offline.save_offsets(&error);
        self.offline.ok("load job.toml --continue-at offsets.txt");
        self.is_healthy_after("the move of a datacentre");
    }
}
