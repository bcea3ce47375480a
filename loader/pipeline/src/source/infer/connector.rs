//! Warnings about a connector whose events lack something that its database has.

use broker_client::Client;
use broker_client::protocol::ids::TopicName;
use futures::future::BoxFuture;
use loader_rows::privacy::selects;
use loader_rows::source_survey::{ColumnSign, ConnectorSurvey, SnapshotRows};

use super::InferenceInput;
use crate::decode::RecordPart;
use crate::error::{Error, chain};
use crate::job::{JobConfig, PrivacyConfig};
use crate::source::snapshot;

/// The number of columns or topics that a warning names.
const MAX_NAMES: usize = 5;

/// Samples the topics that have Debezium's events, and returns a warning for each sign that they differ from their
/// tables. Each begins with its topic, and names the remedy. A failure to sample is a warning too.
pub fn connector_warnings<'a>(
    client: &'a Client,
    job: &'a JobConfig,
    topics: &'a [TopicName],
) -> BoxFuture<'a, Vec<String>> {
    Box::pin(async move {
        let mut warnings = Vec::new();
        let mut tables = Vec::new();
        let mut snapshots = Vec::new();
        for topic in topics {
            let own = job.override_for(topic.as_str()).unwrap_or(job);
            if !own.has_change_events() || own.source.exclude.contains(&topic.to_string()) {
                continue;
            }
            let survey = match survey(client, own, topic).await {
                Ok(survey) => survey,
                Err(error) => {
                    warnings.push(format!(
                        "{topic}: cannot sample its events: {}",
                        chain(&error)
                    ));
                    continue;
                }
            };

            for (sign, mut fields) in survey.signs() {
                fields.retain(|field| is_affected(own, sign, field));
                if !fields.is_empty() {
                    warnings.push(format!("{topic}: {}", describe(sign, &listed(&fields))));
                }
            }
            tables.push(topic.as_str());
            snapshots.push(survey.snapshot);
        }

        for (whole, parts) in SnapshotRows::partitioned(&snapshots) {
            let parts = Vec::from_iter(parts.iter().filter_map(|at| tables.get(*at).copied()));
            warnings.extend(tables.get(whole).map(|topic| format!(
                "{topic}: its snapshot has the rows of {}, so it seems to be a partitioned table, and either it or its \
                 partitions get no changes. To follow it as one table, set the connector's \
                 `publish.via.partition.root=true` (for an existing publication, PostgreSQL's `publish_via_partition_root`), \
                 list the partitions in `source.exclude`, and take a blocking snapshot. To follow the partitions, list \
                 this topic there",
                listed(&parts)
            )));
        }
        warnings
    })
}

async fn survey(
    client: &Client,
    job: &JobConfig,
    topic: &TopicName,
) -> Result<ConnectorSurvey, Error> {
    let source = snapshot::take(client, job, std::slice::from_ref(topic), None, None).await?;
    let input = InferenceInput::of_new_dataset(client, job, &source)?;
    let format = input.format_with(None);
    let mut decoder = input.renderer(&format, &input.writers(&format, RecordPart::Value).await?)?;

    let mut survey = ConnectorSurvey::default();
    input
        .sample(&mut |topic, record| survey.add(record, decoder.of(topic)))
        .await?;
    Ok(survey)
}

/// Returns false if the job does not store a field, or has settled how it is read.
fn is_affected(job: &JobConfig, sign: ColumnSign, field: &str) -> bool {
    let is_excluded = |privacy: &PrivacyConfig| selects(&privacy.exclude, field);
    let is_declared = sign == ColumnSign::Base64 && job.declares(field);
    !is_declared && !job.privacy.iter().any(is_excluded)
}

fn listed(names: &[&str]) -> String {
    crate::joined_up_to(names.iter().map(|name| format!("`{name}`")), MAX_NAMES)
}

fn describe(sign: ColumnSign, fields: &str) -> String {
    match sign {
        ColumnSign::OnlyInSnapshots => format!(
            "only snapshots have values for {fields}. PostgreSQL leaves a generated column out of its changes, so a copy \
             loses its values; unless the column was dropped, list it in the connector's `column.exclude.list`, take a \
             blocking snapshot, and compute it in your queries"
        ),
        ColumnSign::FilledWithoutDefault => format!(
            "since {fields} appeared, updates of older rows have shown one and the same value there. If it comes from a \
             default that was dropped or that the events do not state, the rows without an update lack it; have the \
             connector take a blocking snapshot of the table, which needs `signal.data.collection`"
        ),
        ColumnSign::DefaultForNull => format!(
            "the converter writes a column's default where the database has null, which affects {fields}; set \
             `value.converter.replace.null.with.default=false`, or for Confluent's converters \
             `value.converter.ignore.default.for.nullables=true`, and take a blocking snapshot"
        ),
        ColumnSign::Base64 => format!(
            "the values of {fields} are base64, as JSON without schemas writes decimals and bytes, and are stored as that \
             text; set `value.converter.schemas.enable=true`, or for decimals the connector's \
             `decimal.handling.mode=string`, and take a blocking snapshot"
        ),
    }
}
