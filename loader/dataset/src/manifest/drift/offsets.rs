//! Notices times that come without the offset that the earlier ones of their field had.

use std::collections::BTreeMap;

use super::{Drift, DriftKind, JudgedRun};
use crate::manifest::Manifest;

/// The one release that knew which fields were filled, but did not look at offsets.
const BUILD_WITHOUT_OFFSETS: &str = "logferry 0.10.0";

impl Drift {
    /// Counts the times without an offset in the fields whose earlier times had one.
    pub(super) fn lost_offsets(
        &self,
        judged: JudgedRun<'_>,
        base: Option<&Manifest>,
    ) -> BTreeMap<(DriftKind, String), u64> {
        let were_watched = base.is_some_and(|run| run.build != BUILD_WITHOUT_OFFSETS);
        let had_offsets = |path: &String| {
            let share = self.shares.get(path);
            let had_times =
                self.filled.contains_key(path) || share.is_some_and(|share| share.usual.values > 0);
            were_watched && had_times && !self.local_times.contains(path)
        };

        let counts = judged.fields.without_offset.iter();
        counts
            .map(|(path, count)| ((DriftKind::OffsetLost, path.clone()), *count))
            .filter(|(key, _)| had_offsets(&key.1) || self.sums.iter().any(|sum| sum.is_of(key)))
            .collect()
    }

    /// Remembers the fields whose times lack an offset now, so that an acknowledgement lasts until the offsets return.
    pub(super) fn note_local_times(
        &mut self,
        judged: JudgedRun<'_>,
        counted: &BTreeMap<(DriftKind, String), u64>,
    ) {
        let counts = judged.fields;
        self.local_times.retain(|path| {
            let values = counts.values.get(path).copied().unwrap_or(0);
            counts.without_offset.contains_key(path) || values <= judged.rules.limits.alert_records
        });

        // A few such times must not end the watch before they have raised the alert.
        for path in counts.without_offset.keys() {
            let key = (DriftKind::OffsetLost, path.clone());
            let is_raised = self
                .sums
                .iter()
                .any(|sum| sum.is_of(&key) && sum.is_raised());
            if is_raised || !counted.contains_key(&key) {
                self.local_times.insert(path.clone());
            }
        }
    }
}
