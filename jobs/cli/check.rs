//! `logferry check`

mod source;
mod store;

use std::path::PathBuf;

use clap::Args;
use loader_dataset::commit::dataset::Dataset;
use loader_pipeline::error::{Error, Exit};
use loader_pipeline::followers::hive::Shape;
use loader_pipeline::followers::iceberg;
use loader_pipeline::job::MetricsConfig;
use loader_pipeline::quantity::Period;
use loader_pipeline::run::session::Session;
use loader_pipeline::run::targets::{Target, at_source};
use loader_pipeline::source::infer::dropped_field_warnings_of_plan;
use loader_store::Patience;
use serde::Serialize;

use super::load::{self, EngineChoice};
use super::out;
use crate::config;
use crate::failure::{Failure, Outcome, Worst};
use crate::text::counted;

/// Check everything that a job's loads need, and publish nothing.
///
/// It checks the job file, the Kerberos ticket, the NameNode, a write and a rename, quotas, the brokers, retention, the
/// schema registry, the next plan, the Hive or Iceberg table and the YARN client. The exit code is that of the worst failure.
#[derive(Debug, Args)]
pub(super) struct Check {
    /// Job file.
    job: PathBuf,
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

/// The result of a check that did not fail.
#[derive(Debug)]
enum CheckResult {
    Fine(String),
    Doubtful(String),
    /// The job does not use the thing.
    Unused,
}

/// Prints findings as they are made, and keeps the worst.
#[derive(Debug)]
struct Findings {
    json: bool,
    worst: Worst,
}

#[derive(Debug, Serialize)]
struct Finding<'a> {
    check: &'a str,
    result: &'a str,
    text: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    remedy: Option<&'a str>,
}

impl Findings {
    /// Prints one finding. Returns false for a failure.
    fn add(&mut self, check: &str, found: Result<CheckResult, Failure>) -> bool {
        let (result, text, remedy) = match &found {
            Ok(CheckResult::Unused) => return true,
            Ok(CheckResult::Fine(text)) => ("ok", text.clone(), None),
            Ok(CheckResult::Doubtful(text)) => ("warning", text.clone(), None),
            Err(failure) => ("failed", failure.line(), failure.remedy()),
        };
        let exit = found.as_ref().err().map(Failure::exit);
        let printed = if self.json {
            out::json_line(&Finding {
                check,
                result,
                text: &text,
                remedy,
            })
        } else {
            let remedy = found
                .as_ref()
                .err()
                .into_iter()
                .flat_map(Failure::remedy_lines);
            let first = std::iter::once(format!("{result:<8} {check:<9} {text}"));
            out::lines(first.chain(remedy.map(|line| format!("{:19}{line}", ""))))
        };
        self.worst
            .add(printed.map(|()| exit).map_err(Failure::from));
        found.map(drop).is_ok()
    }
}

impl Check {
    pub(super) async fn run(self) -> Outcome {
        let job = config::read_job_file(&self.job)?;
        let session = Session::new(&job, Patience::default());
        let mut findings = Findings {
            json: self.json,
            worst: Worst::default(),
        };
        findings.add(
            "job",
            Ok(CheckResult::Fine(format!(
                "{} is valid",
                self.job.display()
            ))),
        );
        let has_store = store::connection(&session, &mut findings).await;
        let has_source = findings.add("brokers", source::brokers(&session).await);
        let has_schemas = findings.add("registry", source::registry(&job).await);
        let targets = targets(&session, &mut findings, has_source).await;
        if has_store {
            store::directories(&session, &targets, &mut findings).await;
        }
        if has_source {
            source::retention(&session, &targets, self.every, &mut findings).await;
        }
        if has_store && has_source && has_schemas {
            for target in targets {
                plan(&session, target, &mut findings).await;
            }
        }
        if self
            .on
            .map_or_else(|| job.yarn.is_some(), |on| on == EngineChoice::Yarn)
        {
            findings.add("yarn", yarn(&session).await);
        }
        if let Some(MetricsConfig { file, .. }) = &job.metrics {
            let probed = load::metrics::probe(file);
            findings.add(
                "metrics",
                probed.map(|()| CheckResult::Fine(format!("{} can be written", file.display()))),
            );
        }
        findings.worst.outcome()
    }
}

async fn targets(session: &Session, findings: &mut Findings, has_source: bool) -> Vec<Target> {
    if !has_source && session.job().source.has_patterns() {
        return Vec::new();
    }
    match at_source(session).await {
        Ok(targets) => {
            for pattern in &targets.unmatched {
                findings.add("topics", Err(load::unmatched(pattern)));
            }
            targets.found
        }
        Err(error) => {
            findings.add("topics", Err(error.into()));
            Vec::new()
        }
    }
}

/// Plans the dataset's next run, and compares its columns with the table.
async fn plan(session: &Session, target: Target, findings: &mut Findings) {
    let load = load::load_of(session, &target);
    let location = &load.location;
    let planned = async {
        let place = session.locate(location).await?;
        let plan = load.dry_run(session).await?;
        let new = if Dataset::read(&place).await?.is_none() {
            "; the dataset does not exist yet"
        } else {
            ""
        };
        let text = format!(
            "{location}: {} to load{new}",
            counted(plan.offsets(), "offset")
        );
        let found = match plan.left_out.first() {
            Some(left) => CheckResult::Doubtful(format!(
                "{text}; {}-{} is left out: {}",
                left.topic, left.partition, left.reason
            )),
            None => CheckResult::Fine(text),
        };
        let client = session.client().await?;
        let warnings = dropped_field_warnings_of_plan(&client, session.job(), &place, &plan).await;
        Ok::<_, Error>((
            found,
            warnings,
            Shape::of_plan(session.job(), &place, &plan)?,
            iceberg::check(session.iceberg(), &place, &plan).await,
        ))
    };
    match planned.await {
        Ok((found, warnings, shape, iceberg)) => {
            findings.add("plan", Ok(found));
            for warning in warnings {
                findings.add(
                    "columns",
                    Ok(CheckResult::Doubtful(format!("{location}: {warning}"))),
                );
            }
            let iceberg = iceberg.map(|text| text.map_or(CheckResult::Unused, CheckResult::Fine));
            findings.add("iceberg", iceberg.map_err(Failure::from));
            let table = shape.check(session.hive()).await.map_err(Failure::from);
            let table = table.map(|text| text.map_or(CheckResult::Unused, CheckResult::Fine));
            if findings.add("hive", table) {
                match shape.hive3_warnings(session.hive()).await {
                    Ok(warnings) => {
                        for warning in warnings {
                            findings.add("hive", Ok(CheckResult::Doubtful(warning)));
                        }
                    }
                    Err(error) => drop(findings.add("hive", Err(error.into()))),
                }
            }
        }
        Err(waiting @ Error::NoRecords { .. }) => {
            findings.add("plan", Ok(CheckResult::Fine(waiting.to_string())));
        }
        Err(error) => drop(findings.add(
            "plan",
            Err(Failure::from(error).concerning(location.clone())),
        )),
    }
}

/// Runs YARN's client.
async fn yarn(session: &Session) -> Result<CheckResult, Failure> {
    let yarn = session.job().yarn.clone().unwrap_or_default();
    session.clone().on_yarn()?;
    if let Some(missing) = yarn
        .files
        .iter()
        .find(|file| std::fs::File::open(file).is_err())
    {
        return Err(Failure::usage(format!("cannot read {}", missing.display()))
            .try_this("correct `yarn.files`"));
    }
    let mapred = yarn.mapred.display();
    let mut version = tokio::process::Command::new(&yarn.mapred);
    version
        .arg("version")
        .stdin(std::process::Stdio::null())
        .kill_on_drop(true);
    let problem =
        match tokio::time::timeout(std::time::Duration::from_secs(60), version.output()).await {
            Ok(Ok(output)) if output.status.success() => {
                let version = String::from_utf8_lossy(&output.stdout);
                return Ok(CheckResult::Fine(format!(
                    "{mapred} is {}",
                    version.lines().next().unwrap_or_default()
                )));
            }
            Ok(Ok(output)) => output.status.to_string(),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "it did not end within a minute".to_owned(),
        };
    Err(Failure::new(
        Exit::Usage,
        anyhow::anyhow!("cannot run `{mapred} version`: {problem}"),
    )
    .try_this("install Hadoop's client, or set `yarn.mapred` to the full path of its `mapred`"))
}
