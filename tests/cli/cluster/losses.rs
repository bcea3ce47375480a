//! A source loses records or whole topics that are mirrored.

use std::ops::Range;
use std::process::Command;
use std::time::Duration;

use broker_client::protocol::TopicName;
use broker_client::{Client, ClientConfig, ProducerConfig, ProducerRecord};
use test_support::Process;

use super::{JOB_CHECK, MIRROR_CHECK, PATIENCE, Site, new_cluster, start};
use crate::ends;

/// A source, and a copy of its `views` with its own retention, whose first 100 records are loaded.
pub(super) struct Pipeline {
    pub(super) source: Site,
    pub(super) site: Site,
    pub(super) mirror: Process,
    pub(super) target: Process,
    _source: Process,
}

const MONTH: &str = "retention = '30d'";

pub(super) fn cluster_of_one() -> String {
    new_cluster() + "replication_factor = 1\n"
}

impl Pipeline {
    pub(super) fn start(target_settings: &str, cleanup_policy: &str) -> Self {
        let (source, _source) = Site::with_views(1);
        source.ok(&format!(
            "topics config views --set cleanup.policy={cleanup_policy}"
        ));
        source.send("views", 0..100);
        let site = Site::new(1);
        let target = start(&site.file(1, target_settings));
        let mirror = site.named_mirror("mirror", &source, MONTH);
        site.holds("views", 100);
        site.job("views", "");
        site.ok("load job.toml --create");
        Self {
            source,
            site,
            mirror,
            target,
            _source,
        }
    }

    /// Spares a test the wait for the mirror's next look at the topic.
    pub(super) fn restart_mirror(&mut self) {
        self.without_mirror(|_| ());
    }

    fn without_mirror(&mut self, event: impl FnOnce(&Site)) {
        self.mirror.terminate(PATIENCE).unwrap();
        event(&self.source);
        self.mirror = self.site.named_mirror("mirror", &self.source, MONTH);
    }

    /// Lets an outage of the mirror outlast the retention of these records.
    fn lose(&mut self, numbers: Range<usize>) {
        self.without_mirror(|source| {
            source.send("views", numbers);
            source.expire("views");
        });
    }

    pub(super) fn lose_and_accept(&mut self, numbers: Range<usize>) {
        self.lose(numbers);
        self.site
            .shows("mirror status mirror.toml", "mirror resume --accept-gaps");
        self.site.ok("mirror resume views --accept-gaps");
        self.restart_mirror();
    }

    #[track_caller]
    pub(super) fn is_healthy_with(&self, rows: usize) {
        self.site.shows(JOB_CHECK, "OK");
        self.site.shows(MIRROR_CHECK, "OK");
        self.site.has_loaded(rows);
    }
}

fn each_loss_shows(mut pipeline: Pipeline) {
    pipeline.lose_and_accept(100..200);
    let site = &pipeline.site;
    site.shows(JOB_CHECK, "offsets 100..200 were lost");
    ends(
        &site.run("load job.toml"),
        65,
        &["views-0@100..200", "--accept-gap"],
    );
    site.ok("load job.toml --accept-gap");
    site.ok("load job.toml");
    pipeline.restart_mirror();
    pipeline.source.send("views", 200..210);
    pipeline.site.holds("views", 110);
    pipeline.is_healthy_with(100);

    // Gaps stay accepted, and this one lies between records that are not loaded yet.
    pipeline.lose(210..250);
    pipeline.source.send("views", 250..260);
    let site = &pipeline.site;
    site.shows(MIRROR_CHECK, "offsets 210..250");
    site.holds("views", 120);
    ends(&site.run(JOB_CHECK), 2, &[]);
    assert!(site.ok("mirror resume views").contains("views-0@210..250"));
    site.ok("load job.toml --accept-gap");
    pipeline.is_healthy_with(120);

    let verified = site.ok("verify job.toml");
    for named in [" 0 holes", "offsets 100..200 are lost", "views-0@210..250"] {
        assert!(verified.contains(named), "{verified}");
    }
    assert!(site.ok("mirror list").contains("views-0@100..200"));
}

#[test]
fn each_loss_shows_until_it_is_accepted_and_verify_names_it() {
    each_loss_shows(Pipeline::start("", "delete"));
}

#[test]
#[ignore = "further cases: tests/long further"]
fn long_further_a_loss_in_a_cluster_does_not_pass_for_compaction() {
    each_loss_shows(Pipeline::start(&cluster_of_one(), "compact,delete"));
}

#[test]
fn a_transaction_whose_commit_lies_in_a_gap_is_named_as_lost() {
    let mut pipeline = Pipeline::start("", "delete");
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let connect = |site: &Site| {
        runtime
            .block_on(Client::connect(ClientConfig::new(&site.brokers[0])))
            .unwrap()
    };
    let views: TopicName = "views".parse().unwrap();
    let client = connect(&pipeline.source);
    let open = runtime.block_on(async {
        let open = client
            .transaction("pay", Duration::from_secs(600), ProducerConfig::default())
            .await
            .unwrap();
        let record = ProducerRecord::new(views.clone(), r#"{"n": 100}"#);
        open.producer().send(record).await.unwrap().await.unwrap();
        open
    });
    pipeline.source.send("views", 101..110);
    let copy = connect(&pipeline.site);
    pipeline.site.wait_for(|| {
        runtime
            .block_on(copy.fingerprint_at(&views, 0, 109))
            .unwrap()
            .is_some()
    });

    pipeline.without_mirror(|source| {
        runtime.block_on(open.commit()).unwrap();
        source.send("views", 110..120);
        source.expire("views");
    });
    pipeline.site.ok("mirror resume views --accept-gaps");
    pipeline.restart_mirror();
    pipeline.source.send("views", 120..121);
    pipeline.site.holds("views", 110);

    pipeline.site.ok("load job.toml --accept-gap");
    pipeline.is_healthy_with(110);
    let verified = pipeline.site.ok("verify job.toml");
    for named in [
        " 0 aborted",
        "offsets 100..101 are lost",
        "views-0@110..121",
    ] {
        assert!(verified.contains(named), "{verified}");
    }
}

#[test]
fn a_gap_that_0_9_has_left_in_a_copy_is_named() {
    name_the_gap_in("tests/samples/0.9.0/copy");
}

#[test]
fn a_gap_that_0_10_has_recorded_in_a_copy_is_named() {
    name_the_gap_in("tests/samples/0.10.0/copy");
}

fn name_the_gap_in(sample: &str) {
    let site = Site::new(1);
    let copied = Command::new("cp")
        .args(["-R", sample])
        .arg(site.path("data1"))
        .status();
    assert!(copied.unwrap().success());
    let _broker = start(&site.file(1, ""));
    site.job(
        "views",
        "[grouping]\nmax_past = '36500d'\nmax_future = '36500d'",
    );

    ends(&site.run("load job.toml --create"), 65, &["--accept-gap"]);
    site.ok("load job.toml --accept-gap");
    let verified = site.ok("verify job.toml");
    assert!(
        verified.contains("views-0@3..6") && verified.contains(" 0 holes"),
        "{verified}"
    );
    site.has_loaded(6);
}

#[test]
fn a_copy_whose_loaded_records_have_expired_goes_on_after_a_restart() {
    let mut pipeline = Pipeline::start("", "delete");
    let Pipeline {
        source,
        site,
        mirror,
        target,
        ..
    } = &mut pipeline;
    mirror.terminate(PATIENCE).unwrap();
    source.expire("views");
    *mirror = site.mirror(source);
    site.holds("views", 0);
    mirror.terminate(PATIENCE).unwrap();

    // The first start deletes the segment, and the second finds none.
    for _ in 0..2 {
        target.terminate(PATIENCE).unwrap();
        *target = start(&site.file(1, super::QUICK_RETENTION));
        site.wait_for(|| {
            !std::fs::exists(site.path("data1/views-0/00000000000000000000.log")).unwrap()
        });
        site.ok("load job.toml");
    }
    *mirror = site.mirror(source);
    pipeline.is_healthy_with(100);
}

fn recreate_views(pipeline: &mut Pipeline) {
    pipeline.source.send("views", 100..110);
    pipeline.site.holds("views", 110);
    pipeline.without_mirror(|source| {
        source.ok("topics delete views");
        source.ok("topics create views");
        source.send("views", 110..130);
    });
}

#[test]
fn a_recreated_topic_is_copied_again_once_its_old_copy_is_loaded() {
    let mut pipeline = Pipeline::start("", "delete");
    recreate_views(&mut pipeline);
    pipeline.site.shows(
        MIRROR_CHECK,
        "load it to its end and run `logferry topics delete views",
    );

    pipeline.site.ok("load job.toml");
    pipeline.site.ok("topics delete views");
    pipeline.restart_mirror();
    pipeline.site.holds("views", 20);
    ends(&pipeline.site.run(JOB_CHECK), 2, &[]);
    pipeline.site.ok("load job.toml --accept-gap");
    pipeline.is_healthy_with(130);
}

#[test]
fn a_recreated_topic_is_copied_under_another_name_beside_its_promoted_copy() {
    let mut pipeline = Pipeline::start("", "delete");
    recreate_views(&mut pipeline);
    let Pipeline {
        source,
        site,
        mirror,
        ..
    } = &mut pipeline;
    site.ok("mirror promote views");
    site.shows(MIRROR_CHECK, "with another `rename`");

    mirror.terminate(PATIENCE).unwrap();
    let further = format!(
        "exclude = ['views']\n[[mirror]]\nbrokers = {:?}\ntopics = ['views']\nrename = 'new.{{topic}}'",
        source.brokers
    );
    *mirror = site.named_mirror("mirror", source, &further);
    site.holds("new.views", 20);
    site.holds("views", 110);
    site.job("*views", "");
    site.ok("load job.toml");
    pipeline.is_healthy_with(130);
}

#[test]
fn the_copy_of_a_topic_that_was_deleted_while_no_mirror_ran_is_named() {
    let (source, _source) = Site::with_views(1);
    let (site, _target) = Site::with_views(1);
    let start_mirror = || site.named_mirror("mirror", &source, "rename = 'dc1.{topic}'");
    let mut mirror = start_mirror();
    site.shows("mirror status mirror.toml", "following");
    mirror.terminate(PATIENCE).unwrap();

    source.ok("topics delete views");
    let _mirror = start_mirror();
    site.shows(MIRROR_CHECK, "`logferry mirror promote dc1.views`");
    site.ok("mirror promote dc1.views");
    site.shows(MIRROR_CHECK, "or remove it if the topic is gone for good");
}
