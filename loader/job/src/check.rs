//! Checks everything that a job's loads need.

mod source;
mod store;

use loader_dataset::commit::dataset::Dataset;
use loader_dataset::commit::latest::latest_if_any;
use loader_pipeline::dataset::OpenDataset;
use loader_pipeline::error::Error;
use loader_pipeline::job::MetricsConfig;
use loader_pipeline::maintenance::status::RunLimit;
use loader_pipeline::now_ms;
use loader_pipeline::quantity::Period;
use loader_pipeline::run::load::Load;
use loader_pipeline::run::session::Session;
use loader_pipeline::run::table_names::clashing_tables;
use loader_pipeline::run::targets::{Target, at_source};
use loader_pipeline::source::infer::dropped_field_warnings_of_plan;
use loader_pipeline::tail::preview::Preview;
use serde::Serialize;

use crate::failure::Failure;
use crate::operation::{Operation, Results};
use crate::selection::select_at_source;
use crate::text::counted;
use crate::{Job, load, unmatched};

/// The result of a check that did not fail.
#[derive(Debug)]
enum CheckResult {
    Fine(String),
    Doubtful(String),
    /// The job does not use the thing.
    Unused,
}

/// The options of `logferry check`.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct CheckOptions {
    /// The interval between loads, which the topics' retention must outlast. Default: an hour.
    pub every: Option<Period>,
    /// Whether the tasks will run on YARN. Default: if the job has `[yarn]`.
    pub on_yarn: Option<bool>,
}

/// The result of one check.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct Finding {
    /// Its subject, such as `brokers`.
    pub check: String,
    /// `ok`, `warning` or `failed`.
    pub result: &'static str,
    /// The check's finding, as shown to the user.
    pub text: String,
    /// The suggested fix of a failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remedy: Option<String>,
}

type Findings<'a> = Results<'a, Finding>;

impl Findings<'_> {
    fn add_preview(&mut self, location: &str, preview: Preview, is_first_run: bool) {
        for row in preview.rows {
            self.add("rows", Ok(CheckResult::Fine(row)));
        }
        if let Some(error) = preview.refusal.filter(|_| is_first_run) {
            self.add(
                "rows",
                Err(Failure::from(error).concerning(location.to_owned())),
            );
        }
    }

    /// Reports one finding. Returns false for a failure.
    fn add(&mut self, check: &str, found: Result<CheckResult, Failure>) -> bool {
        let (result, text, remedy) = match &found {
            Ok(CheckResult::Unused) => return true,
            Ok(CheckResult::Fine(text)) => ("ok", text.clone(), None),
            Ok(CheckResult::Doubtful(text)) => ("warning", text.clone(), None),
            Err(failure) => ("failed", failure.line(), failure.remedy()),
        };
        self.report(Finding {
            check: check.to_lowercase(),
            result,
            text,
            remedy: remedy.map(str::to_owned),
        });
        found
            .map_err(|failure| self.worst.add(Err(failure)))
            .is_ok()
    }
}

impl Job {
    /// Checks the store, the source, the next plan and the tables, and publishes nothing.
    pub fn check(&self, options: CheckOptions) -> Operation<'_, Finding> {
        Operation::new(move |mut findings: Findings<'_>| async move {
            let job = &self.config;
            let session = self.without_patience().session();
            let valid = format!("{} is valid", job.name);
            findings.add("job", Ok(CheckResult::Fine(valid)));
            findings.add("spill", store::spill_directory(job));
            let has_store = store::connection(&session, &mut findings).await;
            let has_source = findings.add("brokers", source::brokers(&session).await);
            let has_schemas = findings.add("registry", source::registry(job).await);
            let targets = targets(self, &session, &mut findings, has_source).await;
            if has_store {
                store::directories(&session, &targets, &mut findings).await;
            }
            let every = options.every.unwrap_or(Period::from_ms(3_600_000));
            if has_source {
                source::retention(&session, &targets, every, &mut findings).await;
                findings.add("backup", source::backup(&session, &targets).await);
            }
            if has_source && has_schemas {
                source::connector(&session, &targets, &mut findings).await;
            }
            if has_store && has_source && has_schemas {
                for target in targets {
                    let planned =
                        match Box::pin(plan(&session, &target, every, &mut findings)).await {
                            Ok(()) => continue,
                            Err(waiting @ Error::NoRecords { .. }) => {
                                Ok(CheckResult::Fine(waiting.to_string()))
                            }
                            Err(error) => Err(Failure::from(error).concerning(target.location)),
                        };
                    findings.add("plan", planned);
                }
            }
            if options.on_yarn.unwrap_or_else(|| job.yarn.is_some()) {
                findings.add("yarn", yarn(&session).await);
            }
            if let Some(MetricsConfig { file, .. }) = &job.metrics {
                let fine = CheckResult::Fine(format!("{} can be written", file.display()));
                findings.add("metrics", load::metrics::probe(file).map(|()| fine));
            }
            Ok(findings.worst)
        })
    }
}

async fn targets(
    job: &Job,
    session: &Session,
    findings: &mut Findings<'_>,
    has_source: bool,
) -> Vec<Target> {
    if !has_source && session.job().source.has_patterns() {
        return Vec::new();
    }
    match at_source(session).await {
        Ok(mut targets) => {
            let mut clashes = clashing_tables(session, &targets.found).await;
            if let Err(failure) = select_at_source(&job.config, &mut targets, &job.topics) {
                findings.add("topics", Err(failure));
                return Vec::new();
            }
            for pattern in &targets.unmatched {
                findings.add("topics", Err(unmatched(pattern)));
            }
            for target in &targets.found {
                if let Some(clash) = clashes.remove(&target.location) {
                    findings.add("iceberg", Err(Error::from(clash).into()));
                }
            }
            targets.found
        }
        Err(error) => {
            findings.add("topics", Err(error.into()));
            Vec::new()
        }
    }
}

/// Plans the dataset's next run, and compares its columns with the tables.
async fn plan(
    session: &Session,
    target: &Target,
    every: Period,
    findings: &mut Findings<'_>,
) -> Result<(), Error> {
    let (job, location) = (
        &*session.job().of_dataset(&target.location),
        &target.location,
    );
    let dataset = OpenDataset::open(session, location).await?;
    let plan = Load::new(job, target, now_ms()).dry_run(session).await?;
    let mut text = format!("{location}: {} to load", counted(plan.offsets(), "offset"));
    if Dataset::read(&dataset.place).await?.is_none() {
        text += "; the dataset does not exist yet";
    }
    let found = match plan.left_out.first() {
        Some(left) => CheckResult::Doubtful(format!(
            "{text}; {}-{} is left out: {}",
            left.topic, left.partition, left.reason
        )),
        None => CheckResult::Fine(text),
    };
    findings.add("plan", Ok(found));
    let newest = latest_if_any(&dataset.place).await?;
    let is_first_run = !newest.as_ref().is_some_and(|run| run.pins());
    let failure = dataset
        .last_loads(newest.as_ref())
        .await
        .1
        .map(|failure| failure.to_string());
    let forecast = RunLimit::forecast(&dataset, every).await;
    let limit = RunLimit::if_near(&dataset, newest.as_ref()).await;
    for text in failure
        .into_iter()
        .chain(limit.map(|limit| limit.to_string()))
        .chain(forecast)
        .chain(newest.and_then(|run| Some(run.alert?.to_string())))
    {
        findings.add(
            "loads",
            Ok(CheckResult::Doubtful(format!("{location}: {text}"))),
        );
    }
    for fault in dataset.tolerated_faults(&plan).await? {
        findings.add(
            "dataset",
            Ok(CheckResult::Doubtful(format!("{location}: {fault}"))),
        );
    }
    let client = session.client().await?;
    for warning in dropped_field_warnings_of_plan(&client, job, &dataset.place, &plan).await {
        let text = format!("{location}: {warning}");
        findings.add("columns", Ok(CheckResult::Doubtful(text)));
    }
    match Preview::of_plan(&client, job, Some(dataset.place.clone()), plan.clone()).await {
        Ok(preview) => findings.add_preview(location, preview, is_first_run),
        Err(error) => drop(findings.add(
            "rows",
            Ok(CheckResult::Doubtful(format!(
                "{location}: {}",
                Failure::from(error).line()
            ))),
        )),
    }
    for (kind, checked) in dataset.check_tables(&plan).await? {
        let (change, warnings) = match checked {
            Ok((change, warnings)) => (Ok(CheckResult::Fine(change)), warnings),
            Err(error) => (Err(error.into()), Vec::new()),
        };
        findings.add(kind, change);
        for warning in warnings {
            findings.add(kind, Ok(CheckResult::Doubtful(warning)));
        }
    }
    Box::pin(store::export(&dataset, &plan, findings)).await;
    Ok(())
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
    Err(
        Failure::usage(format!("cannot run `{mapred} version`: {problem}")).try_this(
            "install Hadoop's client, or set `yarn.mapred` to the full path of its `mapred`",
        ),
    )
}
