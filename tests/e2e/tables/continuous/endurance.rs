//! The delay of a continuous load, and its cost over many runs.
#![expect(clippy::cast_precision_loss, reason = "the figures are ratios")]

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use serde_json::json;
use test_support::probe::{self, ProcessUsage};
use test_support::process::Process;

use super::Service;
use crate::harness::{
    Job, OurBroker, assert_success, files_below, list, logferry, now_ms, pause, spawn, wait,
};
use crate::tables::clients::program;
use crate::tables::{Fixture, table_name};

const RUNS: i64 = 20_000;

/// The use of resources up to one run.
#[derive(Debug)]
struct Sample {
    usage: ProcessUsage,
    store_calls: u64,
}

#[test]
#[ignore = "The cost of a continuous load's turn is measured over 20,000 turns. It needs a release build, and may \
            take up to 60 minutes. Run: tests/long continuous_cost"]
fn long_continuous_cost_stays_flat() {
    let table = Fixture::new("[iceberg]\n[limits]\nmax_offsets_per_partition = 10\n");
    let start_ms = now_ms();
    table.broker.add(&Vec::from_iter(
        (0..RUNS * 10).map(|n| json!({"n": n, "ts": start_ms + n * 1_000})),
    ));
    let clock = table.job.dir.path().join("clock");
    let set_clock = |runs: i64| {
        let next = clock.with_extension("next");
        fs::write(
            &next,
            format!("{:+}", runs * 10 - (now_ms() - start_ms) / 1_000),
        )
        .unwrap();
        fs::rename(next, &clock).unwrap();
    };
    set_clock(0);
    let (output, writer) = std::io::pipe().unwrap();
    let child = table
        .job
        .command("load")
        .args(["--create", "--every=10ms"])
        .env(
            "LD_PRELOAD",
            test_support::clock::faketime_library().unwrap(),
        )
        .env("FAKETIME_TIMESTAMP_FILE", &clock)
        .env("FAKETIME_CACHE_DURATION", "1")
        .env("FAKETIME_DONT_FAKE_MONOTONIC", "1")
        .env("NO_FAKE_STAT", "1")
        .env("LOGFERRY_LOG", "warn,loader_store::blocking=trace")
        .stdout(writer.try_clone().unwrap())
        .stderr(writer)
        .spawn()
        .unwrap();
    let service = Service {
        child,
        output: tempfile::NamedTempFile::new().unwrap(),
        address: String::new(),
    };
    let mut lines = BufReader::new(output).lines().map(Result::unwrap);
    let mut samples = Vec::new();
    let mut store_calls = 0;
    for run in 1..=RUNS {
        for line in lines
            .by_ref()
            .take_while(|line| !line.contains(": 10 rows in "))
        {
            assert!(!line.starts_with("error"), "{line}");
            store_calls += u64::from(line.contains("calling the local store"));
        }
        set_clock(run);
        if run % 1_000 == 0 {
            let sample = Sample {
                usage: probe::usage(service.child.id()).unwrap(),
                store_calls,
            };
            println!("run {run}: {sample:?}");
            samples.push(sample);
        }
    }
    drop(service);
    assert_flat(&table, &samples);
}

/// Compares the twentieth thousand of runs with the third.
fn assert_flat(table: &Fixture, samples: &[Sample]) {
    let growth = |of: fn(&Sample) -> f64| {
        (of(&samples[19]) - of(&samples[18])) / (of(&samples[2]) - of(&samples[1]))
    };
    let calls = growth(|sample| sample.store_calls as f64);
    let metadata = files_below(&Path::new(&table.table[1]).join("metadata"));
    let largest = metadata
        .iter()
        .map(|file| file.metadata().unwrap().len())
        .max()
        .unwrap();
    println!(
        "CPU grew by {:.2}, calls by {calls:.2}; the table's metadata file has {largest} bytes",
        growth(|sample| sample.usage.cpu.as_secs_f64())
    );
    assert!(calls <= 1.5 && largest < 1_000_000);
    assert!(samples[19].usage.peak_rss_bytes < 2 * samples[2].usage.peak_rss_bytes);
    assert!(samples.iter().all(|sample| sample.usage.open_files < 200));
    assert!(list(Path::new(&table.job.dataset)).len() < 2_500);
    assert_eq!(table.job.verify()["table"]["rows"], RUNS * 10);
}

/// Sends 20,000 events a second, each with the time at which it was due.
fn produce_for(broker: &OurBroker, seconds: u32) {
    let mut producer = logferry()
        .args(["produce", "-b", &broker.address, "t"])
        .stdin(Stdio::piped())
        .spawn()
        .unwrap();
    let started = Instant::now();
    let start_ms = now_ms();
    for tenth in 0..seconds * 10 {
        pause((Duration::from_millis(100) * tenth).saturating_sub(started.elapsed()));
        let ts = start_ms + i64::from(tenth) * 100;
        let events = (tenth * 2_000..)
            .take(2_000)
            .map(|n| format!(r#"{{"n":{n},"name":"event {n}","ts":{ts}}}"#));
        producer
            .stdin
            .as_ref()
            .unwrap()
            .write_all((Vec::from_iter(events).join("\n") + "\n").as_bytes())
            .unwrap();
    }
    assert!(producer.wait().unwrap().success());
}

#[test]
#[ignore = "The delay from a producer to a reader of the table is measured for 20 minutes. It needs a release build, \
            and may take up to 40 minutes. Run: tests/long continuous_delay"]
fn long_continuous_delay_from_the_producer_to_a_reader() {
    const SECONDS: u32 = 1_200;
    let [live, offline] = [(); 2].map(|()| OurBroker::start());
    live.create_topic("t", 3, &[]);
    let catalog = test_support::rest_catalog().url();
    let name = table_name();
    let job = Job::on_hdfs(
        &offline.address,
        "t",
        &format!("[iceberg]\ncatalog = '{catalog}'\ntable = '{name}'\n"),
    );
    let file = job.dir.path().join("mirror.toml");
    fs::write(
        &file,
        format!(
            "[target]\nbrokers = ['{}']\n[[mirror]]\nbrokers = ['{}']\ntopics = ['t']\n",
            offline.address, live.address
        ),
    )
    .unwrap();
    let _mirror = Process::start(
        "mirror",
        logferry().arg("mirror").arg(&file),
        &file.with_extension("log"),
    )
    .unwrap();
    let service = Service::with_interval(&job, "5s", &[]);
    service.prints("has run=000001");
    let records = u64::from(SECONDS) * 20_000;
    let mut reader = program("watch_delay.py", false);
    reader.args([
        catalog,
        name,
        test_support::hdfs().web().url(),
        records.to_string(),
    ]);
    let mut reader = spawn(reader);
    // It prints a line when it has started.
    BufReader::new(reader.stdout.as_mut().unwrap())
        .read_line(&mut String::new())
        .unwrap();
    let delays = std::thread::scope(|scope| {
        scope.spawn(|| produce_for(&live, SECONDS));
        wait(reader, Duration::from_secs((SECONDS + 120).into()))
    });
    let output = service.output();
    service.stop();
    assert_success(&delays);
    println!("{}", String::from_utf8_lossy(&delays.stdout));
    output
        .lines()
        .filter(|line| !line.contains("run="))
        .for_each(|line| println!("{line}"));
    assert!(output.contains("files into"), "no merge was included");
    assert_eq!(job.verify()["table"]["rows"], records);
}
