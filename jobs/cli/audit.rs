//! `logferry audit`

mod json;
mod metrics;
mod text;

use std::io;
use std::path::{Path, PathBuf};

use clap::Args;
use loader_audit::{Question, Scope, Summary, TopicReport, Verdict, audit};
use loader_pipeline::error::Exit;
use loader_pipeline::job::AuditConfig;
use loader_pipeline::quantity::Period;
use logferry_common::position::time_or_day;

use self::json::{JsonPrinter, SavedReport};
use self::metrics::Metrics;
pub(super) use self::text::{print_findings, print_summary, print_topic};
use super::Brokers;
use super::dataset::TopicFlag;
use crate::failure::{Failure, Outcome, Worst};
use crate::{atomic_write, config, shutdown};

/// Show whether each hour is complete, by comparing the producers' counts with the brokers and the dataset.
///
/// Exits with 0 if all is complete, with 76 if records or counts are still expected, and with 65 if records are
/// missing or cannot be accounted for. See `logferry docs audit`.
#[derive(Debug, Args)]
pub(super) struct Audit {
    #[command(flatten)]
    subject: AuditTarget,
    /// Report on this hour or day only: `dt=2026-11-30/hour=13`, `2026-11-30T13` or `2026-11-30`, in the job's time zone.
    #[arg(long, conflicts_with_all = ["from", "to"])]
    hour: Option<String>,
    /// Start of the report: an RFC 3339 time, a time before now such as -6h, or a day in UTC [default: 48 hours before its end].
    #[arg(long, value_name = "TIME", value_parser = time_or_day, allow_hyphen_values = true)]
    from: Option<jiff::Timestamp>,
    /// End of the report, exclusive [default: the newest window].
    #[arg(long, value_name = "TIME", value_parser = time_or_day, allow_hyphen_values = true)]
    to: Option<jiff::Timestamp>,
    /// List the numbers of each window.
    #[arg(long)]
    windows: bool,
    /// Print the report as JSON, on one line.
    #[arg(long)]
    json: bool,
    /// Also write the report as a web page.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Also write the report for a broker's page /audit (`broker.admin_audits`).
    #[arg(long, value_name = "FILE")]
    save: Option<PathBuf>,
    /// Also write metrics in Prometheus' text format.
    #[arg(long, value_name = "FILE")]
    metrics: Option<PathBuf>,
    /// Audit again at this interval until SIGTERM, and print only the verdicts. This measures the delays.
    #[arg(long, value_name = "PERIOD", value_parser = interval)]
    every: Option<Period>,
}

/// The arguments that name the subject of an audit.
#[derive(Debug, Args)]
pub(super) struct AuditTarget {
    /// A job file, or a topic or a pattern of topics. Without a job, only the cluster at --brokers is audited.
    #[arg(value_name = "JOB|TOPIC")]
    name: String,
    #[command(flatten)]
    topics: TopicFlag,
    #[command(flatten)]
    brokers: Brokers,
    /// Length of a window, instead of `audit.window` [default: 10m].
    #[arg(long, value_name = "PERIOD")]
    window: Option<Period>,
    /// Time within which a window's records are expected after its end, instead of `audit.grace` [default: 5m].
    #[arg(long, value_name = "PERIOD")]
    grace: Option<Period>,
    /// Age of the oldest window, instead of `audit.keep` [default: 3d].
    #[arg(long, value_name = "PERIOD")]
    keep: Option<Period>,
    /// Directory of the audit's state, instead of `audit.state` [default: below ~/.local/state/logferry].
    #[arg(long, value_name = "DIRECTORY")]
    state: Option<PathBuf>,
}

impl AuditTarget {
    pub(super) fn open(&self) -> Result<Scope, Failure> {
        Ok(self.whole_scope()?.reporting_on(&self.topics.topic))
    }

    fn whole_scope(&self) -> Result<Scope, Failure> {
        if !self.is_job() {
            let config = self.overriding(AuditConfig::default());
            return Ok(Scope::for_topic(
                &self.name,
                self.brokers.config()?,
                config,
            )?);
        }
        let mut job = config::read_job_file(Path::new(&self.name))?;
        job.audit = Some(self.overriding(job.audit.take().unwrap_or_default()));
        Ok(Scope::for_job(&job)?)
    }

    fn is_job(&self) -> bool {
        let path = Path::new(&self.name);
        let is_toml = path
            .extension()
            .is_some_and(|end| end.eq_ignore_ascii_case("toml"));
        is_toml || self.name.contains('/') || path.is_file()
    }

    fn overriding(&self, mut config: AuditConfig) -> AuditConfig {
        config.window = self.window.unwrap_or(config.window);
        config.grace = self.grace.unwrap_or(config.grace);
        config.keep = self.keep.unwrap_or(config.keep);
        config.state = self.state.clone().or(config.state);
        config
    }
}

impl Audit {
    pub(super) async fn run(self) -> Outcome {
        let mut scope = self.subject.open()?;
        let question = Question {
            windows: self.windows,
            ..self.question(&mut scope)?
        };
        let Some(every) = self.every else {
            return self.once(&scope, question).await;
        };
        let stop = shutdown::on_signal()?;
        let repeating = async {
            loop {
                let next = tokio::time::sleep(every.as_duration());
                match self.once(&scope, question).await {
                    Err(failure) if failure.exit() == Exit::Usage => return Err(failure),
                    Err(failure) => failure.print(),
                    Ok(_) => {}
                }
                next.await;
            }
        };
        stop.run_until_cancelled(repeating)
            .await
            .unwrap_or(Ok(None))
    }

    fn question(&self, scope: &mut Scope) -> Result<Question, Failure> {
        match (&self.hour, self.from, self.to) {
            (Some(hour), ..) => Ok(scope.select_hour(hour)?),
            (None, Some(from), Some(to)) if to <= from => {
                Err(Failure::usage("--to must be after --from"))
            }
            (None, from, to) => Ok(Question {
                from_ms: from.map(|time| time.as_millisecond()),
                to_ms: to.map(|time| time.as_millisecond()),
                windows: false,
            }),
        }
    }

    async fn once(&self, scope: &Scope, question: Question) -> Outcome {
        let mut document = self.json.then(JsonPrinter::default);
        let mut saved = (self.html.is_some() || self.save.is_some()).then(SavedReport::default);
        let mut metrics = self.metrics.as_ref().map(|_| Metrics::new(scope.name()));
        let mut each = |topic: TopicReport| -> io::Result<()> {
            match &mut document {
                Some(document) => document.print_topic(&topic)?,
                None if self.every.is_none() => print_topic(&topic)?,
                None => {}
            }
            metrics.iter_mut().for_each(|metrics| metrics.add(&topic));
            saved.as_mut().map_or(Ok(()), |saved| saved.add(topic))
        };
        let summary = audit(scope, question, &mut each).await?;
        match document {
            Some(document) => document.print_end(&summary)?,
            None => print_summary(&summary)?,
        }
        let mut worst = Worst::default();
        if let Some((file, metrics)) = self.metrics.as_ref().zip(metrics) {
            worst.add(write("--metrics", file, &metrics.text(&summary)));
        }
        if let Some(saved) = saved {
            let report = saved.json(&summary)?;
            if let Some(file) = &self.save {
                worst.add(write("--save", file, &report));
            }
            if let Some(file) = &self.html {
                let mut page = broker_server::AuditPage::new(summary.audited_at_ms);
                page.add_report(&report)?;
                worst.add(write("--html", file, &page.html()));
            }
        }
        outcome(summary, worst)
    }
}

/// Returns the exit status of an audit.
pub(super) fn outcome(summary: Summary, mut worst: Worst) -> Outcome {
    worst.add(Ok(match summary.verdict {
        Verdict::Complete => None,
        Verdict::NotYet => Some(Exit::Partial),
        Verdict::Unproven | Verdict::Missing => Some(Exit::Data),
    }));
    for error in summary.errors {
        worst.add(Err(error.into()));
    }
    worst.outcome()
}

fn write(flag: &str, file: &Path, text: &str) -> Outcome {
    atomic_write::file(file, text)
        .map(|()| None)
        .map_err(|error| {
            Failure::new(Exit::Usage, error)
                .concerning(format!("cannot write {}", file.display()))
                .try_this(format!(
                    "give {flag} a file in a directory that this user may write to"
                ))
        })
}

/// Parses the time between two audits.
pub(super) fn interval(text: &str) -> Result<Period, String> {
    let period = text.parse::<Period>().map_err(|error| error.to_string())?;
    let is_usual = (Period::from_ms(100)..=Period::days(1)).contains(&period);
    is_usual
        .then_some(period)
        .ok_or_else(|| "expected a period from 100ms to 1d".to_owned())
}
