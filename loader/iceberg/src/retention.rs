//! The snapshots that may expire, by the specification's retention policy.

use std::collections::HashSet;

use crate::metadata::{MAIN, Snapshot, TableMetadata};

const DEFAULT_MAX_AGE_MS: i64 = 5 * 86_400_000;

/// The refs and snapshots that a table no longer has to keep.
#[derive(Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Expired {
    /// The names of branches and tags.
    pub refs: Vec<String>,
    /// The ids of snapshots.
    pub snapshots: Vec<i64>,
}

impl TableMetadata {
    /// Returns false if the table forbids deleting its files, because it shares them.
    #[must_use]
    pub fn collects_garbage(&self) -> bool {
        self.property("gc.enabled").unwrap_or(true)
    }

    /// The age at which a snapshot of `main` expires.
    #[must_use]
    pub fn max_snapshot_age_ms(&self) -> i64 {
        let own = self
            .refs
            .get(MAIN)
            .and_then(|main| main.max_snapshot_age_ms);
        own.unwrap_or_else(|| self.default_snapshot_age_ms())
    }

    fn default_snapshot_age_ms(&self) -> i64 {
        self.property("history.expire.max-snapshot-age-ms")
            .unwrap_or(DEFAULT_MAX_AGE_MS)
    }

    /// Applies the retention policy. Unless the owner has set one, `main` keeps only `max_snapshots` of those before `now_ms`,
    /// and all that are younger than `min_age_ms`.
    #[must_use]
    pub fn expired_with_cap(&self, now_ms: i64, max_snapshots: usize, min_age_ms: i64) -> Expired {
        let mut expired = self.expired(now_ms, None);
        let has_policy = ["max-snapshot-age-ms", "min-snapshots-to-keep"]
            .iter()
            .any(|key| {
                self.properties
                    .contains_key(&format!("history.expire.{key}"))
            })
            || self.refs.get(MAIN).is_some_and(|main| {
                main.max_snapshot_age_ms.is_some() || main.min_snapshots_to_keep.is_some()
            });
        let mut earlier = self
            .ancestors(self.main_id())
            .filter(|one| one.timestamp_ms <= now_ms);
        if let Some(first_excess) = earlier.nth(max_snapshots).filter(|_| !has_policy) {
            let age_ms = now_ms
                .saturating_sub(first_excess.timestamp_ms)
                .max(min_age_ms);
            // Snapshots on no branch, such as staged ones, keep the usual age.
            let of_main: HashSet<_> = self
                .ancestors(self.main_id())
                .map(|one| one.snapshot_id)
                .collect();
            let capped = self.expired(now_ms, Some(age_ms)).snapshots;
            expired
                .snapshots
                .extend(capped.into_iter().filter(|id| of_main.contains(id)));
            expired.snapshots.sort_unstable();
            expired.snapshots.dedup();
        }
        expired
    }

    /// Applies the retention policy. `main_age_ms` overrides all of the table's settings for `main`, and the age of
    /// snapshots that are on no branch.
    #[must_use]
    pub fn expired(&self, now_ms: i64, main_age_ms: Option<i64>) -> Expired {
        let mut expired = Expired::default();
        if !self.collects_garbage() {
            return expired;
        }
        let max_age_ms = main_age_ms.unwrap_or_else(|| self.default_snapshot_age_ms());
        let is_younger = |snapshot: &Snapshot, age_ms: i64| {
            now_ms.saturating_sub(snapshot.timestamp_ms) < age_ms
        };
        let (mut kept, mut reached) = (HashSet::new(), HashSet::new());
        for (name, target) in &self.refs {
            let mut history: Vec<_> = self.ancestors(Some(target.snapshot_id)).collect();
            let ref_age_ms = target
                .max_ref_age_ms
                .or_else(|| self.property("history.expire.max-ref-age-ms"));
            if name != MAIN
                && history
                    .first()
                    .zip(ref_age_ms)
                    .is_some_and(|(head, age)| !is_younger(head, age))
            {
                expired.refs.push(name.clone());
                continue;
            }
            if target.kind != "branch" {
                history.truncate(1);
            }
            let least = target
                .min_snapshots_to_keep
                .or_else(|| self.property("history.expire.min-snapshots-to-keep"));
            let (least, age_ms) = match main_age_ms.filter(|_| name == MAIN) {
                Some(age_ms) => (None, age_ms),
                None => (
                    least,
                    target
                        .max_snapshot_age_ms
                        .unwrap_or_else(|| self.default_snapshot_age_ms()),
                ),
            };
            let young = history.iter().enumerate();
            let young = young
                .take_while(|(at, one)| *at < least.unwrap_or(1).max(1) || is_younger(one, age_ms));
            kept.extend(young.map(|(_, snapshot)| snapshot.snapshot_id));
            reached.extend(history.iter().map(|snapshot| snapshot.snapshot_id));
        }
        let is_kept = |snapshot: &Snapshot| match reached.contains(&snapshot.snapshot_id) {
            true => kept.contains(&snapshot.snapshot_id),
            false => is_younger(snapshot, max_age_ms),
        };
        let old = self.snapshots.iter().filter(|snapshot| !is_kept(snapshot));
        expired.snapshots = old.map(|snapshot| snapshot.snapshot_id).collect();
        expired
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Snapshots 1 to 6 were made at the times 10 to 60. Number 5 is on no branch.
    fn table(refs: &Value, properties: &Value) -> TableMetadata {
        let snapshots: Value = [(1, 0), (2, 1), (3, 2), (4, 3), (5, 4), (6, 4)]
            .into_iter()
            .map(|(id, parent)| json!({"snapshot-id": id, "parent-snapshot-id": parent, "timestamp-ms": id * 10, "manifest-list": ""}))
            .collect();
        let json = json!({
            "format-version": 2, "table-uuid": uuid::Uuid::nil(), "location": "", "last-sequence-number": 0,
            "last-updated-ms": 0, "last-column-id": 0, "current-schema-id": 0, "schemas": [{"fields": []}],
            "default-spec-id": 0, "partition-specs": [], "last-partition-id": 0, "current-snapshot-id": 6,
            "snapshots": snapshots, "refs": refs, "properties": properties,
        });
        TableMetadata::parse(json.to_string().as_bytes(), "test").unwrap()
    }

    #[test]
    fn a_cap_spares_young_and_staged_snapshots_and_yields_to_the_owner() {
        let expired = |properties: Value, min_age_ms| {
            table(&json!({}), &properties)
                .expired_with_cap(70, 1, min_age_ms)
                .snapshots
        };
        assert_eq!(expired(json!({}), 0), [1, 2, 3, 4]);
        assert_eq!(expired(json!({}), 45), [1, 2]);
        let of_refs = json!({"history.expire.max-ref-age-ms": "55"});
        assert_eq!(expired(of_refs, 0), [1, 2, 3, 4]);
        assert_eq!(
            expired(json!({"history.expire.max-snapshot-age-ms": "55"}), 0),
            [1]
        );
    }

    #[test]
    fn expiry_honours_refs_and_properties() {
        let (none, age) = (
            json!({}),
            json!({"history.expire.max-snapshot-age-ms": "25"}),
        );
        let expired = |refs: &Value, properties: &Value, age| {
            table(refs, properties).expired(70, age).snapshots
        };
        assert_eq!(expired(&none, &none, None), [0; 0]);
        assert_eq!(expired(&none, &age, None), [1, 2, 3, 4]);
        assert_eq!(expired(&none, &age, Some(0)), [1, 2, 3, 4, 5]);
        assert_eq!(
            expired(&none, &json!({"gc.enabled": "False"}), Some(0)),
            [0; 0]
        );
        let three = json!({"history.expire.min-snapshots-to-keep": "3", "history.expire.max-snapshot-age-ms": "0"});
        assert_eq!(expired(&none, &three, None), [1, 2, 5]);
        assert_eq!(expired(&none, &three, Some(0)), [1, 2, 3, 4, 5]);
        let refs = json!({
            "kept": {"type": "tag", "snapshot-id": 2},
            "old": {"type": "tag", "snapshot-id": 1, "max-ref-age-ms": 5},
            "side": {"type": "branch", "snapshot-id": 5, "min-snapshots-to-keep": 2},
        });
        assert_eq!(expired(&refs, &none, Some(0)), [0; 0]);
        let found =
            table(&refs, &json!({"history.expire.max-snapshot-age-ms": "0"})).expired(70, None);
        assert_eq!(
            (found.refs, found.snapshots),
            (vec!["old".to_owned()], vec![1, 3])
        );
    }
}
