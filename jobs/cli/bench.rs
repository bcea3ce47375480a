//! `logferry bench`

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use loader_pipeline::error::Error;
use loader_pipeline::job::{IcebergConfig, JobConfig};
use loader_pipeline::run::bench::{Round, round};
use loader_pipeline::run::load::{Load, open_place, store_patience};
use loader_pipeline::run::session::Session;
use loader_pipeline::run::targets::at_source;

use super::dataset::TopicFlag;
use super::out;
use crate::failure::Outcome;
use crate::text::counted;
use crate::{config, shutdown};

/// Measure the CPU cost of a job's load, stage by stage, against bare decoding and encoding.
///
/// Loads the job's first topics on one thread into a temporary directory beside the dataset, and leaves the
/// dataset itself untouched. The records are held in memory: limit them with --records.
#[derive(Debug, Args)]
pub(super) struct Bench {
    /// Job file.
    job: PathBuf,
    #[command(flatten)]
    topics: TopicFlag,
    /// Maximum number of offsets to read from each partition.
    #[arg(long, default_value_t = 200_000)]
    records: u64,
    /// Number of rounds; each is printed.
    #[arg(long, default_value_t = 3)]
    rounds: u32,
    /// Print each round as a line of JSON.
    #[arg(long)]
    json: bool,
}

impl Bench {
    pub(super) async fn run(self) -> Outcome {
        let mut job = config::read_job_file(&self.job)?;
        job.engine.threads = Some(1);
        job.limits.max_offsets_per_partition = Some(self.records);
        for own in job.overrides.values_mut() {
            own.limits = job.limits.clone();
        }
        job.source.lag_group = None;
        // The temporary dataset gets a table of its own, outside the job's catalog.
        job.iceberg = job.table().map(|_| IcebergConfig::default());
        let stop = shutdown::on_signal()?;
        let session = Session::new(&job, store_patience(&job.engine, &stop));
        let mut targets = at_source(&session).await?;
        loader_job::selection::select_at_source(&job, &mut targets, &self.topics.topic)?;
        if let Some(pattern) = targets.unmatched.first() {
            return Err(loader_job::unmatched(pattern));
        }
        for target in targets.found {
            for _ in 0..self.rounds {
                let mut load = Load::new(&job, &target, loader_pipeline::now_ms());
                load.location = format!(
                    "{}.bench-{}",
                    target.location,
                    uuid::Uuid::new_v4().simple()
                );
                (load.create, load.stop) = (true, stop.clone());
                let measured = round(&load, &store_patience(&job.engine, &stop)).await;
                let removed = remove(&job, &load.location).await;
                let measured = measured?;
                removed?;
                if self.json {
                    out::json_line(&measured)?;
                } else {
                    print(&measured)?;
                }
            }
        }
        Ok(None)
    }
}

/// Deletes the output of a round.
async fn remove(job: &JobConfig, location: &str) -> Result<(), Error> {
    let place = open_place(job, location).await?;
    place.store.delete(place.layout.root()).await?;
    Ok(())
}

fn print(round: &Round) -> std::io::Result<()> {
    let per_record = |cpu: Duration| cpu.as_secs_f64() * 1e6 / (round.records.max(1) as f64);
    let share = |cpu: Duration| 100.0 * cpu.as_secs_f64() / round.load.as_secs_f64();
    let line = |name: &str, cpu: Duration| {
        out::line(&format!(
            "  {name:<26} {:>8.3} µs per record {:>6.1} %",
            per_record(cpu),
            share(cpu)
        ))
    };
    out::line(&format!(
        "{}, {} bytes of files",
        counted(round.records, "record"),
        round.bytes
    ))?;
    let stages: Duration = round.stages.values().sum();
    line("fetch (measured alone)", round.fetch)?;
    for name in ["unpack", "decode", "group", "encode"] {
        line(name, round.stages.get(name).copied().unwrap_or_default())?;
    }
    let rest = round.load.saturating_sub(stages + round.fetch);
    line("plan, store, commit", rest)?;
    line("whole load", round.load)?;
    line("pure decode", round.pure_decode)?;
    line("pure encode", round.pure_encode)?;
    out::line(&format!(
        "  {:.0} records per CPU second; the load reaches {:.2} of the pure limit",
        round.records as f64 / round.load.as_secs_f64(),
        round.share_of_limit()
    ))
}
