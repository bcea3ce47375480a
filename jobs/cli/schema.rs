//! `logferry schema`

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use loader_dataset::commit::latest::latest_if_any;
use loader_pipeline::followers::hive::Shape;
use loader_pipeline::followers::hive::ddl::{Dialect, statements};
use loader_pipeline::run::session::Session;
use loader_pipeline::run::targets::{Target, at_source, in_store};
use loader_pipeline::source::infer::{dropped_field_warnings, dropped_field_warnings_of_plan};
use loader_store::Patience;

use super::{columns, load, out, warn};
use crate::config;
use crate::failure::{Failure, Outcome, Worst};

/// Print the columns of a job's datasets: those of the newest run, or those that a first load would have.
#[derive(Debug, Args)]
pub(super) struct Schema {
    /// Job file.
    job: PathBuf,
    /// Print the statements that create a table in this engine, instead of the job file's `[schema]`.
    #[arg(long, value_name = "ENGINE")]
    ddl: Option<Engine>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Engine {
    Hive,
    Spark,
    Trino,
}

impl Schema {
    pub(super) async fn run(self) -> Outcome {
        let session = Session::new(&config::read_job_file(&self.job)?, Patience::default());
        let mut targets = in_store(&session).await?;
        let mut worst = Worst::default();
        if targets.iter().all(|target| target.topics.is_empty()) {
            let at_source = at_source(&session).await?;
            at_source
                .unmatched
                .iter()
                .for_each(|pattern| worst.add(Err(load::unmatched(pattern))));
            targets = at_source.found;
        }
        let are_several = targets.len() > 1;
        for target in targets {
            if are_several && self.ddl.is_none() {
                out::line(&format!("# {}", target.location))?;
            }
            worst.add(self.one(&session, target).await);
        }
        worst.outcome()
    }

    async fn one(&self, session: &Session, target: Target) -> Outcome {
        let (job, place) = (session.job(), session.locate(&target.location).await?);
        if job.iceberg.is_some() && self.ddl.is_some() {
            return Err(Failure::usage(
                "the job's loads create its Iceberg table themselves, so it needs no statements",
            )
            .try_this("leave out --ddl; `logferry docs tables` shows how to read the table"));
        }
        let newest = latest_if_any(&place).await?.filter(|run| run.pins());
        let (shape, warnings, schema) = if let Some(run) = newest {
            let warnings = dropped_field_warnings(&run.schema, &run.untaken);
            (Shape::of_run(job, &place, &run), warnings, run.schema)
        } else {
            let plan = load::load_of(session, &target).dry_run(session).await?;
            let client = session.client().await?;
            let warnings = dropped_field_warnings_of_plan(&client, job, &place, &plan).await;
            (Shape::of_plan(job, &place, &plan), warnings, plan.schema)
        };
        for warning in warnings {
            warn(&format!("{}: {warning}", target.location));
        }
        out::verbatim(&match self.ddl {
            None => columns::as_toml(&schema),
            Some(Engine::Hive) => statements(&shape?, Dialect::Hive),
            Some(Engine::Spark) => statements(&shape?, Dialect::Spark),
            Some(Engine::Trino) => statements(&shape?, Dialect::Trino),
        })?;
        Ok(None)
    }
}
