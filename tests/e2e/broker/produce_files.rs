//! `logferry produce --file` with Parquet and directories, and `--once`.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::harness::{Loaded, OurBroker, asleep_at, assert_success, create_topic, logferry, wake};
use crate::tables::clients::LineClient;

const STEPS: [&str; 2] = ["produce.sent", "produce.committed"];

/// A directory, and the topic for its records.
struct JobOutput {
    broker: OurBroker,
    dir: TempDir,
}

impl JobOutput {
    fn new(files: &[(&str, &str)]) -> Self {
        let output = Self {
            broker: OurBroker::start(),
            dir: TempDir::new().unwrap(),
        };
        output.broker.create_topic("t", 1, &[]);
        files
            .iter()
            .for_each(|(name, text)| output.write(name, text));
        output
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.dir.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    fn command(&self, more: &[&str]) -> Command {
        let mut command = logferry();
        command
            .args(["produce", "t", "-b", &self.broker.address, "--file"])
            .arg(self.dir.path())
            .args(more);
        command
    }

    fn produce(&self, more: &[&str]) -> Loaded {
        self.command(more).output().unwrap().into()
    }

    fn values(&self) -> String {
        committed(&self.broker.address, "t")
    }
}

fn committed(brokers: &str, topic: &str) -> String {
    let output = Command::new("kcat")
        .args(["-Ceq", "-b", brokers, "-t", topic])
        .output()
        .unwrap();
    assert_success(&output);
    String::from_utf8(output.stdout).unwrap()
}

/// Kills it before and after a commit, lets a paused attempt wake too late, and repeats it twice after its success.
fn produce_through_faults(command: impl Fn() -> Command, rounds: usize) {
    for step in STEPS.repeat(rounds) {
        let killed = command()
            .env("FAILPOINTS", format!("{step}=return(kill)"))
            .output()
            .unwrap();
        assert_eq!(killed.status.code(), None, "{killed:?}");
    }
    let paused = asleep_at(command(), STEPS[0]);
    assert_success(&command().output().unwrap());
    assert_ne!(wake(paused).code, 0);
    for _ in 0..2 {
        assert!(command().output().unwrap().stdout.starts_with(b"0 records"));
    }
}

#[test]
fn rows_of_parquet_become_json() {
    let output = JobOutput::new(&[
        ("_SUCCESS", ""),
        ("day=7/zip=01%2F/.part.crc", "x"),
        ("_temporary/part", "x"),
    ]);
    let program = "
import sys, datetime as d, decimal, pyarrow as pa, pyarrow.parquet as pq
pq.write_table(pa.table({'n': pa.array([2**64 - 1], 'uint64'), 'text': ['a\\n'], 'bytes': [b'ab'], 'none': [None],
    'id': pa.array([bytes(16)], pa.uuid()),
    'price': [decimal.Decimal('1.10')], 'floats': [[0.1, float('nan'), None]], 'date': [d.date(2020, 2, 29)],
    'inner': [{'until': d.datetime(9999, 12, 31)}], 'map': pa.array([[(1, True)]], pa.map_(pa.int8(), pa.bool_()))}),
    sys.argv[1] + '/day=7/zip=01%2F/part', use_deprecated_int96_timestamps=True)
";
    test_support::python()
        .run(program, &[output.dir.path().to_str().unwrap()])
        .unwrap();
    output.produce(&["--key=day"]).expect(0);
    let expected = concat!(
        r#"{"n":18446744073709551615,"text":"a\n","bytes":"YWI=","none":null,"#,
        r#""id":"00000000-0000-0000-0000-000000000000","#,
        r#""price":1.10,"floats":[0.1,"NaN",null],"date":"2020-02-29","#,
        r#""inner":{"until":"9999-12-31T00:00:00Z"},"map":{"1":true},"day":7,"zip":"01/"}"#
    );
    assert_eq!(output.values().trim_end(), expected);
    output.write("notes.txt", "text");
    output
        .produce(&[])
        .expect(2)
        .says(&["only one of", "notes.txt"]);
}

#[test]
fn a_directory_needs_its_marker_and_continues_after_a_bad_line() {
    let output = JobOutput::new(&[
        ("a", "n,m\n1,2"),
        ("b", ""),
        ("c", "n,m\n3,4\n5,6,7\n8,9\n"),
    ]);
    output.produce(&[]).expect(2).says(&["no _SUCCESS"]);
    output.write("_SUCCESS", "");
    output.produce(&["--format=csv"]).expect(65).says(&[
        "/c",
        "line 3 has",
        "--skip-lines 5 after it",
    ]);
    output
        .produce(&["--format=csv", "--skip-lines=5"])
        .expect(0);
    assert_eq!(
        output.values().replace(|c: char| !c.is_numeric(), ""),
        "123489"
    );
}

#[test]
fn the_files_of_a_table_share_their_header_and_their_types() {
    let output = JobOutput::new(&[
        ("_SUCCESS", ""),
        ("a", "zip,n\n123,\n"),
        ("b", "ann,de\nbob,fr\n"),
    ]);
    output
        .produce(&["--format=csv"])
        .expect(65)
        .says(&["/b", "--fields"]);
    output.write("b", "zip,n\n007,2\n");
    output.produce(&["--format=csv"]).expect(0);
    assert_eq!(
        output.values(),
        "{\"zip\":\"123\",\"n\":null}\n{\"zip\":\"007\",\"n\":2}\n"
    );
}

#[test]
fn links_are_followed() {
    let output = JobOutput::new(&[("_SUCCESS", ""), ("_real/_a", "\u{feff}{\"n\":1}\n")]);
    for (target, link) in [("_real", "k=2"), ("_a", "_real/a")] {
        std::os::unix::fs::symlink(target, output.dir.path().join(link)).unwrap();
    }
    output.produce(&["--format=json"]).expect(0);
    assert_eq!(output.values(), "{\"n\":1,\"k\":2}\n");
}

#[test]
fn a_name_is_produced_once_and_only_with_its_files_and_its_topic() {
    let [first, second] = [0..60_000, 60_000..110_000]
        .map(|numbers| String::from_iter(numbers.map(|n| format!("{n}\n"))));
    let output = JobOutput::new(&[("_SUCCESS", ""), ("a", &first), ("b", &second)]);
    produce_through_faults(|| output.command(&["--once=day"]), 1);
    output.write("a", &first.replace('7', "8"));
    output
        .produce(&["--once=day"])
        .expect(2)
        .says(&["files have changed", "--skip-lines 110000"]);
    assert!(output.values() == first + &second);
    assert_success(&output.broker.topics(&["delete", "t"]));
    output.broker.create_topic("t", 1, &[]);
    output
        .produce(&["--once=day"])
        .expect(66)
        .says(&["recreated", "another name"]);
    output
        .produce(&["--once=other", "--skip-lines=109999"])
        .expect(0);
    assert_eq!(output.values(), "109999\n");
}

#[test]
#[ignore = "A directory that Spark has written to HDFS is produced exactly once, through kills. \
            Run: tests/long spark_output"]
fn long_spark_output_on_hdfs_is_produced_once() {
    let (hdfs, ours, topic) = (
        test_support::hdfs(),
        OurBroker::start(),
        test_support::random_topic("scores"),
    );
    let directory = format!("{}/{topic}", hdfs.uri());
    let rows = "select id, timestamp_seconds(id) at, id % 3 part from range(350000)";
    LineClient::spark(&[]).sql(&format!("create table scores using parquet partitioned by (part) location '{directory}' as {rows}")).unwrap();
    for brokers in [&ours.address, test_support::kafka().bootstrap()] {
        create_topic(brokers, &topic, 3, &[]);
        let command = || {
            let mut command = logferry();
            command
                .args([
                    "produce",
                    &topic,
                    "-b",
                    brokers,
                    "-f",
                    &directory,
                    "--once=day",
                ])
                .env("HADOOP_CONF_DIR", hdfs.conf_dir());
            command
        };
        produce_through_faults(command, 3);
        let mut found = Vec::from_iter(
            committed(brokers, &topic)
                .lines()
                .map(|line| line.parse::<Value>().unwrap()),
        );
        found.sort_by_cached_key(|row| row["id"].as_u64());
        let row =
            |id| json!({"id": id, "at": jiff::Timestamp::from_second(id).unwrap(), "part": id % 3});
        assert!(found.into_iter().eq((0..350_000).map(row)));
    }
}

#[test]
fn a_parquet_file_whose_footer_counts_no_rows_gives_those_of_its_row_groups() {
    let program = r"
import sys, pyarrow as pa, pyarrow.parquet as pq
path = sys.argv[1] + '/part.parquet'
pq.write_table(pa.table({'n': range(6)}), path, row_group_size=3)
# The field num_rows, and the start of the list of two row groups.
before, after = open(path, 'rb').read().split(b'\x16\x0c\x19\x2c')
open(path, 'wb').write(before + b'\x16\x00\x19\x2c' + after)
print(pq.read_metadata(path).num_rows)";
    let output = JobOutput::new(&[("_SUCCESS", "")]);
    let counted = test_support::python().run(program, &[output.dir.path().to_str().unwrap()]);
    assert_eq!(counted.unwrap().trim(), "0");
    output.produce(&[]).expect(0);
    assert_eq!(output.values().matches("\"n\"").count(), 6);
}
