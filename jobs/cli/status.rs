//! `logferry status`

use std::path::PathBuf;

use broker_client::protocol::ids::TopicName;
use broker_client::{Client, ClientConfig};
use clap::Args;
use loader_pipeline::config::JobConfig;
use loader_pipeline::layout::RunNumber;
use loader_pipeline::load::open_place;
use loader_pipeline::status::{Status, status};

use super::out::Form;
use super::{columns, load, out};
use crate::config;
use crate::failure::{Outcome, Worst};
use crate::words::counted;

/// Show the state of a job's datasets: newest run, positions, lag, and loads in progress.
#[derive(Debug, Args)]
pub(super) struct StatusCommand {
    /// Job file.
    job: PathBuf,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

impl StatusCommand {
    pub(super) async fn run(self) -> Outcome {
        let job = config::read_job(&self.job)?;
        let mut worst = Worst::default();
        let datasets = load::datasets(&job)?;
        let form = Form::new(self.json, datasets.len());
        for (location, topics) in datasets {
            worst.add(Self::one(&job, &location, &topics, form).await);
        }
        worst.outcome()
    }

    async fn one(job: &JobConfig, location: &str, topics: &[TopicName], form: Form) -> Outcome {
        let place = open_place(job, location).await?;
        let client = Client::connect(ClientConfig {
            bootstrap: job.source.brokers.clone(),
            tls: job.source.tls.clone(),
            sasl: job.source.sasl.clone(),
            ..ClientConfig::default()
        })
        .await;
        let status = status(&place, job, topics, client).await?;
        form.print(&status, || print(&status))?;
        Ok(None)
    }
}

fn print(status: &Status) -> std::io::Result<()> {
    let (location, planned) = (&status.location, time(status.planned_at_ms));
    out::line(
        &match (status.newest_run.map(RunNumber::directory), &status.rewind) {
            (None, _) => format!("{location}: no run yet"),
            (Some(newest), Some(rewind)) => format!(
                "{location}: newest {newest} planned {planned}, a rewind that took back {}",
                counted(rewind.taken_back.len(), "run")
            ),
            (Some(newest), None) => format!(
                "{location}: newest {newest} planned {planned}, {} in {}, {} rejected",
                counted(status.counts.rows, "row"),
                counted(status.files, "file"),
                status.counts.rejected
            ),
        },
    )?;
    columns::print_untaken(&status.untaken)?;
    if status.last_load_ms > status.planned_at_ms {
        out::line(&format!(
            "the last successful load, at {}, found nothing to do",
            time(status.last_load_ms)
        ))?;
    }
    if status.pruned_runs > 0 {
        out::line(&format!(
            "{} of {} runs were pruned",
            status.pruned_runs, status.runs
        ))?;
    }
    if let Some(hour) = &status.complete {
        out::line(&format!("complete up to and including {}", hour.directory))?;
    }
    let clusters = status
        .partitions
        .iter()
        .map(|partition| &partition.cluster_id);
    let has_several = clusters.clone().min() != clusters.max();
    for partition in &status.partitions {
        let cluster = if has_several {
            format!(" of cluster {}", partition.cluster_id)
        } else {
            String::new()
        };
        let log = match (partition.log_start, partition.log_end, partition.lag) {
            (Some(start), Some(end), Some(lag)) => format!("log {start} to {end}, lag {lag}"),
            _ => "log unknown".to_owned(),
        };
        let loaded = match partition.end {
            Some(end) => format!("loaded to {end}"),
            None => "not loaded yet".to_owned(),
        };
        out::line(&format!(
            "  {}-{}{cluster}: {loaded}, {log}",
            partition.topic, partition.partition
        ))?;
    }
    for left in &status.left_out {
        out::line(&format!(
            "  {}-{}: left out: {}",
            left.topic, left.partition, left.reason
        ))?;
    }
    for staging in &status.staging {
        out::line(&format!(
            "  running or waiting to be taken over: {}, lease renewed {}",
            staging.run,
            time(staging.lease_renewed_ms)
        ))?;
    }
    if let Some(error) = &status.source_error {
        out::line(&format!("the source does not respond: {error}"))?;
    }
    Ok(())
}

fn time(ms: Option<i64>) -> String {
    match ms.map(jiff::Timestamp::from_millisecond) {
        Some(Ok(time)) => time.to_string(),
        _ => "never".to_owned(),
    }
}
