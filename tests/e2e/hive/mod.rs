//! A real Metastore's table follows loads, kills, prunes and rewinds.

pub(crate) mod engines;
mod files;
mod types;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use test_support::{Fault, Kdc, Metastore, MetastoreOptions, TcpProxy};

pub(crate) use self::engines::{isolated_metastore_3, isolated_metastore_3_with};
use crate::harness::{Job, Loaded, OurBroker, asleep_at, assert_has, events, wake};

/// The fail-points of a registration.
pub(crate) const STEPS: &[&str] = &["hive.before_register", "hive.before_add", "hive.added"];

/// A topic, its dataset and its table.
struct Shown<'a> {
    metastore: &'a Metastore,
    table: &'a str,
    broker: OurBroker,
    job: Job,
    records: u64,
}

impl<'a> Shown<'a> {
    fn new(metastore: &'a Metastore, table: &'a str) -> Self {
        let broker = OurBroker::start();
        broker.create_topic("t", 1, &[]);
        let job = Job::new(&broker.address, "t", &hive(&metastore.uri(), table));
        Self {
            metastore,
            table,
            broker,
            job,
            records: 0,
        }
    }

    /// Produces six events in three hours.
    fn add(&mut self) -> &Job {
        self.broker.add(&events(self.records, self.records + 6, 2));
        self.records += 6;
        &self.job
    }

    fn ask(&self, command: &str, more: &[&str]) -> String {
        self.metastore
            .ask(&[&[command, self.table], more].concat())
            .unwrap()
    }

    fn partitions(&self) -> BTreeSet<String> {
        self.ask("partitions", &[])
            .lines()
            .map(str::to_owned)
            .collect()
    }

    /// Asserts that the table has exactly the directories of the published runs, and that there are this many.
    #[track_caller]
    fn assert_in_step(&self, count: usize) {
        let root = format!("file://{}/", self.job.dataset);
        let files = self.job.prints("files", &[]);
        let directories = files.lines().map(|file| {
            file.strip_prefix(&root)
                .unwrap()
                .rsplit_once('/')
                .unwrap()
                .0
                .to_owned()
        });
        let partitions = self.partitions();
        assert_eq!(partitions, directories.collect());
        assert_eq!(partitions.len(), count);
        self.job.verify();
    }
}

pub(crate) fn hive(uri: &str, table: &str) -> String {
    format!("[hive]\nmetastore = '{uri}'\ntable = '{table}'\n")
}

fn status_reports_the_runs_that_the_table_lacks(metastore: &Metastore) {
    let mut shown = Shown::new(metastore, "watched");
    let closed_port = test_support::free_ports(1).unwrap()[0];
    let away = format!("metastore = 'thrift://127.0.0.1:{closed_port}' #");
    shown.add().load().expect(0);
    shown.job.edit("metastore = ", &away);
    shown.add().watch().shows(76, &["warning: hive-behind"]);
    let later = shown.job.watch().at_hour(3);
    later.shows(76, &["hive-behind"]);

    shown.job.edit(&away, "metastore = ");
    later.follow("load").expect(0);
    later.shows(0, &[]);
}

fn a_fix_changes_and_removes_columns(metastore: &Metastore) {
    for (table, format) in [("fixed", "parquet"), ("fixed_avro", "avro")] {
        let mut shown = Shown::new(metastore, table);
        shown
            .job
            .edit("[output]", &format!("[output]\nformat = '{format}'"));
        shown.job.edit(
            "[schema]\ncolumns = [",
            "[schema]\nrest_column = '_rest'\ncolumns = [{name='title', type='string'}, ",
        );
        shown.add().load().expect(0);

        // A Metastore would refuse this type by itself.
        shown.job.edit("type='int64'", "type='int32'");
        shown.job.edit("{name='title', type='string'}, ", "");
        shown
            .job
            .edit("{name='name',", "{name='name', aliases=['title'],");
        shown.job.fix().expect(0);

        shown.assert_in_step(3);
        let columns = shown.ask("columns", &[]);
        assert!(
            columns.starts_with("n int\n") && !columns.contains("title"),
            "{columns}"
        );
    }
}

fn killed_loads_show_whole_runs_and_the_next_catches_up(metastore: &Metastore) {
    let mut shown = Shown::new(metastore, "kills");
    assert_has(
        &shown.add().prints("check", &[]),
        "ok       hive      default.kills will be created",
    );
    assert_has(
        &shown.job.prints("load", &["--create"]),
        "default.kills: 3 partitions added, 0 dropped",
    );
    for (step, seen) in STEPS.iter().zip([3, 6, 12]) {
        assert_eq!(
            shown
                .add()
                .load_killed_at(&format!("{step}=return(kill)"))
                .status
                .code(),
            None
        );
        assert_eq!(shown.partitions().len(), seen, "{step}");
        assert_eq!(shown.job.load().expect(0).json["outcome"], "nothing");
    }
    shown.assert_in_step(12);

    shown.ask("drop-partition", &[shown.partitions().first().unwrap()]);
    assert_eq!(shown.job.load().expect(0).json["hive"]["added"], 1);
    fs::write(
        Path::new(&shown.job.dataset).join(".logferry/hive"),
        "damaged",
    )
    .unwrap();
    assert_eq!(shown.job.load().expect(0).json["hive"]["added"], 0);
}

fn runs_leave_the_table_before_their_data_goes(metastore: &Metastore) {
    let mut shown = Shown::new(metastore, "removals");
    for _ in 0..4 {
        shown.add().load().expect(0);
    }
    let killed = |shown: &Shown<'_>, command: &str, more: &[&str]| {
        let mut command = shown.job.command(command);
        let output = command
            .args(more)
            .env("FAILPOINTS", "prune.before_mark=return(kill)")
            .output()
            .unwrap();
        assert_eq!(output.status.code(), None);
    };
    killed(&shown, "prune", &["--keep-runs", "3"]);
    assert_eq!(shown.partitions().len(), 9);
    shown.job.load().expect(0);
    shown.assert_in_step(12);
    shown.job.prints("prune", &["--keep-runs", "3"]);
    shown.assert_in_step(9);

    killed(&shown, "rewind", &["--to", "3"]);
    assert_eq!(shown.partitions().len(), 6);
    shown.job.load().expect(0);
    shown.assert_in_step(9);

    // The Metastore creates the directories of a run that was rewound while its load was paused.
    let paused = asleep_at(shown.add().load_command(&[]), "hive.before_add");
    shown.job.prints("rewind", &["--to", "6"]);
    wake(paused).expect(0);
    shown.assert_in_step(9);

    // A stray marker hides a run, but a load deletes no file because of it.
    let marker = Path::new(&shown.job.dataset).join("run=000006/_rewound.json");
    let files = crate::harness::files_below(marker.parent().unwrap()).len();
    fs::write(&marker, "").unwrap();
    shown.ask("drop-partition", &[shown.partitions().last().unwrap()]);
    assert_eq!(shown.job.load().expect(0).json["hive"]["dropped"], 2);
    fs::remove_file(&marker).unwrap();
    assert_eq!(
        crate::harness::files_below(marker.parent().unwrap()).len(),
        files
    );
    fs::remove_file(Path::new(&shown.job.dataset).join(".logferry/hive")).unwrap();
    assert_eq!(shown.job.load().expect(0).json["hive"]["added"], 3);

    // Without the job file, a prune does not know the table.
    let mut prune = crate::harness::logferry();
    Loaded::from(
        prune
            .args(["prune", "--keep-runs", "1", "--dataset", &shown.job.dataset])
            .output()
            .unwrap(),
    )
    .expect(0);
    assert_eq!(shown.job.load().expect(0).json["hive"]["dropped"], 9);
    shown.assert_in_step(3);

    let lost = shown.add().load().expect(0).json["run"].as_u64().unwrap();
    shown.add().load().expect(0);
    fs::remove_dir_all(Path::new(&shown.job.dataset).join(format!("run={lost:06}"))).unwrap();
    shown.job.prints("prune", &["--missing", "--execute"]);
    shown.assert_in_step(6);
    assert_eq!(shown.job.load().expect(0).json["hive"]["added"], 0);
}

fn columns_are_added_and_other_shapes_refused(metastore: &Metastore) {
    let mut shown = Shown::new(metastore, "shapes");
    shown.job.edit("type='int64'", "type='int32'");
    shown.job.edit(
        "{name='name',",
        "{name='a b', type='string'}, {name='name',",
    );
    assert_has(
        &shown.add().load().expect(0).stderr,
        "lacks the column `a b`",
    );
    shown.job.edit("type='int32'", "type='int64'");
    shown.job.edit(
        "{name='name',",
        "{name='Geo', type='struct<Lat: float64, tags: map<list<date>>>'}, {name='name',",
    );
    shown.add().load().expect(0);
    let columns = "n bigint\nname string\nts timestamp\n_topic string\n_partition int\n_offset bigint\n_timestamp timestamp\n\
                   _key binary\n_cluster string\ngeo struct<lat:double,tags:map<string,array<date>>>\n";
    assert_eq!(shown.ask("columns", &[]), columns);

    for (difference, problem) in [
        ("keys", "partitioned by (dt string, hour string)"),
        ("type", "its column `n` is string, not bigint"),
        ("format", "not stored as Parquet"),
        ("location", "dataset-other, not file://"),
        ("managed", "dropping it would delete the dataset"),
    ] {
        shown.ask("copy", &[difference, difference]);
        shown.job.edit("'shapes'", &format!("'{difference}'"));
        shown
            .job
            .load()
            .expect(76)
            .says(&[problem, "the published runs are safe"]);
        assert_eq!(metastore.ask(&["partitions", difference]).unwrap(), "");
        shown.job.edit(&format!("'{difference}'"), "'shapes'");
    }
    shown.ask("copy", &["fewer", "fewer-columns"]);
    shown.job.edit("'shapes'", "'fewer'");
    shown.table = "fewer";
    shown.job.load().expect(0);
    assert!(shown.ask("columns", &[]).ends_with("name string\n"));
    shown.assert_in_step(6);
    shown.job.edit("'fewer'", "'nowhere.t'");
    shown.job.load().expect(76).says(&["no database `nowhere`"]);
}

fn somebody_elses_partition_is_kept_only_if_it_is_right(metastore: &Metastore) {
    let mut shown = Shown::new(metastore, "shared");
    shown.add().load().expect(0);
    for (run, is_right) in [("1", true), ("2", false)] {
        shown.add().load_killed_at("hive.before_add=return(kill)");
        let files = shown.job.prints("files", &["--since-run", run]);
        let directory = files.lines().next().unwrap().rsplit_once('/').unwrap().0;
        let name = directory.split_at(directory.find("run=").unwrap()).1;
        let values = name
            .split('/')
            .map(|key| key.split_once('=').unwrap().1)
            .collect::<Vec<_>>()
            .join(",");
        let elsewhere = format!("file://{}/elsewhere", shown.job.dir.path().display());
        shown.ask(
            "add-partition",
            &[&values, if is_right { directory } else { &elsewhere }],
        );
        if !is_right {
            shown
                .add()
                .load()
                .expect(76)
                .says(&["/elsewhere, which is not a directory of run=000003"]);
            assert_eq!(shown.partitions().len(), 10);
            shown.job.load().expect(76);
            shown.ask("drop-partition", &[name]);
        }
        shown.job.load().expect(0);
    }
    shown.assert_in_step(12);
}

fn an_outage_delays_only_the_table(metastore: &Metastore) {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let proxy = runtime
        .block_on(TcpProxy::start(&metastore.address()))
        .unwrap();
    let mut shown = Shown::new(metastore, "outages");
    shown.add().load().expect(0);
    shown.job.edit(
        &format!("{}'", metastore.uri()),
        &format!("{}'\ntimeout = '1s'", proxy.address()),
    );
    for (fault, problem) in [
        (Fault::Refuse, "cannot connect"),
        (Fault::Stall, "it timed out"),
        (Fault::CutAnswersAfter(60), "no usable response"),
    ] {
        proxy.set(fault);
        let load = shown.add().load().expect(76);
        load.says(&[problem, "the next load registers them"]);
        assert_eq!(load.rows(), 6);
    }
    for (command, more) in [("prune", ["--keep-runs", "1"]), ("rewind", ["--to", "1"])] {
        Loaded::from(shown.job.command(command).args(more).output().unwrap())
            .expect(69)
            .says(&["Hive table"]);
    }
    shown.job.prove(24, "after the refusals");
    proxy.set(Fault::Refuse);
    shown
        .job
        .edit("'\ntimeout = '1s'", &format!(",{}'", metastore.uri()));
    assert_eq!(shown.job.load().expect(0).json["hive"]["added"], 9);
    shown.assert_in_step(12);
}

fn each_topic_has_its_table_and_any_value_its_partition(metastore: &Metastore) {
    let broker = OurBroker::start();
    for topic in ["web.clicks", "web-clicks"] {
        broker.create_topic(topic, 1, &[]);
        broker.produce(
            topic,
            0,
            &[
                r#"{"n":1,"name":"a/b=c: 100%ü"}"#.to_owned(),
                r#"{"n":2}"#.to_owned(),
            ],
        );
    }
    let grouping = "[grouping]\nkeys = [{name = 'Who', column = 'name'}]\n";
    let job = Job::new(
        &broker.address,
        "web*",
        &(hive(&metastore.uri(), "raw_{topic}") + grouping),
    );
    job.edit("/dataset'", "/{topic}'");
    job.load().expect(0);
    for table in ["raw_web__clicks", "raw_web___clicks"] {
        let expected =
            "run=000001/who=__HIVE_DEFAULT_PARTITION__\nrun=000001/who=a%2Fb%3Dc%3A 100%25ü\n";
        assert_eq!(metastore.ask(&["partitions", table]).unwrap(), expected);
    }
    fs::remove_file(job.dir.path().join("web.clicks/.logferry/hive")).unwrap();
    assert!(!job.prints("load", &[]).contains("added"));
    job.prints("verify", &[]);
}

fn days_leave_the_table_before_their_data_goes(metastore: &Metastore) {
    let mut shown = Shown::new(metastore, "days");
    shown.broker.add(&[format!(
        r#"{{"n":0,"ts":{}}}"#,
        crate::harness::now_ms() + 60_000
    )]);
    let today = jiff::Timestamp::now().strftime("%Y-%m-%d").to_string();
    shown.add().load().expect(0);
    shown
        .job
        .prints("prune", &["--before", &today, "--execute"]);
    shown.assert_in_step(1);
    shown.add().load().expect(0);
    shown.assert_in_step(4);
}

fn all_scenarios(metastore: &Metastore) {
    killed_loads_show_whole_runs_and_the_next_catches_up(metastore);
    a_fix_changes_and_removes_columns(metastore);
    status_reports_the_runs_that_the_table_lacks(metastore);
    runs_leave_the_table_before_their_data_goes(metastore);
    days_leave_the_table_before_their_data_goes(metastore);
    columns_are_added_and_other_shapes_refused(metastore);
    somebody_elses_partition_is_kept_only_if_it_is_right(metastore);
    an_outage_delays_only_the_table(metastore);
    each_topic_has_its_table_and_any_value_its_partition(metastore);
    crate::export::hive_table::the_table_follows_the_export(metastore);
    files::avro_tables_spell_names_as_their_files_do(metastore);
    files::changes_that_hive_would_misread_are_refused(metastore);
}

/// One test, because a Metastore takes ten seconds to start.
#[test]
fn the_table_follows_the_dataset() {
    let metastore = Metastore::start(&MetastoreOptions::default()).unwrap();
    all_scenarios(&metastore);
    files::timestamps_for_hive_3_are_refused(&metastore);
    crate::tables::catalogs::a_table_lives_in_hive_4(&metastore);
}

#[test]
#[ignore = "three Metastores: tests/long hive"]
fn long_hive_with_sasl() {
    let kdc = Kdc::start().unwrap();
    for protection in ["authentication", "integrity", "privacy"] {
        let metastore = Metastore::start(&MetastoreOptions {
            kerberos: Some((&kdc, protection)),
            ..Default::default()
        })
        .unwrap();
        let mut shown = Shown::new(&metastore, "secure");
        shown
            .job
            .set("KRB5_CONFIG", kdc.krb5_conf().to_str().unwrap());
        shown.job.set("KRB5CCNAME", "MEMORY:empty");
        // The request for 150 partitions takes several frames.
        shown.broker.add(&events(0, 150, 1));
        shown.job.edit(
            "event_time = ['ts']",
            "event_time = ['ts']\nmax_future = '30d'",
        );
        shown.job.load().expect(76).says(&["set `hive.principal`"]);
        shown
            .job
            .edit("table =", "principal = 'hive/_HOST@LOGFERRY.TEST'\ntable =");
        shown
            .job
            .load()
            .expect(76)
            .says(&["cannot log in to the Metastore", "kinit"]);
        shown.job.edit(
            "[hive]",
            &format!("[hadoop]\nkeytab = {:?}\n[hive]", kdc.keytab("alice")),
        );
        assert_eq!(
            shown.job.load().expect(0).json["hive"]["added"],
            150,
            "{protection}"
        );
        assert_has(
            &shown.job.prints("check", &[]),
            "ok       ticket    alice@LOGFERRY.TEST until 2",
        );
        shown.job.edit("hive/_HOST", "kafka/_HOST");
        shown
            .job
            .load()
            .expect(76)
            .says(&["cannot log in to the Metastore", "`hive.principal`"]);
    }
}
