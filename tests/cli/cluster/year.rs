//! A year's routine work and faults in a few minutes, while producers write.
//!
//! ```text
//! two datacentres with their own registries ─► mirror and standby ─► brokers with two disks each ─► one dataset
//! ```
//! Mirrors, replication and loads use mutual TLS. The test's own commands use a second, plain listener.

mod incidents;

use std::fs;
use std::time::{Duration, Instant, SystemTime};

use broker_common::sync::Mutex;
use serde_json::json;
use test_support::{Authority, Process, wait_until};

use super::clients::QUICK_COMPACTION;
use super::{
    PATIENCE, QUICK_RETENTION, Site, free_address, listener, new_cluster, printed, repeating, start,
};
use crate::write;

const RECORDS_PER_ROUND: usize = 50;
const RESUMES_WITHIN: Duration = Duration::from_secs(30);

/// Returns a TLS table with the certificate `name`.
fn tls(offline: &Site, table: &str, name: &str) -> String {
    let ca = if table == "broker" {
        "client_auth = 'required'\nclient_ca_file"
    } else {
        "ca_file"
    };
    format!(
        "[{table}.tls]\n{ca} = '{0}/ca.pem'\ncertificate_file = '{0}/{name}.pem'\nkey_file = '{0}/{name}.key'\n",
        offline.path("pki").display()
    )
}

/// A datacentre whose schema with id 1 has the amount in `unit`.
struct Datacentre {
    site: Site,
    name: &'static str,
    unit: &'static str,
    registry: String,
    mirror: String,
    broker: Mutex<Process>,
}

impl Datacentre {
    fn start(offline: &Site, name: &'static str, unit: &'static str) -> Self {
        let (site, registry, (address, listener)) = (Site::new(1), free_address(), listener("ssl"));
        let broker = start(&site.file(
            1,
            &format!(
                "{QUICK_RETENTION}{listener}{}[registry]\nlisten = '{registry}'",
                tls(offline, "broker", "broker")
            ),
        ));
        site.ok("topics create orders --partitions 4");
        let fields = ["n", unit].map(|name| json!({"name": name, "type": "long"}));
        write(
            site.dir.path(),
            "order.avsc",
            json!({"type": "record", "name": "Order", "fields": fields}).to_string(),
        );
        let mirror = format!(
            "[[mirror]]\nbrokers = ['{address}']\ntopics = ['*']\nrename = '{name}.{{topic}}'\nstandby = true\nretention = '30d'\nsync_groups = ['*']\n{}",
            tls(offline, "mirror", "mirror")
        );
        Self {
            site,
            name,
            unit,
            registry,
            mirror,
            broker: Mutex::new(broker),
        }
    }

    fn produce(&self, round: usize) {
        let numbers = round * RECORDS_PER_ROUND..(round + 1) * RECORDS_PER_ROUND;
        write(
            self.site.dir.path(),
            "events",
            String::from_iter(numbers.map(|n| format!("{}\n", json!({"n": n, self.unit: n * 7})))),
        );
        self.site.ok(&format!("produce orders --format json --key n --schema order.avsc --registry http://{} --file events", self.registry));
    }
}

struct Year {
    offline: Site,
    datacentres: [Datacentre; 2],
    mirror_file: String,
}

impl Year {
    fn new(offline: Site) -> Self {
        let datacentres = [("dc1", "euros"), ("dc2", "cents")]
            .map(|(name, unit)| Datacentre::start(&offline, name, unit));
        let cluster = new_cluster()
            + "listener = 'SAFE'\n"
            + &tls(&offline, "broker", "broker")
            + &tls(&offline, "broker.cluster", "broker");
        let brokers = [1, 2, 3, 4].map(|id| {
            let ((address, listener), extra) =
                (listener("ssl"), offline.path(&format!("extra{id}")));
            for disk in ["data", "extra"] {
                new_disk(&offline, &format!("{disk}{id}"));
            }
            offline.file(
                id,
                &format!(
                    "extra_data_dirs = ['{}']\n{QUICK_COMPACTION}{listener}{cluster}",
                    extra.display()
                ),
            );
            address
        });
        let origins = String::from_iter(datacentres.iter().map(|dc| {
            format!(
                "registry.origins.'{}.*'.url = 'http://{}'\n",
                dc.name, dc.registry
            )
        }));
        write(
            offline.dir.path(),
            "job.toml",
            format!(
                "records.format = 'avro'\noutput.dataset = '{}'\n[source]\nbrokers = {brokers:?}\ntopics = ['*.orders']\n{origins}{}",
                offline.path("dataset").display(),
                tls(&offline, "source", "job")
            ),
        );
        let mirror_file = format!(
            "[target]\nbrokers = {brokers:?}\n{}{}",
            tls(&offline, "target", "mirror"),
            String::from_iter(datacentres.iter().map(|dc| &*dc.mirror))
        );
        Self {
            offline,
            datacentres,
            mirror_file,
        }
    }

    fn broker(&self, id: usize) -> Process {
        start(
            self.offline
                .path(&format!("broker{id}.toml"))
                .to_str()
                .unwrap(),
        )
    }

    fn mirror(&self, name: &str) -> Process {
        self.offline.start_mirror(name, &self.mirror_file)
    }

    /// Waits until the copies have everything that was written up to two seconds after an event, and loads it.
    fn resumes_after(&self, event: &str) {
        let began = Instant::now();
        self.offline.wait_for(|| began.elapsed().as_secs() >= 2);
        let records = |site: &Site, topic: &str| {
            (0..4)
                .map(|p| {
                    printed(&site.run(&format!("cat {topic} -p {p} --output json")))
                        .lines()
                        .count()
                })
                .collect::<Vec<_>>()
        };
        let written = self
            .datacentres
            .each_ref()
            .map(|dc| records(&dc.site, "orders"));
        for (dc, written) in self.datacentres.iter().zip(&written) {
            let has_all = || {
                records(&self.offline, &format!("{}.orders", dc.name))
                    .iter()
                    .zip(written)
                    .all(|(copied, written)| copied >= written)
            };
            assert!(
                wait_until(RESUMES_WITHIN.saturating_sub(began.elapsed()), has_all).is_ok(),
                "{event}{}",
                self.offline.logs()
            );
        }
        eprintln!("{event}: caught up after {:.1?}", began.elapsed());
        self.offline.ok("load job.toml --create");

        // A round may have been under way while the partitions were counted.
        let due = written.map(|counts| {
            counts
                .iter()
                .sum::<usize>()
                .saturating_sub(RECORDS_PER_ROUND)
        });
        assert!(self.has_once(due), "{event}");
    }
}

fn new_disk(site: &Site, name: &str) {
    fs::create_dir(site.path(name)).unwrap();
    fs::write(site.path(name).join("new-disk"), "").unwrap();
}

#[test]
#[ignore = "Mirrors and loads go through the mishaps of a year. Whenever the checks pass, DuckDB must find every \
            record once. Run: tests/long mirrored_year"]
#[expect(
    clippy::disallowed_methods,
    reason = "certificates expire by the real clock"
)]
fn long_mirrored_year() {
    let offline = Site::new(4);
    let authority = Authority::new(offline.dir.path(), "pki").unwrap();
    let issue = |expiry| {
        for name in ["broker", "mirror", "job"] {
            authority.host_until(name, &["localhost"], expiry).unwrap();
        }
    };
    let expiry = SystemTime::now() + PATIENCE;
    issue(expiry);
    let year = Year::new(offline);
    let (offline, [mut first, mut second, third]) =
        (&year.offline, [1, 2, 3].map(|id| year.broker(id)));
    let mut working = year.mirror("a");
    let (rounds, (standby, fourth)) = repeating(
        |round| year.datacentres.iter().for_each(|dc| dc.produce(round)),
        || {
            year.resumes_after("the start");
            let mut standby = year.mirror("b");
            issue(expiry + Duration::from_hours(1));
            offline.wait_for(|| SystemTime::now() > expiry + Duration::from_secs(1));
            second.terminate(PATIENCE).unwrap();
            second = year.broker(2);
            offline.status_shows("every replica in sync");
            year.resumes_after("the expiry and a restart");
            for (killed, waiting) in [("a", "b"), ("b", "a")].repeat(5) {
                offline.wait_for(|| {
                    printed(&offline.run(&format!("mirror status {waiting}.toml")))
                        .matches("standing by")
                        .count()
                        == 2
                });
                working.kill().unwrap();
                year.resumes_after("a killed mirror");
                working = std::mem::replace(&mut standby, year.mirror(killed));
            }
            let fourth = year.broker(4);
            offline.status_shows("broker 4: ");
            offline.ok("cluster rebalance --execute");
            year.resumes_after("a new broker");
            offline.ok("cluster drain 1 --execute");
            first.terminate(PATIENCE).unwrap();
            year.resumes_after("a drained broker");
            second.kill().unwrap();
            fs::remove_dir_all(offline.path("extra2")).unwrap();
            year.resumes_after("a failed disk");
            new_disk(offline, "extra2");
            second = year.broker(2);
            offline.status_shows("every replica in sync");
            (standby, fourth)
        },
    );
    year.resumes_after("the end");
    let all = rounds * RECORDS_PER_ROUND;
    let query = "select count(*), count(distinct n), count(*) filter (euros = n * 7), count(*) filter (cents = n * 7) from loaded group by _topic order by _topic";
    assert_eq!(
        offline.select(query),
        json!([[all, all, all, 0], [all, all, 0, all]])
    );
    incidents::live_through(&year, rounds, [working, standby], [second, third, fourth]);
}
