//! The columns of a dataset: as its newest run has them, or as a first load would.

use futures::future::BoxFuture;
use loader_dataset::commit::latest::latest_if_any;
use loader_pipeline::columns::TableSchema;
use loader_pipeline::followers::hive::{Shape, ddl};
use loader_pipeline::now_ms;
use loader_pipeline::run::load::Load;
use loader_pipeline::run::session::Session;
use loader_pipeline::run::targets::Target;
use loader_pipeline::source::infer::{dropped_field_warnings, dropped_field_warnings_of_plan};

use crate::failure::Failure;
pub use loader_pipeline::followers::hive::ddl::Dialect;

/// The columns, the statements that create their table if a dialect was given, and any warnings.
type Description = (TableSchema, Option<String>, Vec<String>);

pub fn describe<'a>(
    session: &'a Session,
    target: &'a Target,
    dialect: Option<Dialect>,
) -> BoxFuture<'a, Result<Description, Failure>> {
    Box::pin(async move {
        let (job, place) = (
            &*session.job().of_dataset(&target.location),
            session.locate(&target.location).await?,
        );
        if job.table().is_some() && dialect.is_some() {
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
            let plan = Load::new(job, target, now_ms()).dry_run(session).await?;
            let client = session.client().await?;
            let warnings = dropped_field_warnings_of_plan(&client, job, &place, &plan).await;
            (Shape::of_plan(job, &place, &plan), warnings, plan.schema)
        };
        let statements = dialect.map(|dialect| shape.map(|shape| ddl::statements(&shape, dialect)));
        Ok((schema, statements.transpose()?, warnings))
    })
}
