//! The sequences of the records that a first audit skips because they are older than `keep`.
//!
//! A producer whose timestamps are out of order may have sent such records between newer ones, so that their sequences
//! look lost. One of them counts as seen once its record is found and a count of an older window spans it.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::{ENTRY_BYTES, Ledger, ProducerKey, ProducerWindow, WindowCount};
use crate::number_set::NumberSet;
use crate::ranges::{RangeSet, around};

/// The range of each producer instance's sequences in the kept windows.
pub(crate) type KeptSequences = BTreeMap<ProducerKey, Range<u64>>;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct OlderSequences {
    /// The end of the skipped offsets that have not been searched, by partition.
    pub(crate) unsearched: BTreeMap<i32, u64>,
    /// The sequences that the counts of older windows span.
    spanned: BTreeMap<ProducerKey, RangeSet>,
    /// The part of `spanned` whose counts have a record for each sequence. No kept window may have these.
    counted: BTreeMap<ProducerKey, RangeSet>,
    /// The sequences that the search has found, and that are not yet seen.
    found: BTreeMap<ProducerKey, NumberSet>,
}

impl OlderSequences {
    pub(super) fn add_count(&mut self, id: ProducerKey, count: &WindowCount) {
        let sequences = &count.sequences;
        self.spanned.entry(id).or_default().add(sequences.clone());
        if count.foreign_sequences() == 0 {
            self.counted.entry(id).or_default().add(sequences.clone());
        }
    }

    /// Returns true if a kept window and an older one evidently have the same sequence.
    fn shows_reuse(&self, share: &ProducerWindow, seen: &NumberSet) -> bool {
        let id = &share.server;
        self.found
            .get(id)
            .is_some_and(|found| share.uses_any(found, seen))
            || self
                .counted
                .get(id)
                .is_some_and(|counted| share.has_record_in(counted))
    }

    /// Returns true if skipped records remain that could fill a gap.
    pub(crate) fn has_candidates(&self) -> bool {
        let has_records = !self.unsearched.is_empty() || !self.found.is_empty();
        has_records && !self.spanned.is_empty()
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

    /// Returns a producer instance's spanned sequences that lie among its kept ones.
    fn spanned_among(&self, id: ProducerKey, kept: &KeptSequences) -> RangeSet {
        let both = self.spanned.get(&id).zip(kept.get(&id));
        both.map(|(spanned, kept)| spanned.clone().within(kept.clone()))
            .unwrap_or_default()
    }

    pub(super) fn forget_records(&mut self) {
        self.unsearched.clear();
        self.found.clear();
    }

    pub(super) fn retain(&mut self, is_kept: impl Fn(&ProducerKey) -> bool) {
        self.spanned.retain(|id, _| is_kept(id));
        self.counted.retain(|id, _| is_kept(id));
        self.found.retain(|id, _| is_kept(id));
    }

    /// Compresses the sets, and returns their approximate size in bytes.
    pub(super) fn compact(&mut self) -> usize {
        let sets = self.spanned.values().chain(self.counted.values());
        let ranges = sets.flat_map(RangeSet::iter).count();
        let found: usize = self.found.values_mut().map(NumberSet::compact).sum();
        found + ranges * size_of::<Range<u64>>()
    }
}

impl Ledger {
    pub(crate) fn kept_sequences(&self) -> KeptSequences {
        let mut kept = KeptSequences::new();
        for share in self.windows.values().flat_map(|window| &window.shares) {
            for sequences in share.sequence_ranges() {
                kept.entry(share.server)
                    .and_modify(|known| *known = around(known.clone(), sequences.clone()))
                    .or_insert(sequences);
            }
        }
        kept
    }

    /// Returns true if a count of an older window spans an unseen sequence among the kept ones.
    pub(crate) fn has_older_gap(&self, kept: &KeptSequences) -> bool {
        self.servers.iter().any(|(id, server)| {
            let spanned = self.older.spanned_among(*id, kept);
            spanned.iter().any(|range| server.unseen(&range) > 0)
        })
    }

    /// Notes a skipped record, unless its producer instance has no kept sequence at or before it.
    pub(crate) fn add_older_record(&mut self, name: &str, sequence: u64, kept: &KeptSequences) {
        let follows = |id: &ProducerKey| kept.get(id).is_some_and(|kept| kept.start <= sequence);
        if let Some(id) = self.known_server_id(name).filter(follows) {
            self.older.found.entry(id).or_default().insert(sequence);
            self.growth += ENTRY_BYTES;
        }
    }

    /// Marks the found sequences that older counts span as seen, unless their producer instance reuses sequences.
    pub(crate) fn fill_older_gaps(&mut self, kept: &KeptSequences) {
        for share in self.windows.values().flat_map(|window| &window.shares) {
            if self.older.found.contains_key(&share.server)
                && let Some(server) = self.servers.get(&share.server)
                && self.older.shows_reuse(share, &server.seen)
            {
                self.older.found.remove(&share.server);
                // This ends the search for its sequences.
                self.older.spanned.remove(&share.server);
            }
        }
        for (id, server) in &mut self.servers {
            let spanned = self.older.spanned_among(*id, kept);
            if let Some(found) = self.older.found.get_mut(id)
                && found.count_in(&spanned) > 0
            {
                server.seen.extend(found.take_in(&spanned));
                self.growth += ENTRY_BYTES;
            }
        }
        self.older.found.retain(|_, found| found.len() > 0);
    }
}
