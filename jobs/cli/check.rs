//! `logferry check`

use std::path::PathBuf;

use clap::Args;
use loader_job::{CheckOptions, Finding};
use loader_pipeline::quantity::Period;

use super::dataset::TopicFlag;
use super::load::EngineChoice;
use super::out;
use crate::failure::{Outcome, remedy_lines};

/// Check everything that a job's loads need, and publish nothing.
///
/// It checks the job file, the Kerberos ticket, the NameNode, a write and a rename, quotas, the brokers, retention, the
/// schema registry, the next plan, the Hive or Iceberg table and the YARN client. The exit code is that of the worst failure.
#[derive(Debug, Args)]
pub(super) struct Check {
    /// Job file.
    job: PathBuf,
    #[command(flatten)]
    topics: TopicFlag,
    /// The interval between loads, which the topics' retention must outlast.
    #[arg(long, value_name = "PERIOD", default_value = "1h")]
    every: Period,
    /// The place where the tasks will run [default: yarn if the job has `[yarn]`].
    #[arg(long, value_name = "ENGINE")]
    on: Option<EngineChoice>,
    /// Print each finding as a line of JSON.
    #[arg(long)]
    json: bool,
}

impl Check {
    pub(super) async fn run(self) -> Outcome {
        let job = self.topics.open(&self.job)?;
        let mut options = CheckOptions::default();
        options.every = Some(self.every);
        options.on_yarn = self.on.map(|on| on == EngineChoice::Yarn);
        let print = |found: Finding| {
            if self.json {
                return out::json_line(&found);
            }
            let (result, check, text) = (found.result, found.check, found.text);
            out::line(&format!("{result:<8} {check:<9} {text}"))?;
            out::lines(remedy_lines(found.remedy.as_deref()).map(|line| format!("{:19}{line}", "")))
        };
        Ok(job.check(options).for_each(print).await.exit())
    }
}
