//! `logferry schema`

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use loader_job::schema::{Dialect, describe};
use loader_job::selection::select_at_source;
use loader_job::unmatched;
use loader_pipeline::run::session::Session;
use loader_pipeline::run::targets::{Target, at_source, in_store};

use super::dataset::TopicFlag;
use super::{columns, out, warn};
use crate::failure::{Outcome, Worst};

/// Print the columns of a job's datasets: as the newest run has them, or as a first load would.
#[derive(Debug, Args)]
pub(super) struct Schema {
    /// Job file.
    job: PathBuf,
    #[command(flatten)]
    topics: TopicFlag,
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
        let job = self.topics.open(&self.job)?;
        let session = job.session();
        let mut targets = in_store(&session).await?;
        let mut worst = Worst::default();
        let is_stored = job.select_stored(&mut targets, None).is_ok();
        if !is_stored || targets.iter().all(|target| target.topics.is_empty()) {
            let mut at_source = at_source(&session).await?;
            select_at_source(&job.config, &mut at_source, &job.topics)?;
            at_source
                .unmatched
                .iter()
                .for_each(|pattern| worst.add(Err(unmatched(pattern))));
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
        let dialect = self.ddl.map(|engine| match engine {
            Engine::Hive => Dialect::Hive,
            Engine::Spark => Dialect::Spark,
            Engine::Trino => Dialect::Trino,
        });
        let (schema, ddl, warnings) = describe(session, &target, dialect).await?;
        for warning in warnings {
            warn(&format!("{}: {warning}", target.location));
        }
        out::verbatim(&ddl.unwrap_or_else(|| columns::as_toml(&schema)))?;
        Ok(None)
    }
}
