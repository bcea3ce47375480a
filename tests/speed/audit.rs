//! The cost of the audit: for a producer, and for a report on many topics.

use std::fs::{self, File};
use std::io::{BufWriter, Write as _};
use std::path::Path;

use anyhow::Result;
use broker_client::audit::{COUNTS_TOPIC, SEQUENCE_HEADER, SERVER_HEADER};
use broker_client::protocol::ids::TopicName;
use broker_client::{
    Client, ClientConfig, Clock as _, ProducerConfig, ProducerRecord, SystemClock,
};
use clap::Args;
use serde_json::json;
use test_support::Scratch;

use crate::cost::{Cost, cost};
use crate::peers::{Peer, logferry};
use crate::rounds::Summary;
use crate::say;

const WINDOW_MS: i64 = 600_000;
/// 48 hours.
const WINDOWS: i64 = 288;
const RECORDS_PER_WINDOW: i64 = 2;

/// The sizes of the part `audit`.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct Options {
    /// The topics, each with one partition.
    #[arg(long, default_value_t = 10_000)]
    topics: usize,
    /// The producer instances of each topic.
    #[arg(long, default_value_t = 1)]
    servers: usize,
}

/// Compares the CPU time of `logferry produce` with and without `--audit`, in alternating pairs.
pub(crate) fn producer(rounds: usize) -> Result<()> {
    let (broker, scratch) = (Peer::ours()?, Scratch::new("logferry-speed-")?);
    let input = scratch.path().join("input");
    for (topic, bytes, records, compression) in [
        ("small", 200, 1_000_000, "none"),
        ("large", 1000, 400_000, "none"),
        ("zstd", 1000, 400_000, "zstd"),
    ] {
        broker.create_topic(topic, 6)?;
        write_events(&input, bytes, records)?;
        let cpu = |is_audited: bool| {
            let mut produce = logferry();
            produce.args([
                "produce",
                topic,
                "--brokers",
                &broker.address,
                "--format",
                "json",
            ]);
            produce
                .args(["--compression", compression, "--file"])
                .arg(&input);
            Ok::<_, anyhow::Error>(
                cost(produce.args(is_audited.then_some("--audit")))?
                    .cpu
                    .as_secs_f64(),
            )
        };
        let mut pairs = Vec::new();
        for round in 0..rounds {
            let (one, other) = (cpu(round % 2 == 0)?, cpu(round % 2 == 1)?);
            pairs.push(if round % 2 == 0 {
                (one, other)
            } else {
                (other, one)
            });
        }
        let more = Summary::of(
            pairs
                .iter()
                .map(|(audited, plain)| (audited / plain - 1.0) * 100.0),
        );
        let plain = Summary::of(
            pairs
                .iter()
                .map(|(_, plain)| plain * 1e6 / f64::from(records)),
        );
        say(&format!(
            "produce, {bytes} B, {compression}: {:.2} CPU s per million records; --audit adds {:.1} % ({:.1} to {:.1})",
            plain.median, more.median, more.least, more.most
        ))?;
    }
    Ok(())
}

/// Writes JSON objects of about this size, with one field for every 25 bytes.
fn write_events(file: &Path, bytes: u32, records: u32) -> Result<()> {
    let mut out = BufWriter::new(File::create(file)?);
    for record in 0..records {
        write!(out, r#"{{"n":{record}"#)?;
        for field in 1..bytes / 25 {
            let noise = record.wrapping_mul(2_654_435_761).rotate_left(field);
            write!(out, r#","field_{field:02}":"id-{noise:08x}""#)?;
        }
        writeln!(out, "}}")?;
    }
    Ok(out.flush()?)
}

/// Audits topics of 48 hours, each with its own dataset: from nothing, after each new window, and with nothing new.
pub(crate) fn report(options: Options, rounds: usize) -> Result<()> {
    let (broker, scratch) = (Peer::ours()?, Scratch::new("logferry-speed-")?);
    let (directory, job) = (scratch.path().display(), scratch.path().join("job.toml"));
    fs::write(
        &job,
        format!(
            "source = {{ brokers = ['{}'], topics = ['t*'] }}\noutput.dataset = '{directory}/data/{{topic}}'\n\
             grouping.keys = []\nrecords.format = 'text'\naudit.state = '{directory}/state'\n",
            broker.address
        ),
    )?;
    let runtime = tokio::runtime::Runtime::new()?;
    let client = runtime.block_on(Client::connect(ClientConfig::new(&broker.address)))?;
    let topics: Vec<TopicName> = (0..options.topics)
        .map(|n| format!("t{n}").parse())
        .collect::<Result<_, _>>()?;
    for topic in topics.iter().chain([&COUNTS_TOPIC.parse()?]) {
        runtime.block_on(client.create_topic(topic, 1, 1, &[]))?;
    }
    let rounds = i64::try_from(rounds)?;
    let first_ms = (SystemClock.now_ms() / WINDOW_MS - 1 - WINDOWS - rounds) * WINDOW_MS;
    let time = |ms| jiff::Timestamp::from_millisecond(ms).map(|time| time.to_string());
    for round in 0..=rounds {
        let windows = if round == 0 { 0 } else { WINDOWS + round - 1 }..WINDOWS + round;
        for server in 0..options.servers {
            let server = format!("web-frontend-{server}/5f3a9c1e");
            runtime.block_on(fill(&client, (&topics, &server), first_ms, windows.clone()))?;
        }
        cost(logferry().arg("load").arg(&job).arg("--create"))?;
        let from_ms = first_ms + round * WINDOW_MS;
        let mut audit = logferry();
        audit
            .arg("audit")
            .arg(&job)
            .args(["--json", "--save"])
            .arg(scratch.path().join("saved"));
        audit.args([
            "--from",
            &time(from_ms)?,
            "--to",
            &time(from_ms + WINDOWS * WINDOW_MS)?,
        ]);
        let news = if round == 0 {
            "first audit"
        } else {
            "one window later"
        };
        for what in [news, "nothing new"] {
            let Cost { wall, cpu, peak_mb } = cost(&audit)?;
            say(&format!(
                "{} topics, {what}: {wall:.1?}, {cpu:.1?} of CPU, {peak_mb} MB",
                options.topics
            ))?;
        }
    }
    Ok(())
}

/// Sends the records of these windows, then their counts in the order of time.
async fn fill(
    client: &Client,
    (topics, server): (&[TopicName], &str),
    first_ms: i64,
    windows: std::ops::Range<i64>,
) -> Result<()> {
    let producer = client.producer(ProducerConfig::default())?;
    for topic in topics {
        for index in windows.start * RECORDS_PER_WINDOW..windows.end * RECORDS_PER_WINDOW {
            let record = ProducerRecord::new(topic.clone(), "event")
                .with_timestamp_ms(first_ms + index * WINDOW_MS / RECORDS_PER_WINDOW)
                .with_header(SERVER_HEADER, Some(server.to_owned().into()))
                .with_header(SEQUENCE_HEADER, Some((index + 1).to_string().into()));
            producer.send(record).await?;
        }
    }
    let counts: TopicName = COUNTS_TOPIC.parse()?;
    for window in windows {
        let start_ms = first_ms + window * WINDOW_MS;
        for topic in topics {
            let count = json!({
                "topic": topic.as_str(), "server": server, "window_start_ms": start_ms,
                "window_end_ms": start_ms + WINDOW_MS, "count": RECORDS_PER_WINDOW, "bytes": 10,
                "closing": true, "first_sequence": window * RECORDS_PER_WINDOW + 1, "last_sequence": (window + 1) * RECORDS_PER_WINDOW,
            });
            producer
                .send(ProducerRecord::new(counts.clone(), count.to_string()))
                .await?;
        }
    }
    Ok(producer.close().await?)
}
