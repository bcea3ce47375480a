//! An erasure in all of a job's datasets, and the choice among the tables of a database.

use broker_common::sync::Mutex;
use loader_pipeline::dataset::OpenDataset;
use loader_pipeline::error::{Error, Exit};
use loader_pipeline::joined;
use loader_pipeline::run::targets::{Target, in_store};

use crate::failure::{Failure, Outcome};
use crate::operation::{Operation, Report};
use crate::text::counted;
use crate::{Erasure, ErasureReport, Job};

/// The words before `id` that do not say what kind of thing it identifies.
const VAGUE_QUALIFIERS: [&str; 9] = [
    "entity", "external", "item", "object", "parent", "record", "row", "source", "target",
];

/// The location of a dataset, and the number of its rows and rejected records that match; `None` if its search has failed.
type Matches = (String, Option<u64>);

impl Job {
    /// Removes rows from the datasets. It fails unless it has searched everything, and has found each field somewhere.
    ///
    /// Each table of a database numbers its own rows. So if a field such as `id` matches in several, it changes nothing
    /// unless [`Self::topics`] chooses among them.
    pub fn erase(&self, erasure: Erasure) -> Operation<'_, Report<ErasureReport>> {
        Operation::new(move |mut results| async move {
            let datasets = self.datasets(None).await?;
            self.add_awaited(&mut results.worst).await?;
            if self.topics.is_empty() {
                self.warn_of_excluded().await;
            }

            let may_need_choice = self.topics.is_empty()
                && datasets.iter().filter(|(_, one)| is_of_table(one)).count() > 1
                && !has_one_meaning(&erasure);
            if may_need_choice && !erasure.dry_run {
                self.require_one_table(&erasure, &datasets).await?;
            }

            let (erasure, unknown) = (&erasure, &Mutex::new(erasure.fields.clone()));
            let matches = &Mutex::new(Vec::new());
            let erase = |target: Target, dataset| async move {
                let report = erasure.run(&dataset).await;
                let lacked = report.as_ref().map_or(&[][..], |it| &it.unknown_fields);
                unknown.lock().retain(|field| lacked.contains(field));
                matches.lock().extend(matches_of(&target, &report));
                let report = report?;
                let outcome = outcome_of_erasure(&report, !erasure.dry_run);
                Ok((report, outcome))
            };
            let mut worst = self.in_turn("erase from", datasets, results, erase).await;

            if may_need_choice && let Some(refusal) = self.demand_choice(&matches.lock()) {
                let remedy = refusal.remedy().unwrap_or_default();
                tracing::warn!("{}; {remedy}", refusal.line());
            }
            if let Some(field) = unknown.lock().first() {
                worst.add(Err(Failure::usage(format!("no row has the field `{field}`")).try_this(
                    "check --field, also its case; `logferry schema JOB` lists the columns; if the job's Protobuf schema lacks the field, see `logferry docs erasure`; if it is only rare, add it to `records.rare_fields`",
                )));
            }
            Ok(worst)
        })
    }

    /// Counts the matches, and fails if there may be some in several datasets.
    async fn require_one_table(
        &self,
        erasure: &Erasure,
        datasets: &[(Target, OpenDataset)],
    ) -> Result<(), Failure> {
        let mut preview = erasure.clone();
        preview.dry_run = true;

        let mut matches = Vec::new();
        for (target, dataset) in datasets {
            matches.extend(matches_of(target, &preview.run(dataset).await));
            self.progress.end_steps();
        }
        self.demand_choice(&matches).map_or(Ok(()), Err)
    }

    /// Returns a refusal if one dataset has matches and another may have some. The one that fails may be the one meant.
    fn demand_choice(&self, matches: &[Matches]) -> Option<Failure> {
        let describe = |(location, count): &Matches| {
            let name = self.config.topic_in(location).unwrap_or(location);
            match count {
                Some(count) => format!("{} in {name}", counted(*count, "row")),
                None => format!("an unknown number in {name}"),
            }
        };
        let has_any = matches.iter().any(|(_, count)| count.is_some());
        (has_any && matches.len() > 1).then(|| {
            Failure::usage(format!(
                "the values match in several tables, where they may stand for different things: {}",
                joined(matches.iter().map(describe), ", ")
            ))
            .try_this("to erase, name each table that you mean with --topic, or all of them with --topic '*'")
        })
    }

    /// Warns of each dataset that an erasure skips because `source.exclude` lists its topics.
    async fn warn_of_excluded(&self) {
        let mut all = self.clone();
        if std::mem::take(&mut all.config.source.exclude).is_empty() {
            return;
        }
        let (Ok(own), Ok(all)) = (
            in_store(&self.without_patience().session()).await,
            in_store(&all.without_patience().session()).await,
        ) else {
            return;
        };
        for other in all
            .iter()
            .filter(|other| own.iter().all(|own| own.location != other.location))
        {
            tracing::warn!(
                "{} is not searched, because `source.exclude` has its topics",
                other.location
            );
        }
    }
}

fn matches_of(target: &Target, report: &Result<ErasureReport, Error>) -> Option<Matches> {
    let count = report
        .as_ref()
        .ok()
        .map(|found| found.rows.max(found.exported_rows) + found.rejected);
    (count != Some(0)).then(|| (target.location.clone(), count))
}

/// Returns true if a dataset holds the rows of a database's table, or the changes to them.
fn is_of_table(dataset: &OpenDataset) -> bool {
    let job = dataset.session.job();
    job.current.is_some() || job.records.has_envelope()
}

/// Returns true if the matches concern the same person or thing in every table.
fn has_one_meaning(erasure: &Erasure) -> bool {
    let is_unique = |value: &String| value.contains('@') || uuid::Uuid::try_parse(value).is_ok();
    erasure.values.iter().all(is_unique) || erasure.fields.iter().all(|field| names_its_kind(field))
}

/// Returns true for a field such as `user_id` or `customerId`, but not for `id`.
fn names_its_kind(path: &str) -> bool {
    let name = path.rsplit('.').next().unwrap_or(path);
    let qualifier = ["_id", "_ID", "Id", "ID"]
        .into_iter()
        .find_map(|suffix| name.strip_suffix(suffix))
        .filter(|word| name.contains('_') || word.contains(char::is_lowercase));
    qualifier.is_some_and(|word| {
        word.contains(char::is_alphabetic) && !VAGUE_QUALIFIERS.contains(&&*word.to_lowercase())
    })
}

/// An erasure succeeds only if it has searched and judged everything.
fn outcome_of_erasure(report: &ErasureReport, execute: bool) -> Outcome {
    let files = counted(report.damaged_files.len(), "missing or damaged file");
    if report.missing_runs > 0 {
        let runs = counted(report.missing_runs, "missing run");
        let error = anyhow::anyhow!("cannot search {runs} and {files}");
        return Err(Failure::new(Exit::Data, error).try_this(
            "the other runs were searched; restore what `logferry verify` names, or give it up with `logferry prune JOB --missing`, then erase again",
        ));
    }
    if let Some(first) = report.damaged_files.first() {
        let error = anyhow::anyhow!("cannot search {files}, such as {first}");
        return Err(Failure::new(Exit::Data, error).try_this(
            "restore what `logferry verify` names, then erase again; without a backup, delete the damaged data files and `logferry rewind` to a run before their rows",
        ));
    }
    let leaves_rows = execute && (report.unjudged > 0 || report.unfinished_loads > 0);
    Ok((leaves_rows || report.other_secrets > 0 || report.is_unconfirmed).then_some(Exit::Partial))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_qualified_id_or_a_unique_value_means_the_same_in_every_table() {
        let uuid = "0b9d1c9e-54a4-4a2e-9d5b-7c1f3a6e8b20";
        for (fields, values, is_same) in [
            (
                &["user_id", "key.customerId", "USER_ID"][..],
                &["1"][..],
                true,
            ),
            (&["id", "email"], &[uuid, "ann@example.org"], true),
            (&["id"], &["1", uuid], false),
            (&["user_id", "id"], &["1"], false),
            (&["_id"], &["1"], false),
            (&["_key"], &["1"], false),
            (&["key.ID"], &["1"], false),
            (&["PAID"], &["1"], false),
            (&["parentId"], &["1"], false),
            (&["name"], &["Rose"], false),
        ] {
            let erasure = Erasure::new(fields, values);
            assert_eq!(has_one_meaning(&erasure), is_same, "{fields:?}");
        }
    }
}
