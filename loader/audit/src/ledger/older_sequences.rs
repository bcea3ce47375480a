//! The sequences that the counts of windows older than `keep` span.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::ProducerKey;
use crate::number_set::NumberSet;
use crate::ranges::RangeSet;

/// The unused fields preserve the layout of stored ledgers.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct OlderSequences {
    #[serde(deserialize_with = "crate::state::unused")]
    _unsearched: BTreeMap<i32, u64>,
    spanned: BTreeMap<ProducerKey, RangeSet>,
    #[serde(deserialize_with = "crate::state::unused")]
    _counted: BTreeMap<ProducerKey, RangeSet>,
    #[serde(deserialize_with = "crate::state::unused")]
    _found: BTreeMap<ProducerKey, NumberSet>,
}

impl OlderSequences {
    /// Adds the span of a count. Returns true if any of it is new.
    pub(super) fn add(&mut self, id: ProducerKey, sequences: &Range<u64>) -> bool {
        let spanned = self.spanned.entry(id).or_default();
        let is_new = !spanned.covers(sequences);
        spanned.add(sequences.clone());
        is_new
    }

    /// Returns true if one of these sequences may belong to an older window.
    pub(crate) fn overlaps(&self, id: ProducerKey, sequences: &Range<u64>) -> bool {
        self.spanned
            .get(&id)
            .is_some_and(|spanned| spanned.count(sequences) > 0)
    }

    /// Returns the end of a producer instance's spanned sequences before `kept`, and their start after it.
    pub(crate) fn neighbours(
        &self,
        id: ProducerKey,
        kept: &Range<u64>,
    ) -> (Option<u64>, Option<u64>) {
        let spans = || self.spanned.get(&id).into_iter().flat_map(RangeSet::iter);
        let before = spans().take_while(|span| span.start < kept.start).last();
        let after = spans().find(|span| span.end > kept.end);
        (
            before.map(|span| span.end).filter(|end| *end < kept.start),
            after
                .map(|span| span.start)
                .filter(|start| *start > kept.end),
        )
    }

    pub(super) fn retain(&mut self, is_kept: impl Fn(&ProducerKey) -> bool) {
        self.spanned.retain(|id, _| is_kept(id));
    }

    pub(super) fn bytes(&self) -> usize {
        self.spanned.values().map(RangeSet::bytes).sum()
    }
}
