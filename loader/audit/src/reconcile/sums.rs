//! Adds up the numbers of windows. Names are attached only to the sums that a report shows.

use std::ops::Range;

use super::tier_offsets::OffsetsByTier;
use crate::ledger::{Ledger, ProducerKey};
use crate::report::{ServerNumbers, Span, TierNumbers};

/// The maximum number of producer instances that a span lists.
const MAX_SERVERS: usize = 20;

pub(super) struct WindowTotals {
    pub(super) time: Range<i64>,
    pub(super) produced: u64,
    pub(super) bytes: u64,
    pub(super) tiers: Vec<TierNumbers>,
    /// The records that each producer instance counted, and those in the first tier. Sorted.
    pub(super) servers: Vec<(ProducerKey, u64, u64)>,
}

impl WindowTotals {
    pub(super) fn new(time: Range<i64>, holdings: &OffsetsByTier<'_>) -> Self {
        Self {
            time,
            produced: 0,
            bytes: 0,
            tiers: vec![TierNumbers::default(); holdings.tiers.len()],
            servers: Vec::new(),
        }
    }

    pub(super) fn reset(&mut self, time: Range<i64>) {
        (self.time, self.produced, self.bytes) = (time, 0, 0);
        self.tiers.fill_with(TierNumbers::default);
        self.servers.clear();
    }

    pub(super) fn add(&mut self, other: &Self) {
        self.produced = self.produced.saturating_add(other.produced);
        self.bytes = self.bytes.saturating_add(other.bytes);
        for (own, other) in self.tiers.iter_mut().zip(&other.tiers) {
            own.add(other);
        }
        for &(id, produced, present) in &other.servers {
            let index = self.servers.partition_point(|(known, ..)| *known < id);
            match self
                .servers
                .get_mut(index)
                .filter(|(known, ..)| *known == id)
            {
                Some(own) => *own = (id, own.1.saturating_add(produced), own.2 + present),
                None => self.servers.insert(index, (id, produced, present)),
            }
        }
    }

    /// Returns the span, without tiers if they have nothing to show.
    pub(super) fn span(&self, ledger: &Ledger, holdings: &OffsetsByTier<'_>) -> Span {
        let mut servers: Vec<_> = self.servers.iter().collect();
        servers.sort_by_key(|(_, produced, present)| produced == present);
        let named = servers
            .iter()
            .take(MAX_SERVERS)
            .filter_map(|&&(id, produced, present)| {
                let server = ledger.servers.get(&id)?.name.clone();
                Some(ServerNumbers {
                    server,
                    produced,
                    present,
                })
            });
        let is_empty = self.produced == 0
            && self
                .tiers
                .iter()
                .all(|tier| *tier == TierNumbers::default());
        Span {
            from_ms: self.time.start,
            to_ms: self.time.end,
            produced: self.produced,
            bytes: self.bytes,
            tiers: if is_empty {
                Vec::new()
            } else {
                self.named_tiers(holdings)
            },
            servers: named.collect(),
            servers_left_out: servers.len().saturating_sub(MAX_SERVERS),
            ..Span::default()
        }
    }

    pub(super) fn span_with_tiers(&self, ledger: &Ledger, holdings: &OffsetsByTier<'_>) -> Span {
        Span {
            tiers: self.named_tiers(holdings),
            ..self.span(ledger, holdings)
        }
    }

    fn named_tiers(&self, holdings: &OffsetsByTier<'_>) -> Vec<TierNumbers> {
        let named = |(numbers, (_, name)): (&TierNumbers, (&str, &str))| TierNumbers {
            tier: name.to_owned(),
            ..*numbers
        };
        self.tiers.iter().zip(holdings.hops()).map(named).collect()
    }
}
