//! Two processes with one `[[mirror]]` table.

use test_support::{ZooKeeper, ZooKeeperOptions, kafka, random_topic};

use super::{PATIENCE, Site, printed, start};
use crate::ends;

fn takes_over(site: &Site) {
    let (source, copy) = (Site::new(1), random_topic("standby"));
    let mut origin = start(&source.file(1, ""));
    source.fill();
    let mirror = |name, standby| {
        site.named_mirror(
            name,
            &source,
            &format!("rename = '{copy}.{{topic}}'\nstandby = {standby}"),
        )
    };
    let is = |name, state| site.shows(&format!("mirror status {name}.toml"), state);
    let copies = |times: usize| {
        source.produce();
        site.wait_for(|| {
            printed(&site.run(&format!("cat {copy}.views")))
                .lines()
                .count()
                == 200 * times
        });
    };
    let first = mirror("first", true);
    copies(2);
    let mut second = mirror("second", true);
    is("second", "standing by");
    site.ok("mirror check second.toml");
    site.ok("mirror status second.toml --max-lag 1m");
    first.pause().unwrap();
    copies(3);
    first.resume().unwrap();
    is("first", "standing by");
    second.terminate(PATIENCE).unwrap();
    copies(4);

    // A process with another file fences the elected one, and ends.
    let mut other = mirror("other", false);
    is("other", "views-0 following");
    other.terminate(PATIENCE).unwrap();
    copies(5);
    origin.kill().unwrap();
    site.shows("mirror status first.toml --max-lag 1m", "CRITICAL");
}

#[test]
fn a_standby_takes_over_at_our_broker() {
    let site = Site::new(1);
    site.file(
        1,
        "[[mirror]]\nbrokers = ['127.0.0.1:1']\ntopics = ['a']\nstandby = true",
    );
    ends(
        &site.run("broker --config broker1.toml"),
        2,
        &["has no standby"],
    );
    let waiting = site.mirror(&Site::new(1));
    site.shows(
        "mirror status mirror.toml --max-lag 1m",
        "has not been reached",
    );
    drop(waiting);
    let _broker = start(&site.file(1, ""));
    takes_over(&site);
}

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_the_elected_mirror_goes_on_while_the_targets_zookeeper_is_down() {
    let mut zookeeper = ZooKeeper::start(&ZooKeeperOptions::default()).unwrap();
    let (source, target) = (Site::new(1), Site::new(1));
    let cluster = format!(
        "[broker.cluster]\nzookeeper = '{}/target'\nreplication_factor = 1\n",
        zookeeper.address()
    );
    let _brokers = [source.file(1, ""), target.file(1, &cluster)].map(|file| start(&file));
    source.fill();
    let first = target.named_mirror("first", &source, "standby = true");
    target.has_records(1);
    let _second = target.named_mirror("second", &source, "standby = true");
    target.shows("mirror status second.toml", "standing by");

    zookeeper.kill(0).unwrap();
    let has_failed = || first.output().unwrap().contains("the election has failed");
    test_support::wait_until(PATIENCE * 3, has_failed).unwrap();
    source.produce();
    target.has_records(2);

    zookeeper.restart(0).unwrap();
    source.produce();
    target.catches_up(&source, 600);
}

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_standby_takes_over_at_kafka() {
    takes_over(&Site {
        brokers: vec![kafka().bootstrap().to_owned()],
        ..Site::new(0)
    });
}
