//! Recognises a shard that still has an earlier definition, while a change reaches one shard after another.

use serde::{Deserialize, Serialize};

const MAX_DEFINITIONS: usize = 20;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ShardDefinitions {
    /// The checksum and the version of the newest definitions. The present one is last.
    history: Vec<(u32, u32)>,
    /// A shard that has had the present definition. Only its events can bring an earlier one back.
    leader: String,
    has_lagging_shard: bool,
}

impl ShardDefinitions {
    pub(crate) const fn is_empty(&self) -> bool {
        self.history.is_empty()
    }

    /// Returns the leader if other shards have differed from it, so that samples must be told apart.
    pub(crate) fn contested_leader(&self) -> Option<&str> {
        self.has_lagging_shard.then_some(&self.leader)
    }

    /// Takes a shard's definition, and returns its version if the shard lags behind.
    pub(crate) fn note_lag(&mut self, shard: &str, checksum: u32) -> Option<u32> {
        let (_, earlier) = self.history.split_last().filter(|_| shard != self.leader)?;
        let (_, version) = earlier.iter().find(|(known, _)| *known == checksum)?;
        self.has_lagging_shard = true;
        Some(*version)
    }

    pub(crate) fn adopt(&mut self, shard: &str, checksum: u32, version: u32) {
        shard.clone_into(&mut self.leader);
        self.history.retain(|(known, _)| *known != checksum);
        self.history.push((checksum, version));
        self.history
            .drain(..self.history.len().saturating_sub(MAX_DEFINITIONS));
    }
}
