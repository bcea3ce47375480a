//! Applies `[privacy]` to the columns of a run, and keeps hashes comparable between runs.

use std::collections::BTreeSet;

use loader_dataset::DatasetLocation;
use loader_dataset::history::{RunState, Runs};
use loader_dataset::layout::RunNumber;

use super::{InferenceInput, RowFormat};
use crate::columns::{Column, KEY_FIELD, TableSchema, is_of_key};
use crate::decode::RecordPart;
use crate::error::{Error, refused};
use crate::job::{JobConfig, MaskSecret, PrivacyConfig};

impl InferenceInput<'_> {
    /// Returns true if the job has `[privacy]`, and the record's key is not hashed as a whole.
    ///
    /// A replica must go on finding its rows by the keys that it has stored. They consist of its columns, whose rules apply
    /// inside them too.
    pub(super) fn keeps_key(&self) -> bool {
        let has_plain_keys = self.pinned.is_some_and(|pinned| {
            let rules = pinned.schema.privacy.as_ref();
            rules.is_none_or(|rules| rules.keeps_key)
        });
        (self.job.privacy.as_ref())
            .is_some_and(|rules| rules.keep_key || (self.is_replica() && has_plain_keys))
    }

    /// Returns true if a current-state table finds its rows by the decoded keys of change events.
    fn is_replica(&self) -> bool {
        let (records, mut current) = (&self.job.records, self.job.current.iter());
        records.has_envelope()
            && records.key_format.is_some()
            && current.any(|current| current.key.is_empty() && !current.log_only)
    }

    fn keeps_decoded_key(&self) -> bool {
        self.job.records.key_format.is_some() && self.keeps_key()
    }

    /// Returns a rule's path, and the same inside a key that is kept, which often repeats a field of its value.
    pub(super) fn private_paths(&self, path: &str) -> Vec<String> {
        let is_repeated = self.keeps_decoded_key() && !is_of_key(path) && !path.starts_with('*');
        [path.to_owned()]
            .into_iter()
            .chain(is_repeated.then(|| format!("{KEY_FIELD}.{path}")))
            .collect()
    }

    pub(super) async fn apply_privacy(&self, found: &mut RowFormat) -> Result<(), Error> {
        let schema = &mut found.schema;
        schema.privacy = None;
        if let Some(config) = &self.job.privacy {
            let key = MaskSecret::read(config.secret().as_ref()).await?;
            let mut rules = config.rules(key.as_ref());
            rules.keeps_key = self.keeps_key();
            for paths in [&mut rules.mask, &mut rules.exclude] {
                let stated = paths.iter().flat_map(|path| self.private_paths(path));
                *paths = stated
                    .flat_map(|path| schema.aliases.spellings(&path))
                    .collect();
            }
            for column in &schema.columns {
                if let Some(alias) = rules.unequal_alias(column) {
                    return Err(refused(
                        format!(
                            "`[privacy]` treats `{}` and `{alias}` differently, but both fill column `{}`",
                            column.json_key(),
                            column.name
                        ),
                        "give both fields the same rules",
                    ));
                }
            }
            let stored = rules.stored_columns(&schema.columns);
            if let Some(declared) = &self.job.schema {
                refuse_declared(declared, &stored)?;
            }

            // The key's bytes would show what the rules take out of its column. If they take nothing, a replica goes on
            // storing them, so that an erasure by `_key` finds all events of a row.
            let is_key = |column: &&Column| is_of_key(column.json_key());
            let has_whole_key = schema
                .columns
                .iter()
                .filter(is_key)
                .eq(stored.iter().filter(is_key))
                && rules
                    .hashed_columns(&Vec::from_iter(stored.iter().filter(is_key).cloned()))
                    .is_empty();
            let stays_whole = has_whole_key
                && self.is_replica()
                && self.pinned.is_some_and(|pinned| pinned.schema.stores_key());
            schema.key &=
                !self.keeps_decoded_key() || self.job.records.key == Some(true) || stays_whole;

            schema.columns = stored;
            schema.key &= key.is_some() || rules.keeps_key;
            schema.key &= !config.exclude.iter().any(|path| path == KEY_FIELD);
            schema.privacy = Some(rules);
            schema.drop_stray_units();
        }
        let Some(pinned) = self.pinned.map(|pinned| pinned.schema) else {
            return Ok(());
        };
        refuse_other_secret(pinned, schema, self.job.privacy.as_ref())?;
        if !self.compares_older_runs
            && let Some(problem) = mixed_column(pinned, schema)
        {
            return Err(refused(
                problem,
                "run `logferry check JOB`, which names the way out",
            ));
        }
        let hashes_key = |schema: &TableSchema| {
            schema
                .privacy
                .as_ref()
                .is_some_and(|rules| rules.covers(KEY_FIELD))
        };
        if pinned.stores_key() && schema.stores_key() && hashes_key(pinned) != hashes_key(schema) {
            let (now, before) = if hashes_key(schema) {
                ("hashes", "keys")
            } else {
                ("keys", "hashes")
            };
            found.warnings.push(format!("`_key` holds {now} from this run on, and {before} in earlier runs; see `privacy.keep_key`"));
        }
        Ok(())
    }

    /// Warns of the sampled fields that have the name of a private one and, if the rules are new, of those that repeat
    /// its value.
    pub(super) async fn warn_of_private_copies(&self, found: &mut RowFormat) -> Result<(), Error> {
        let (Some(rules), Some(config)) = (&found.schema.privacy, &self.job.privacy) else {
            return Ok(());
        };
        let is_new = self
            .pinned
            .is_none_or(|pinned| pinned.schema.privacy.as_ref() != Some(rules));
        let has_fixed_path = rules.mask.iter().chain(&rules.exclude).any(|path| {
            path.strip_prefix("*.")
                .is_none_or(|rest| rest.contains('.'))
        });
        if self.is_idle() || !(is_new || has_fixed_path) {
            return Ok(());
        }
        let (mut copies, mut same_names) = (BTreeSet::new(), BTreeSet::new());
        let mut add = |json: &str| {
            let (with_name, with_value) = match is_new {
                true => rules.same_names_and_copies_in(json),
                false => (rules.same_names_in(json), Vec::new()),
            };
            same_names.extend(with_name);
            copies.extend(with_value);
        };
        self.sample_as_json(&found.format, RecordPart::Value, &mut add)
            .await?;
        for (paths, finding) in [
            (
                copies,
                "in a sample, values that `[privacy]` hides also occur in fields that are stored",
            ),
            (
                same_names,
                "in a sample, fields with the name of one that `[privacy]` hides are stored",
            ),
        ] {
            found
                .warnings
                .extend(warning_of_stored(config, finding, paths.iter()));
        }
        Ok(())
    }
}

/// Returns a warning about fields that may be private, unless the job declares them all public.
pub(super) fn warning_of_stored<'a>(
    config: &PrivacyConfig,
    finding: &str,
    paths: impl Iterator<Item = &'a String>,
) -> Option<String> {
    const MAX_NAMED: usize = 8;
    let mut paths = paths.filter(|path| !loader_rows::privacy::selects(&config.public, path));
    let named: Vec<_> = paths
        .by_ref()
        .take(MAX_NAMED)
        .map(|path| format!("`{path}`"))
        .collect();
    let more = match paths.count() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    (!named.is_empty()).then(|| {
        format!(
            "{finding}: {}{more}; mask or exclude those too, and rewind the runs that have them; if they hold nothing \
             private, list them in `privacy.public`",
            named.join(", ")
        )
    })
}

/// Compares a change of columns or rules with all runs that readers see, because the newest may lack a column or a secret.
pub(crate) async fn check_privacy_of_older_runs(
    place: &DatasetLocation,
    location: &str,
    job: &JobConfig,
    pinned: &TableSchema,
    planned: &TableSchema,
) -> Result<(), Error> {
    let is_unchanged = pinned.columns == planned.columns && pinned.privacy == planned.privacy;
    if is_unchanged || (pinned.privacy.is_none() && planned.privacy.is_none()) {
        return Ok(());
    }

    let (mut runs, mut has_seen_secret) = (Runs::of(place).await?, false);
    // The problem, and the newest run from before all that have it.
    let mut mixed = None;
    while !runs.are_all_pruned()
        && let Some((run, state)) = runs.next_after(RunNumber(0)).await?
    {
        if state != RunState::Published || !run.pins() {
            continue;
        }
        match (mixed_column(&run.schema, planned), &mut mixed) {
            (Some(problem), _) => mixed = Some((problem, None)),
            (None, Some((_, last_good))) => *last_good = last_good.or(Some(run.number)),
            (None, None) => {}
        }
        if !has_seen_secret {
            refuse_other_secret(&run.schema, planned, job.privacy.as_ref())?;
            has_seen_secret = secret_check(&run.schema).is_some();
        }
    }
    mixed.map_or(Ok(()), |(problem, last_good)| {
        let remedy = advice_on_mixed_column(job, location, last_good.unwrap_or_default());
        Err(refused(problem, remedy))
    })
}

fn advice_on_mixed_column(job: &JobConfig, location: &str, last_good: RunNumber) -> String {
    let topic = job.topic_flag(location);
    let mut advice = format!(
        "to load those records again, run `logferry rewind JOB --to {}{topic}`",
        last_good.0
    );
    if job.table().is_some() {
        advice += &format!(
            ", and after the next load `logferry maintain JOB --snapshot-age 0s{topic}`, which deletes the old files"
        );
    }
    if !job.current.iter().any(|current| current.follow_schema) {
        advice += &format!(
            "; to keep those runs, paste all that `logferry schema JOB{topic}` prints into the job, and give the column another `name` with its `field`"
        );
    }
    advice
}

fn secret_check(schema: &TableSchema) -> Option<String> {
    schema.privacy.as_ref()?.secret_check.clone()
}

/// Refuses a declared column that `[privacy]` would change.
fn refuse_declared(schema: &TableSchema, stored: &[Column]) -> Result<(), Error> {
    let changed = schema
        .columns
        .iter()
        .filter(|column| !stored.contains(column));
    let problem = |column: &Column| match stored.iter().find(|own| own.name == column.name) {
        Some(own) => format!(
            "because of `[privacy]`, column `{}` must have the type \"{}\"",
            column.name, own.column_type
        ),
        None => format!(
            "`[privacy]` excludes column `{}`; remove it from `[schema]`",
            column.name
        ),
    };
    match changed.map(problem).collect::<Vec<_>>() {
        problems if problems.is_empty() => Ok(()),
        problems => Err(Error::Config { problems }),
    }
}

fn refuse_other_secret(
    pinned: &TableSchema,
    planned: &TableSchema,
    config: Option<&PrivacyConfig>,
) -> Result<(), Error> {
    match secret_check(pinned).zip(secret_check(planned)) {
        Some((before, now)) if before != now && config.and_then(|config| config.new_secret.as_ref()) != Some(&now) => Err(Error::Refused {
            problem: "the secret of `[privacy]` differs from that of earlier runs, so equal values would get other hashes".to_owned(),
            remedy: format!("restore the secret; to change it on purpose, set `privacy.new_secret = \"{now}\"`"),
        }),
        _ => Ok(()),
    }
}

/// Describes a column that would hold values in some runs and hashes in others.
fn mixed_column(pinned: &TableSchema, planned: &TableSchema) -> Option<String> {
    let hashed = |schema: &TableSchema| -> BTreeSet<String> {
        let rules = schema.privacy.iter();
        rules
            .flat_map(|rules| rules.hashed_columns(&schema.columns))
            .collect()
    };
    let (before, now) = (hashed(pinned), hashed(planned));
    let mut changed = before.symmetric_difference(&now);
    let path = changed.find(|path| pinned.has_field(path) && planned.has_field(path))?;
    Some(match now.contains(path) {
        true => format!("`privacy.mask` hashes column `{path}`, but earlier runs hold its values"),
        false => format!(
            "earlier runs hold hashes in column `{path}`, but `privacy.mask` no longer names it"
        ),
    })
}
