//! Mirror status, as metrics and as human-readable lines.

use std::time::Duration;

use bytesize::ByteSize;
use prometheus::Registry;

use crate::{
    metrics::{self, MirrorMetrics},
    mirrored::{MirrorReport, MirrorStatus},
};

/// The time for which a recovered partition still shows its last error.
const REMEMBERED: Duration = Duration::from_secs(600);

/// Renders the metrics of a standalone mirror in Prometheus text format, under the same names that a broker
/// uses. `per_partition` adds per-partition metrics.
#[must_use]
pub fn mirror_metrics(reports: &[MirrorReport], per_partition: bool) -> Option<String> {
    let registry = Registry::new();
    let mirrors = MirrorMetrics::new(&registry);
    observe(&mirrors, reports, per_partition);
    let copied = reports.iter().map(|report| report.copied_bytes);
    mirrors.copied_bytes.inc_by(copied.sum());
    metrics::text(&registry).ok()
}

fn partitions(reports: &[MirrorReport]) -> impl Iterator<Item = &MirrorStatus> {
    reports.iter().flat_map(|report| &report.partitions)
}

/// A promoted copy keeps its last lag, which no alert should count.
fn is_promoted(status: &MirrorStatus) -> bool {
    status.state == "promoted"
}

/// Brings the metrics of mirrors up to date.
pub(super) fn observe(metrics: &MirrorMetrics, reports: &[MirrorReport], per_partition: bool) {
    metrics.partitions.reset();
    metrics.partition_state.reset();
    metrics.partition_lag_records.reset();
    metrics.partition_lag_seconds.reset();
    metrics.partition_silent_seconds.reset();
    metrics.partition_bytes.reset();
    for status in partitions(reports) {
        metrics.partitions.with_label_values(&[status.state]).inc();
        if per_partition {
            observe_partition(metrics, status);
        }
    }
    metrics
        .active
        .set(i64::try_from(reports.len()).unwrap_or(i64::MAX));
    let failing = reports
        .iter()
        .filter(|report| report.source_error.is_some());
    metrics
        .failing_sources
        .set(i64::try_from(failing.count()).unwrap_or(i64::MAX));
    let copies = || partitions(reports).filter(|status| !is_promoted(status));
    let lag = copies().filter_map(|status| status.lag_records);
    metrics.lag_records.set(lag.fold(0, i64::saturating_add));
    let bytes: u64 = copies()
        .filter_map(|status| status.lag_bytes)
        .fold(0, u64::saturating_add);
    metrics
        .lag_bytes
        .set(i64::try_from(bytes).unwrap_or(i64::MAX));
    let ages = reports.iter().filter_map(|report| report.group_sync_age);
    let oldest = ages.max().unwrap_or_default();
    metrics.group_sync_age.set(oldest.as_secs_f64());
    let most = partitions(reports).filter_map(|status| status.lag).max();
    metrics
        .lag_seconds
        .set(most.unwrap_or_default().as_secs_f64());
}

fn observe_partition(metrics: &MirrorMetrics, status: &MirrorStatus) {
    let partition = status.partition.to_string();
    let labels = [status.topic.as_str(), &partition];
    let [topic, partition] = labels;
    let state = [topic, partition, status.state];
    metrics.partition_state.with_label_values(&state).set(1);
    if let Some(lag) = status.lag_records.filter(|_| !is_promoted(status)) {
        let records = metrics.partition_lag_records.with_label_values(&labels);
        records.set(lag);
    }
    if let Some(lag) = status.lag {
        let seconds = metrics.partition_lag_seconds.with_label_values(&labels);
        seconds.set(lag.as_secs_f64());
    }
    if let Some(silent) = status.silent {
        let seconds = metrics.partition_silent_seconds.with_label_values(&labels);
        seconds.set(silent.as_secs_f64());
    }
    let bytes = metrics.partition_bytes.with_label_values(&labels);
    bytes.inc_by(status.copied_bytes);
}

/// Renders one line per mirror, followed by one line per partition.
pub(super) fn lines(reports: &[MirrorReport], standbys: &[String]) -> String {
    let mut text: String = standbys
        .iter()
        .map(|name| format!("{name}: standing by\n"))
        .collect();
    for report in reports {
        let what = match &report.source_error {
            Some(error) => format!("source unavailable: {error}"),
            None if report.partitions.len() == 1 => "1 partition".to_owned(),
            None => format!("{} partitions", report.partitions.len()),
        };
        text.push_str(&format!("{}: {what}\n", report.name));
        for pattern in &report.unmet {
            text.push_str(&format!("{pattern} matches no topic at the source\n"));
        }
        for status in &report.partitions {
            text.push_str(&line(status));
        }
    }
    text
}

fn line(status: &MirrorStatus) -> String {
    let (topic, partition, state) = (&status.topic, status.partition, status.state);
    let mut text = format!("{topic}-{partition} {state}");
    if is_promoted(status) {
        let missing = status
            .lag_records
            .filter(|lag| *lag > 0)
            .zip(status.log_end_offset);
        text.extend(missing.map(|(lag, end)| {
            format!(
                ", offsets {end}..{} of the source were not copied",
                end + lag
            )
        }));
        return text + "\n";
    }
    if let Some(lag) = status.lag_records {
        let records = if lag == 1 { "record" } else { "records" };
        text.push_str(&format!(", {lag} {records} behind"));
    }
    if let Some(bytes) = status.lag_bytes.filter(|bytes| *bytes > 0) {
        text.push_str(&format!(" (about {})", ByteSize(bytes)));
    }
    if let Some(end) = status.log_end_offset {
        text.push_str(&format!(", next offset {end}"));
    }
    if let Some(lag) = status.lag {
        text.push_str(&format!(", {:.1} s behind", lag.as_secs_f64()));
    }
    if let Some(silent) = status.silent {
        text.push_str(&format!(", last answer {:.1} s ago", silent.as_secs_f64()));
    }
    let is_over = |since: &Duration| status.state == "following" && *since > REMEMBERED;
    if let Some((error, since)) = &status.last_error
        && !is_over(since)
    {
        // The advice of an error that is over could now do harm, such as deleting a sound copy.
        let error = match error.split_once("; ") {
            Some((cause, _)) if status.state == "following" => cause,
            _ => error,
        };
        text.push_str(&format!("; last error {} s ago: {error}", since.as_secs()));
    }
    text.push('\n');
    text
}
