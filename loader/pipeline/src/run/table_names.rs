//! Finds the datasets of a job whose tables would get a name that another of its tables has.

use std::collections::BTreeMap;

use loader_dataset::commit::latest::latest_if_any;
use loader_dataset::manifest::Manifest;

use crate::error::{Error, NEXT_LINE, refused};
use crate::followers::iceberg::names::TableNames;
use crate::job::JobConfig;
use crate::run::session::Session;
use crate::run::targets::Target;

/// The reason for which a dataset cannot get its tables, and the lines of the job file that end it.
#[derive(Debug, Clone)]
pub struct TableClash {
    problem: String,
    remedy: String,
}

impl From<TableClash> for Error {
    fn from(clash: TableClash) -> Self {
        refused(clash.problem, clash.remedy)
    }
}

/// A table that a dataset has, or would get.
#[derive(Debug)]
struct Claim<'a> {
    location: &'a str,
    topic: &'a str,
    is_current: bool,
    has_runs: bool,
}

impl Claim<'_> {
    fn describe(&self) -> String {
        let kind = if self.is_current {
            "current-state "
        } else {
            ""
        };
        format!("the {kind}table of {}", self.topic)
    }
}

/// Returns the clash of each new dataset with such a table, by its location. A dataset with runs keeps its names.
pub async fn clashing_tables(
    session: &Session,
    targets: &[Target],
) -> BTreeMap<String, TableClash> {
    let job = session.job();

    // Only a clash is worth reading the datasets, whose tables may have older names or may not exist.
    let mut newest = BTreeMap::new();
    for claim in clashes(job, targets, &newest).into_values().flatten() {
        if let Ok(place) = session.locate(claim.location).await
            && let Ok(Some(run)) = latest_if_any(&place).await
        {
            newest.insert(claim.location, run);
        }
    }

    let mut refusals = BTreeMap::new();
    for (name, claims) in clashes(job, targets, &newest) {
        let mut new = Vec::from_iter(claims.iter().filter(|claim| !claim.has_runs));
        new.sort_by_key(|claim| !claim.is_current);
        let Some(renamed) = new.first() else { continue };

        let tables = crate::joined(claims.iter().map(Claim::describe), " and ");
        let section = if renamed.is_current {
            "current"
        } else {
            "iceberg"
        };
        let problem = format!("{tables} would have the same name, {name}");
        let mut remedy = format!(
            "add these lines to the job, with this name or another:{NEXT_LINE}[overrides.{:?}.{section}]{NEXT_LINE}table = \"{name}_2\"",
            renamed.topic
        );
        let entry = job.override_for(renamed.topic);
        if entry.is_some_and(|entry| !entry.is_for_one_topic) {
            remedy.extend([
                NEXT_LINE,
                "# This entry replaces that of the topic's pattern, so copy its keys too.",
            ]);
        }

        // A current-state table is named after its log, so a clash of the logs comes first, and its remedy ends both.
        let clash = TableClash { problem, remedy };
        for claim in new {
            let own = refusals.entry(claim.location.to_owned());
            own.or_insert_with(|| clash.clone());
        }
    }
    refusals
}

/// Returns the names that several tables claim.
fn clashes<'a>(
    job: &JobConfig,
    targets: &'a [Target],
    newest: &BTreeMap<&str, Manifest>,
) -> BTreeMap<String, Vec<Claim<'a>>> {
    let mut claims = BTreeMap::<_, Vec<_>>::new();
    for Target { location, .. } in targets {
        let Some(topic) = job.topic_in(location) else {
            continue;
        };
        let run = newest.get(location.as_str());
        let pin = run.and_then(|run| run.table.as_ref());
        let names = TableNames::of(job, topic.parse().ok().as_ref(), pin);

        let source_key = run.and_then(|run| Some(&run.schema.source_table.as_ref()?.key));
        let current = job.override_for(topic).unwrap_or(job).current.as_ref();
        let has_current = current.is_some_and(|current| current.has_table(source_key));
        for (name, is_current) in [
            (names.log, false),
            (names.current.filter(|_| has_current), true),
        ] {
            let Some(name) = name else { continue };
            claims.entry(name).or_default().push(Claim {
                location,
                topic,
                is_current,
                has_runs: run.is_some(),
            });
        }
    }
    claims.retain(|_, claims| claims.len() > 1);
    claims
}
