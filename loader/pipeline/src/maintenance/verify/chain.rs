//! Checks I1 and I2 using only the manifests.

use std::collections::{BTreeMap, BTreeSet};

use broker_client::protocol::ids::TopicName;
use loader_dataset::layout::{REJECTED, RunNumber};
use loader_dataset::manifest::{
    AcceptedGap, FileKind, GapReason, LoadedRange, Manifest, PartitionKey, PartitionState, RunKind,
};

use crate::columns::{check_change, check_change_ignoring_case};
use crate::untaken::Kind;

/// Checks one manifest, and that it continues the previous one. `before` is `None` for the first run,
/// beside a placeholder, and after a missing or unreadable run, which is reported separately.
pub(super) fn check_chain(manifest: &Manifest, before: Option<&Manifest>) -> Vec<String> {
    let ranges = manifest.ranges.iter();
    let mut check = ChainCheck {
        manifest,
        ranges: ranges.map(|r| ((&r.topic, r.partition), r)).collect(),
        states: by_key(manifest),
        problems: Vec::new(),
    };
    check.link(before);
    check.lists();
    check.counts();
    check.ranges();
    check.files();
    // A rewind continues its target instead, which `rewinds` checks.
    if let Some(before) = before.filter(|_| !manifest.kind().is_rewind()) {
        check.contiguous(before);
        check.gaps(before);

        // A rewrite changes the columns of some runs, and leaves the manifests of the others as they were.
        let is_rewritten =
            before.rewritten || manifest.rewritten || manifest.kind() == RunKind::Rewrite;
        if before.pins()
            && !is_rewritten
            // Release 0.7.0 took a name in another case for another column.
            && check_change(&before.schema, &manifest.schema).is_err()
            && let Err(refused) = check_change_ignoring_case(&before.schema, &manifest.schema)
        {
            let refused = refused.0.iter().map(ToString::to_string);
            check.problems.extend(refused.map(|problem| {
                format!("its columns are incompatible with the previous run: {problem}")
            }));
        }
    }
    check.problems
}

struct ChainCheck<'a> {
    manifest: &'a Manifest,
    ranges: BTreeMap<(&'a TopicName, i32), &'a LoadedRange>,
    states: BTreeMap<&'a PartitionKey, &'a PartitionState>,
    problems: Vec<String>,
}

fn by_key(manifest: &Manifest) -> BTreeMap<&PartitionKey, &PartitionState> {
    manifest.partitions.iter().map(|s| (&s.key, s)).collect()
}

impl<'a> ChainCheck<'a> {
    fn add(&mut self, problem: String) {
        self.problems.push(problem);
    }

    fn link(&mut self, before: Option<&Manifest>) {
        let number = self.manifest.number;
        match self.manifest.previous {
            None if number > RunNumber(1) => {
                self.add("has no previous run, but is not the first".to_owned());
            }
            Some(named) if named.number.0.checked_add(1) != Some(number.0) => {
                let named = named.number.directory();
                self.add(format!("continues {named}, which is not the previous run"));
            }
            Some(named) if before.is_some_and(|before| before.uuid != named.uuid) => {
                self.add(format!(
                    "continues a {} that has since been replaced",
                    named.number.directory()
                ));
            }
            _ => {}
        }
    }

    /// Nothing is listed twice.
    fn lists(&mut self) {
        let manifest = self.manifest;
        if self.states.len() < manifest.partitions.len() {
            self.add("lists a partition twice (I1)".to_owned());
        }
        if self.ranges.len() < manifest.ranges.len() {
            self.add("lists two ranges of one partition (I1)".to_owned());
        }
        let mut paths = BTreeSet::new();
        for file in &manifest.files {
            if !paths.insert(&file.path) {
                self.add(format!("lists {} twice", file.path));
            }
        }
    }

    /// I2: all offsets of each range are accounted for, and the files hold the counted rows.
    fn counts(&mut self) {
        let manifest = self.manifest;
        for range in &manifest.ranges {
            let offsets = range.end.checked_sub(range.start).filter(|n| *n >= 0);
            let offsets = offsets.map_or(0, i64::cast_unsigned);
            if range.end <= range.start || range.counts.total() != offsets {
                self.add(format!(
                    "{}-{}: the counts of offsets {} to {} add up to {}, not {offsets} (I2)",
                    range.topic,
                    range.partition,
                    range.start,
                    range.end,
                    range.counts.total()
                ));
            }
        }
        let counts = manifest.counts();
        let named = manifest.untaken.total(Kind::SkippedOffsets);
        if named != counts.skipped {
            self.add(format!(
                "lists {named} skipped offsets, the ranges count {} (I2)",
                counts.skipped
            ));
        }
        let removed = manifest.converted.as_ref().map_or((0, 0), |origin| {
            (origin.removed_rows, origin.removed_rejected)
        });
        let data = counts.rows.saturating_sub(removed.0);
        let rejected = counts.rejected.saturating_sub(removed.1);
        for (kind, name, counted) in [
            (FileKind::Data, "data", data),
            (FileKind::Rejected, "rejected", rejected),
        ] {
            let files = manifest.files.iter().filter(|file| file.kind == kind);
            let rows = files.fold(0_u64, |sum, file| sum.saturating_add(file.rows));
            if rows != counted {
                self.add(format!(
                    "the {name} files hold {rows} rows, the ranges count {counted} (I2)"
                ));
            }
        }
    }

    /// The ranges match the partitions' position changes.
    fn ranges(&mut self) {
        let manifest = self.manifest;
        let mut listed = BTreeSet::new();
        for state in &manifest.partitions {
            let at = (&state.key.topic, state.key.partition);
            let range = (state.key.cluster_id == manifest.cluster_id).then(|| self.ranges.get(&at));
            let moved = match range.flatten() {
                Some(range) => (range.start, range.end),
                None => (state.end, state.end),
            };
            if moved != (state.start, state.end) {
                self.add(format!(
                    "{}: moved from {} to {}, which does not match its ranges (I1)",
                    state.key, state.start, state.end
                ));
            }
            if state.key.cluster_id == manifest.cluster_id {
                listed.insert(at);
            }
        }
        for range in &manifest.ranges {
            if !listed.contains(&(&range.topic, range.partition)) {
                self.add(format!(
                    "{}-{}: loaded but not listed (I1)",
                    range.topic, range.partition
                ));
            }
        }
    }

    /// Each file is in the directory for its kind and holds only offsets of this run's ranges.
    fn files(&mut self) {
        let manifest = self.manifest;
        for file in &manifest.files {
            let mut parts = file.path.split('/');
            if parts.any(|part| matches!(part, "" | "." | "..") || part.contains('\0')) {
                self.add(format!("{:?} is not a path inside the run", file.path));
                continue;
            }
            let is_rejected = file.path.starts_with(&format!("{REJECTED}/"));
            if is_rejected != (file.kind == FileKind::Rejected) {
                self.add(format!(
                    "{} is in the wrong directory for its kind",
                    file.path
                ));
            }
            for span in &file.ranges {
                let at = (&span.topic, span.partition);
                let range = match manifest.superseded().get(file.task as usize) {
                    Some(source) => source
                        .ranges
                        .iter()
                        .map(|r| &r.span)
                        .find(|r| (&r.topic, r.partition) == at),
                    None => self.ranges.get(&at).copied(),
                };
                if !range.is_some_and(|r| r.start <= span.start && span.end <= r.end) {
                    self.add(format!(
                        "{} is listed with offsets {} to {} of {}-{}, outside the run's range (I1)",
                        file.path, span.start, span.end, span.topic, span.partition
                    ));
                }
            }
        }
    }

    /// I1: every partition starts where the previous run ended, or at a gap that was accepted.
    fn contiguous(&mut self, before: &Manifest) {
        for old in &before.partitions {
            let now = self
                .states
                .get(&old.key)
                .copied()
                .filter(|now| now.topic_id == old.topic_id);
            let Some(now) = now.or_else(|| self.manifest.counterpart(old, before)) else {
                self.add(format!(
                    "{}: listed in {} but not in this run (I1)",
                    old.key,
                    before.number.directory()
                ));
                continue;
            };
            let gap = self.gap(old, now);
            if now.start != old.end && gap.is_none() {
                self.add(format!(
                    "{}: starts at {}, but {} ended at {} (I1)",
                    old.key,
                    now.start,
                    before.number.directory(),
                    old.end
                ));
            }
            if old.is_of_other_topic(now.topic_id)
                && gap.is_none_or(|gap| gap.reason != GapReason::TopicRecreated)
            {
                self.add(format!(
                    "{}: the topic id changed, but no gap was accepted (I6)",
                    old.key
                ));
            }
        }
    }

    fn gap(&self, old: &PartitionState, now: &PartitionState) -> Option<&'a AcceptedGap> {
        let mut gaps = self.manifest.accepted_gaps.iter();
        gaps.find(|gap| {
            (&gap.topic, gap.partition) == (&now.key.topic, now.key.partition)
                && (gap.previous_end, gap.start) == (old.end, now.start)
        })
    }

    /// Each accepted gap matches an actual jump in position.
    fn gaps(&mut self, before: &Manifest) {
        for gap in &self.manifest.accepted_gaps {
            let at = (&gap.topic, gap.partition);
            let is_at = |s: &&PartitionState| (&s.key.topic, s.key.partition) == at;
            let is_jump = self.manifest.partitions.iter().filter(is_at).any(|now| {
                let same = before.partitions.iter().filter(is_at);
                let mut earlier = same.chain(before.counterpart(now, self.manifest));
                now.start == gap.start && earlier.any(|old| old.end == gap.previous_end)
            });
            let fits = match gap.reason {
                GapReason::Retention => gap.start > gap.previous_end,
                GapReason::Truncation => gap.start <= gap.previous_end,
                GapReason::TopicRecreated => true,
            };
            if !(is_jump && fits) {
                self.problems.push(format!(
                    "{}-{}: accepts a gap from {} to {} that does not match its positions (I6)",
                    gap.topic, gap.partition, gap.previous_end, gap.start
                ));
            }
        }
    }
}
