//! `logferry mirror verify`

use broker_client::manage::Listing;
use broker_client::protocol::ids::TopicName;
use broker_client::protocol::topic_settings::MIRROR;
use broker_client::{Client, Error};
use clap::Args;
use loader_pipeline::error::Exit;
use mirror::{LARGEST_BATCH, PartitionReport, VerifyError};
use serde::Serialize;

use super::source::SourceArgs;
use crate::cli::omissions::Omissions;
use crate::cli::topics::topic_name;
use crate::cli::{Brokers, out};
use crate::failure::{Failure, Outcome};
use crate::text::counted;

/// Compare copies with their source, offset by offset.
///
/// Reads both sides up to the end of the copy, and decompresses only batches that differ. Exits with 65 if a
/// record is missing, duplicated, altered or unreadable. `--brokers` names the cluster with the copies.
#[derive(Debug, Args)]
pub(super) struct MirrorVerify {
    /// Topics to compare. Default: all copies of the source's cluster, with exit code 76 if ACLs may hide some.
    topics: Vec<String>,
    #[command(flatten)]
    copy: Brokers,
    #[command(flatten)]
    source: SourceArgs,
    /// Print one line of JSON per partition.
    #[arg(long)]
    json: bool,
}

impl MirrorVerify {
    pub(super) async fn run(self) -> Outcome {
        let copy = self.copy.connect_for(LARGEST_BATCH).await?;
        let source = self.source.connect().await?;
        if let Err(Error::UnsupportedApi { .. }) = copy.takes_mirrors().await {
            let what = "--brokers is not a logferry cluster: its copies have different offsets from their source and cannot be compared";
            return Err(Failure::usage(what).try_this(
                "read both with isolation.level=read_committed, or check that --brokers and --source are the right way round",
            ));
        }

        // A cluster that was started from a copy of another's directory has the same id, but other addresses.
        let of_copy = copy.cluster().await?;
        let of_source = source.cluster().await?;
        if of_copy.cluster_id == of_source.cluster_id && of_copy.brokers == of_source.brokers {
            return Err(
                Failure::usage("--brokers and --source are the same cluster")
                    .try_this("give --brokers the address of the cluster that has the copies"),
            );
        }

        let (mut clean, mut omissions) = (true, Omissions::default());
        if self.topics.is_empty() {
            omissions.check_rights(&copy, Listing::Topics).await;
        }
        for topic in self.chosen(&source, &copy).await? {
            let reports = mirror::verify(&source, &copy, &topic).await;
            for report in reports.map_err(incomparable)? {
                clean &= report.is_clean();
                self.print(&report)?;
            }
        }
        Ok((!clean).then_some(Exit::Data).or(omissions.outcome()?))
    }

    /// The topics that were named, or all copies.
    async fn chosen(&self, source: &Client, copy: &Client) -> Result<Vec<TopicName>, Failure> {
        if !self.topics.is_empty() {
            return self.topics.iter().map(|topic| topic_name(topic)).collect();
        }
        let cluster_id = source.cluster().await?.cluster_id.unwrap_or_default();
        let mut chosen = Vec::new();
        for topic in copy.topics(None).await? {
            let is_copy_of = copy.topic_config(&topic.name, MIRROR).await?;
            if is_copy_of.is_some_and(|id| id == cluster_id) {
                chosen.push(topic.name);
            }
        }
        if chosen.is_empty() {
            let what =
                format!("no topic at --brokers is a copy from the source cluster {cluster_id}");
            return Err(Failure::usage(what).try_this(
                "name the topics, or check that --brokers and --source are the right way round",
            ));
        }
        Ok(chosen)
    }

    fn print(&self, report: &PartitionReport) -> std::io::Result<()> {
        if self.json {
            return out::json_line(&ComparisonRow::from(report));
        }
        out::line(&sentence(report))?;
        for difference in &report.compared.differences {
            out::line(&format!("  {difference}"))?;
        }
        if report.compared.more > 0 {
            out::line(&format!("  and {} more", report.compared.more))?;
        }
        Ok(())
    }
}

fn incomparable(error: VerifyError) -> Failure {
    match error {
        VerifyError::Unanswered { side, source, .. } => {
            Failure::from(source).concerning(format!("the {side} does not respond"))
        }
        missing @ VerifyError::NoTopic { .. } => {
            Failure::new(Exit::Usage, missing).try_this("correct the name")
        }
        other => Failure::new(Exit::Data, other),
    }
}

/// `orders-0: 1200 records in 40 batches are the same (offsets 0 to 1199), 20 offsets are not copied yet`
fn sentence(report: &PartitionReport) -> String {
    let compared = &report.compared;
    let mut text = format!("{}-{}: ", report.topic, report.partition);
    if !report.is_clean() {
        text.push_str("DIFFERENCES, ");
    }
    if report.range.is_empty() {
        text.push_str("no offsets that both sides have");
    } else {
        text.push_str(&format!(
            "{}, {} are the same, of offsets {} to {}",
            counted(compared.records, "record"),
            counted(compared.batches, "batch"),
            report.range.start,
            report.range.end - 1
        ));
    }
    if compared.compacted > 0 {
        text.push_str(&format!(
            ", {} compacted away on one side",
            compared.compacted
        ));
    }
    if report.before_copy() > 0 {
        text.push_str(&format!(
            ", the copy begins {} later",
            counted(report.before_copy(), "offset")
        ));
    }
    if report.behind() > 0 {
        let verb = if report.behind() == 1 { "is" } else { "are" };
        let offsets = counted(report.behind(), "offset");
        text.push_str(&format!(", {offsets} {verb} not copied yet"));
    }
    text
}

/// A partition in JSON. `…_end` are exclusive.
#[derive(Debug, Serialize)]
struct ComparisonRow {
    topic: String,
    partition: i32,
    same: bool,
    source_start: i64,
    source_end: i64,
    copy_start: i64,
    copy_end: i64,
    records: u64,
    batches: u64,
    decompressed_batches: u64,
    compacted_records: u64,
    differences: Vec<String>,
    more_differences: u64,
}

impl From<&PartitionReport> for ComparisonRow {
    fn from(report: &PartitionReport) -> Self {
        let compared = &report.compared;
        let differences = compared.differences.iter();
        Self {
            topic: report.topic.to_string(),
            partition: report.partition,
            same: report.is_clean(),
            source_start: report.source.start,
            source_end: report.source.end,
            copy_start: report.copy.start,
            copy_end: report.copy.end,
            records: compared.records,
            batches: compared.batches,
            decompressed_batches: compared.decompressed,
            compacted_records: compared.compacted,
            differences: differences.map(ToString::to_string).collect(),
            more_differences: compared.more,
        }
    }
}
