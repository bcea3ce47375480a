//! Spark and Hive read the registered table, and the tables that `schema --ddl` prints.

use std::process::Command;

use test_support::jars::Jars;
use test_support::{Metastore, MetastoreOptions, Python, S3Server, jars};

use super::files::{AVRO, HIVE_3, avro_tables_spell_names_as_their_files_do};
use super::types::reads_every_type;
use super::{Shown, all_scenarios, hive};
use crate::harness::{assert_has, assert_success};
use crate::load::filtered_reads::FilteredDataset;

const PROGRAMS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/hive/programs");
/// Set in the copy of a test that runs in its own network namespace.
const ISOLATED: &str = "LOGFERRY_TEST_ISOLATED";
/// The values of `hive.fetch.task.conversion`. Hive 3 starts a map task only on Java 8.
const DIRECTLY: &str = "more";
const IN_MAP_TASK: &str = "none";

/// Has an engine read a table before and after a killed load catches up, and through printed statements.
fn reads_whole_runs(metastore: &Metastore, dialect: &str, engine: impl Fn() -> Command) {
    let mut shown = Shown::new(metastore, "views");
    let directory = shown.job.dir.path().to_owned();
    let rows_of = |statements: &[&str]| {
        let output = engine()
            .args(statements)
            .current_dir(&directory)
            .env("TZ", "UTC")
            .output()
            .unwrap();
        assert_success(&output);
        String::from_utf8(output.stdout).unwrap()
    };
    shown.add().load().expect(0);
    shown.job.edit(
        "{name='name',",
        "{name='Geo', type='struct<lat: float64, tags: list<string>>'}, {name='name',",
    );
    shown.add();
    shown.broker.add(&[format!(
        r#"{{"n":99,"Geo":{{"lat":1.5,"tags":["x"]}},"ts":{}}}"#,
        crate::harness::now_ms()
    )]);
    shown.job.load_killed_at("hive.before_add=return(kill)");
    let by_run = |table: &str| {
        format!("select run, count(*), sum(n), count(ts) from {table} group by run order by run")
    };
    let first = "000001\t6\t15\t6\n";
    assert_eq!(rows_of(&[&by_run("views")]), first);

    shown.job.load().expect(0);
    shown.job.edit("'views'", "'by_hand'");
    let ddl = shown.job.prints("schema", &["--ddl", dialect]);
    let mut statements: Vec<String> = ddl
        .trim()
        .split_terminator(';')
        .map(str::to_owned)
        .collect();
    for table in ["views", "by_hand"] {
        statements.extend([
            by_run(table),
            format!("select geo.lat, geo.tags[0], `_offset` from {table} where n = 99"),
        ]);
    }
    let rows = rows_of(&statements.iter().map(String::as_str).collect::<Vec<_>>());
    assert!(
        rows.ends_with(&format!("{first}000002\t7\t150\t7\n1.5\tx\t12\n").repeat(2)),
        "{rows}"
    );
}

/// Has an engine run queries whose filters let it skip row groups and pages.
fn reads_under_filters(metastore: &Metastore, name: &str, mut engine: Command) {
    let dataset = FilteredDataset::load(&hive(&metastore.uri(), "filtered"));
    engine
        .args(dataset.queries("filtered"))
        .current_dir(dataset.job.dir.path());
    let output = engine.output().unwrap();
    assert_success(&output);
    dataset.assert_rows(name, &String::from_utf8(output.stdout).unwrap());
}

/// Returns Hive 3's Metastore in the copy of a test that has a network of its own, because it listens on every
/// address. Outside, it runs that copy and returns `None`. Nothing can be fetched inside.
pub(crate) fn isolated_metastore_3(test: &str) -> Option<Metastore> {
    isolated_metastore_3_with(test, None)
}

/// Like [`isolated_metastore_3`], with a server behind `s3a://`.
pub(crate) fn isolated_metastore_3_with(test: &str, s3a: Option<&S3Server>) -> Option<Metastore> {
    if std::env::var_os(ISOLATED).is_some() {
        let options = MetastoreOptions {
            version_3: true,
            s3a,
            ..Default::default()
        };
        return Some(Metastore::start(&options).unwrap());
    }
    for jars in [jars::METASTORE_3, jars::METASTORE_4, jars::YARN] {
        jars.fetch().unwrap();
    }
    if s3a.is_some() {
        jars::S3A.fetch().unwrap();
    }
    test_support::python();
    let mut again = Command::new("unshare");
    again
        .args([
            "--net",
            "sh",
            "-c",
            r#"busybox ip link set lo up && exec "$@""#,
            "sh",
        ])
        .env(ISOLATED, "1")
        .arg(std::env::current_exe().unwrap())
        .args(["--ignored", "--nocapture", test]);
    assert!(again.status().unwrap().success());
    None
}

/// Returns the command that runs statements in Hive's engine.
pub(crate) fn hive_sql(version: Jars, metastore: &Metastore) -> Command {
    let [hadoop, hive] = [jars::YARN, version].map(|jars| jars.fetch().unwrap());
    let source = std::fs::read_to_string(format!("{PROGRAMS}/HiveSql.java")).unwrap();
    let classes =
        test_support::compile_java("HiveSql", &[("HiveSql.java", &source)], &hive).unwrap();
    let class_path = format!(
        "{}:{}/*:{}/*",
        classes.display(),
        hadoop.display(),
        hive.display()
    );
    let mut java = test_support::older_java(1024, &class_path);
    let packages = [
        "lang",
        "net",
        "util",
        "util.concurrent",
        "util.concurrent.atomic",
    ];
    java.args(packages.map(|name| format!("--add-opens=java.base/java.{name}=ALL-UNNAMED")));
    java.args([
        "-Dfile.encoding=UTF-8",
        "HiveSql",
        &metastore.uri(),
        "scratch",
    ]);
    java
}

/// Returns the command that runs statements in Spark.
pub(crate) fn spark_sql(python: &Python, metastore: &Metastore) -> Command {
    let mut spark = python.command();
    spark
        .env("SPARK_LOCAL_IP", "127.0.0.1")
        .args([format!("{PROGRAMS}/spark_sql.py"), metastore.uri()]);
    spark
}

#[test]
#[ignore = "Spark and Hive read a table in Metastore 3, and in a Metastore with SASL. Run: tests/long hive"]
fn long_hive_3_and_spark() {
    let python = Python::with_packages("python-spark", &["pyspark==4.2.0"]).unwrap();
    let Some(metastore) = isolated_metastore_3("long_hive_3_and_spark") else {
        return;
    };
    all_scenarios(&metastore);
    let spark = || spark_sql(&python, &metastore);
    reads_whole_runs(&metastore, "spark", spark);
    reads_under_filters(&metastore, "Spark", spark());
}

#[test]
#[ignore = "fetches Hive, 250 MB: tests/long hive"]
fn long_hive_itself() {
    let metastore = Metastore::start(&MetastoreOptions::default()).unwrap();
    reads_whole_runs(&metastore, "hive", || hive_sql(jars::HIVE, &metastore));
    let mut hive = hive_sql(jars::HIVE, &metastore);
    hive.arg("set hive.optimize.index.filter=true");
    reads_under_filters(&metastore, "Hive", hive);
}

#[test]
#[ignore = "Hive 3 and Hive 4 read every type of column. Run: tests/long hive_types"]
fn long_hive_types_4() {
    let metastore = Metastore::start(&MetastoreOptions::default()).unwrap();
    for output in ["", AVRO] {
        reads_every_type(&metastore, output, &[DIRECTLY, IN_MAP_TASK], || {
            hive_sql(jars::HIVE, &metastore)
        });
    }
}

#[test]
#[ignore = "fetches Hive 3: tests/long hive_types"]
fn long_hive_types_3() {
    jars::HIVE_3.fetch().unwrap();
    let Some(metastore) = isolated_metastore_3("long_hive_types_3") else {
        return;
    };
    let mut shown = Shown::new(&metastore, "proposal");
    let proposal = "set `output.parquet.compatibility = \"hive3\"`";
    assert_has(&shown.add().prints("check", &[]), proposal);
    assert_has(&shown.job.load().expect(0).stderr, proposal);
    shown
        .job
        .edit("[output]\n", &format!("[output]\n{HIVE_3}\n"));
    assert!(!shown.job.prints("check", &[]).contains("Hive 3"));
    for output in [HIVE_3, AVRO] {
        reads_every_type(&metastore, output, &[DIRECTLY], || {
            hive_sql(jars::HIVE_3, &metastore)
        });
    }
    avro_tables_spell_names_as_their_files_do(&metastore);
}
