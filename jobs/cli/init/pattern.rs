//! Drafts one job for all topics that match a pattern, such as a database's topics.

use std::collections::BTreeMap;

use broker_client::ClientConfig;
use broker_client::protocol::ids::TopicName;
use loader_pipeline::job::JobConfig;
use loader_pipeline::quantity::Period;
use loader_pipeline::run::targets::at_source;
use loader_pipeline::source::infer;

use super::policies::Policies;
use super::topic::TopicSettings;
use super::{Draft, Init, format_keys, job_text};
use crate::cli::columns::quoted;
use crate::cli::warn;
use crate::failure::Failure;
use crate::text::counted;

const TOPICS_PER_LINE: usize = 6;

impl Init {
    pub(super) async fn draft_for_pattern(
        &self,
        config: &ClientConfig,
        mut job: JobConfig,
    ) -> Result<Draft, Failure> {
        let session = loader_job::Job::from(job.clone()).session();
        let topics = Vec::from_iter(
            at_source(&session)
                .await?
                .found
                .into_iter()
                .flat_map(|target| target.topics),
        );
        if topics.is_empty() {
            return Err(loader_job::unmatched(&self.topic));
        }

        let client = session.client().await?;
        let mut found = Vec::new();
        for topic in &topics {
            match TopicSettings::find(&client, job.clone(), topic, self.records.format()).await {
                Ok(own) => found.push((topic, own)),
                Err(failure) if failure.exit() == loader_job::Exit::Usage => warn(&format!(
                    "{topic} gets no settings of its own; unless it is empty, give it some, or list it in `source.exclude`: {}",
                    failure.line()
                )),
                Err(failure) => return Err(failure),
            }
        }

        let is_database = self.adopt_database(&mut job, &mut found);
        for warning in infer::connector_warnings(&client, &job, &topics).await {
            warn(&warning);
        }

        let mut special = Vec::new();
        let mut preview = Vec::new();
        for (topic, own) in &found {
            for warning in &own.policies.warnings {
                warn(&format!("{topic}: {warning}"));
            }
            if own.lacks_keys {
                warn(&format!(
                    "{topic} has no keys, and keeps only its log; if columns identify a row, name them as `key` in `[overrides.\"{topic}\".current]`"
                ));
            }
            if !is_database || format_keys(&own.job.records) != format_keys(&job.records) {
                special.push((*topic, own));
            }
            preview.extend(own.preview.last().map(|line| format!("{topic}: {line}")));
        }
        let overrides = overrides_text(special);
        let excluded = topics
            .iter()
            .filter(|topic| job.source.exclude.iter().any(|name| name == topic.as_str()))
            .count();

        // Later topics probably have the format that all present ones share.
        found.dedup_by_key(|(_, own)| format_keys(&own.job.records));
        if let [(_, shared)] = &found[..] {
            job.records = shared.job.records.clone();
        }
        let policies = Policies::of(&infer::JobProposal::default(), &job, 0);
        let text = job_text(
            &self.brokers,
            config,
            &job,
            "# Loads infer the columns of each topic, also of a new one. `[overrides]` has the settings of the present topics.",
            &policies,
        );
        Ok(Draft {
            text: text + &overrides,
            contents: counted(topics.len() - excluded, "topic"),
            preview,
        })
    }

    /// Gives the job the settings of a database's tables, if there are any, and excludes the other topics.
    fn adopt_database(
        &self,
        job: &mut JobConfig,
        found: &mut Vec<(&TopicName, TopicSettings)>,
    ) -> bool {
        // Beside Debezium's events, the connector's own topics have at most Connect's envelope.
        let tables = found
            .iter()
            .map(|(_, own)| own)
            .filter(|own| own.follows_schema());
        let Some(model) = tables.max_by_key(|own| (own.job.records.envelope, !own.lacks_keys))
        else {
            return false;
        };
        job.records = model.job.records.clone();
        job.current.clone_from(&model.job.current);

        // This topic appears only with the first transaction.
        if let Some(prefix) = self
            .topic
            .strip_suffix(".*")
            .filter(|prefix| !prefix.contains(['.', '*', '?']))
        {
            job.source.exclude.push(format!("{prefix}.transaction"));
        }
        found.retain(|(topic, _)| !job.source.exclude.contains(&topic.to_string()));
        for (topic, _) in found.extract_if(.., |(_, own)| {
            own.job.records.envelope != job.records.envelope
        }) {
            warn(&format!(
                "{topic} has no events of a table; the job lists it in `source.exclude`"
            ));
            job.source.exclude.push(topic.to_string());
        }
        true
    }
}

/// Returns all of `[overrides]`. The topics of one shape share an entry. A pattern would also take in new topics, which may
/// lack its event time.
fn overrides_text(topics: Vec<(&TopicName, &TopicSettings)>) -> String {
    let mut by_shape = BTreeMap::<_, Vec<_>>::new();
    for (topic, own) in topics {
        by_shape.entry(shape(own)).or_default().push((topic, own));
    }
    let mut groups = Vec::from_iter(by_shape.into_values());
    groups.sort_by_key(|group| group.first().map(|(topic, _)| *topic));

    let mut text = String::new();
    for group in groups {
        // The topic with the oldest records has a time window that suits the others too.
        let oldest = group
            .iter()
            .max_by_key(|(_, own)| own.policies.grouping.max_past);
        let Some(((first, _), (_, model))) = group.first().zip(oldest) else {
            continue;
        };
        if group.len() == 1 {
            text += &override_text(first.as_str(), model);
            continue;
        }

        let name = format!("like {first}");
        let names = Vec::from_iter(group.iter().map(|(topic, _)| quoted(topic.as_str())));
        let lines = names
            .chunks(TOPICS_PER_LINE)
            .map(|line| format!("    {},\n", line.join(", ")));
        text += &format!(
            "\n\n[overrides.{}]\ntopics = [\n{}]",
            quoted(&name),
            String::from_iter(lines)
        );
        text += &override_text(&name, model);
    }
    text
}

/// Returns the settings in which topics must agree to share an entry.
fn shape(own: &TopicSettings) -> (String, &str, &str, usize, Period, bool) {
    let policies = &own.policies;
    (
        format_keys(&own.job.records),
        &policies.time_column,
        &policies.records,
        policies.grouping.keys.len(),
        policies.grouping.max_future,
        own.lacks_keys,
    )
}

/// Returns the tables of `[overrides]` for one entry.
fn override_text(name: &str, own: &TopicSettings) -> String {
    let Policies {
        time_column,
        window,
        other_times,
        records,
        limits,
        ..
    } = &own.policies;
    let table = format!("[overrides.{}.", quoted(name));
    let format = format_keys(&own.job.records);
    let limits = limits.replacen('[', &table, 1);
    let current = if own.lacks_keys && !own.follows_schema() {
        format!("\n{table}current]\nlog_only = true")
    } else {
        String::new()
    };
    format!("\n\n{table}grouping]\nevent_time = [{time_column}\"record timestamp\"]\n{window}{other_times}\n{table}records]\n{format}{records}{limits}{current}").trim_end().to_owned()
}
