//! The page `/audit`: saved audit reports beside this process's topics, groups and mirrors, in one file of HTML.
//!
//! The page's script draws everything from the JSON that this module embeds, and loads nothing else.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use broker_common::saved_text::without_bom;
use serde::{Deserialize, Serialize, de::IgnoredAny};
use serde_json::value::RawValue;

use super::lag::{self, ByPartition, GroupLag, LedLog};
use super::peers::PeerFigures;
use crate::cluster::topics::Topic;
use crate::{mirrored::MirrorReport, shared::Shared};

/// The value of `format` in a saved report.
pub const AUDIT_FORMAT: &str = "logferry-audit";
/// Its `version`.
pub const AUDIT_VERSION: u32 = 1;
/// The size limit of all saved reports of a page.
pub const MAX_AUDIT_BYTES: usize = 32 << 20;

/// The data of the page.
#[derive(Debug, Default, Serialize)]
pub struct AuditPage {
    generated_at_ms: i64,
    problems: Vec<String>,
    audits: Vec<Box<RawValue>>,
    cluster: Option<ClusterSection>,
}

#[derive(Debug, Default, Serialize)]
struct ClusterSection {
    topics: Vec<TopicRow>,
    groups: Vec<GroupLag>,
    mirrors: Vec<MirrorRow>,
}

#[derive(Debug, Serialize)]
struct TopicRow {
    topic: String,
    partitions: usize,
    records: Option<i64>,
    bytes: u64,
}

#[derive(Debug, Serialize)]
struct MirrorRow {
    source: String,
    topic: Option<String>,
    state: &'static str,
    lag_records: Option<i64>,
    error: Option<String>,
}

impl AuditPage {
    /// Creates an empty page.
    #[must_use]
    pub fn new(now_ms: i64) -> Self {
        Self {
            generated_at_ms: now_ms,
            ..Self::default()
        }
    }

    /// Adds a report that `logferry audit --save` wrote.
    ///
    /// # Errors
    /// Fails if the text is something else. The error quotes none of it.
    pub fn add_report(&mut self, json: &str) -> io::Result<()> {
        #[derive(Deserialize)]
        struct Kind {
            format: String,
            version: u32,
            #[serde(rename = "topics")]
            _topics: Vec<IgnoredAny>,
        }
        let foreign =
            || io::Error::other("it is not a report of `logferry audit --save`, version 1");
        let json = without_bom(json);
        let kind = serde_json::from_str::<Kind>(json).ok();
        kind.filter(|kind| kind.format == AUDIT_FORMAT && kind.version == AUDIT_VERSION)
            .ok_or_else(foreign)?;
        self.audits.push(RawValue::from_string(json.to_owned())?);
        Ok(())
    }

    /// Adds one row for each mirrored topic, and one for each source that fails.
    pub fn add_mirrors(&mut self, reports: &[MirrorReport]) {
        let rows = &mut self.cluster.get_or_insert_default().mirrors;
        for report in reports {
            let row = |topic, state, error| MirrorRow {
                source: report.name.clone(),
                topic,
                state,
                lag_records: None,
                error,
            };
            let error = report.source_error.iter().cloned();
            rows.extend(error.map(|error| row(None, "source unavailable", Some(error))));
            let mut topics = BTreeMap::new();
            for status in &report.partitions {
                let new = || row(Some(status.topic.to_string()), status.state, None);
                let row = topics.entry(&status.topic).or_insert_with(new);
                if let Some(lag) = status.lag_records {
                    row.lag_records = Some(lag.saturating_add(row.lag_records.unwrap_or(0)));
                }
                if status.state != "following" {
                    row.state = status.state;
                    row.error = status.last_error.as_ref().map(|(error, _)| error.clone());
                }
            }
            rows.extend(topics.into_values());
        }
    }

    /// Returns the HTML.
    #[must_use]
    pub fn html(&self) -> String {
        // Without `<`, no text can end the element that holds the data.
        let data = serde_json::to_string(self).unwrap_or_default();
        include_str!("audit/page.html")
            .replacen("/*STYLE*/", include_str!("audit/page.css"), 1)
            .replacen("/*SCRIPT*/", include_str!("audit/page.js"), 1)
            .replacen("/*DATA*/", &data.replace('<', r"\u003c"), 1)
    }

    /// Gathers a broker's page. Blocks on the disk.
    pub(super) fn of_broker(shared: &Shared) -> Self {
        let mut page = Self::new(shared.clock.now_ms());
        page.add_saved(&shared.config.admin_audits);
        let peers = PeerFigures::collect(shared);
        page.problems.extend(peers.silent.iter().map(|id| {
            format!("broker {id} did not answer, so its groups and its bytes are missing")
        }));
        let mut topics = shared.topics.all();
        topics.retain(|topic| !topic.is_internal());
        let logs = lag::logs(shared, topics.iter());
        page.cluster = Some(ClusterSection {
            topics: topic_rows(&topics, &logs, &peers),
            groups: lag::of_groups(shared, peers.commits),
            mirrors: Vec::new(),
        });
        page.add_mirrors(&shared.mirrors.claims.reports(page.generated_at_ms));
        page.add_copies(&topics, &logs);
        page
    }

    /// Adds one row for each copy that no mirror of this process reports.
    fn add_copies(&mut self, topics: &[Arc<Topic>], logs: &ByPartition<LedLog>) {
        let rows = &mut self.cluster.get_or_insert_default().mirrors;
        let reported: BTreeSet<_> = rows.iter().filter_map(|row| row.topic.clone()).collect();
        for topic in topics
            .iter()
            .filter(|topic| !reported.contains(topic.name.as_str()))
        {
            let Some(source) = &topic.mirror else {
                continue;
            };
            let of_partitions = topic
                .indexes()
                .map(|index| logs.get(&(topic.name.to_byte_string(), index))?.freshness);
            let freshness = of_partitions.min().flatten().unwrap_or_default();
            let is_stale = freshness.is_stale(self.generated_at_ms);
            rows.push(MirrorRow {
                source: format!("cluster {}", source.cluster_id),
                topic: Some(topic.name.to_string()),
                state: match is_stale {
                    _ if topic.config.mirror_paused => "paused",
                    true => "stale",
                    false => "current",
                },
                lag_records: None,
                error: is_stale.then(|| match freshness.time_ms() {
                    Some(time_ms) => format!(
                        "may lack the records of the last {} s",
                        (self.generated_at_ms - time_ms) / 1000
                    ),
                    None => "no mirror reports on it".to_owned(),
                }),
            });
        }
    }

    fn add_saved(&mut self, files: &[PathBuf]) {
        let mut room = MAX_AUDIT_BYTES;
        for file in files {
            let json = read(file, room).inspect(|json| room -= json.len());
            if let Err(error) = json.and_then(|json| self.add_report(&json)) {
                let file = file.display();
                self.problems.push(format!(
                    "cannot show {file} of `broker.admin_audits`: {error}"
                ));
            }
        }
    }
}

fn read(file: &Path, most: usize) -> io::Result<String> {
    // Opening a pipe would block.
    if !std::fs::metadata(file)?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    let mut json = Vec::new();
    std::fs::File::open(file)?
        .take(most as u64 + 1)
        .read_to_end(&mut json)?;
    if json.len() > most {
        let limit = MAX_AUDIT_BYTES >> 20;
        return Err(io::Error::other(format!(
            "the reports together exceed {limit} MiB"
        )));
    }
    String::from_utf8(json).map_err(|_| io::Error::other("it is not UTF-8"))
}

/// Counts each partition once, at its leader. The records are unknown if a leader does not answer.
fn topic_rows(
    topics: &[Arc<Topic>],
    logs: &ByPartition<LedLog>,
    peers: &PeerFigures,
) -> Vec<TopicRow> {
    let rows = topics.iter().map(|topic| {
        let own = topic
            .online()
            .filter(|partition| partition.leads())
            .map(|partition| partition.reader().size_in_bytes());
        TopicRow {
            topic: topic.name.to_string(),
            partitions: topic.indexes().len(),
            records: topic
                .indexes()
                .map(|index| {
                    logs.get(&(topic.name.to_byte_string(), index))
                        .map(|log| log.end - log.start)
                })
                .sum(),
            bytes: own
                .chain(peers.bytes.get(topic.name.as_str()).copied())
                .sum(),
        }
    });
    rows.collect()
}
