//! Leader election through a consumer group without topics.
//!
//! The coordinator keeps a group's leader for as long as it stays a member. A leader that is paused or cut off learns of
//! its successor late, so its work needs fencing of its own.

use super::ConsumerConfig;
use super::membership::{Generation, Membership};
use crate::{Client, Result};

/// A candidate in an election. Dropping it withdraws it in the background.
#[derive(Debug)]
pub struct Candidate {
    client: Client,
    group: String,
    membership: Membership,
    generation: Option<Generation>,
}

impl Candidate {
    /// Begins to join the group, which replaces a leader that is silent for ten seconds.
    #[must_use]
    pub fn join(client: &Client, group: &str) -> Self {
        let mut config = ConsumerConfig::new(group, []);
        config.rebalance_timeout = config.session_timeout;
        Self {
            client: client.clone(),
            group: group.to_owned(),
            membership: Membership::start(client, &config),
            generation: None,
        }
    }

    /// Waits for the next election, and returns true if this candidate has won it. A candidate takes part in elections
    /// only during this call. Cancel safe.
    ///
    /// # Errors
    /// The coordinator refuses, or does not answer until the deadline. The candidate is then withdrawn.
    pub async fn next_result(&mut self) -> Result<bool> {
        if let Some(generation) = &self.generation {
            generation.revoked.cancelled().await;
        }
        self.generation = None;
        Ok(self
            .generation
            .insert(self.membership.next().await?)
            .is_leader)
    }

    /// Begins to join the group again, as a new member, after an error has withdrawn the candidate.
    pub fn rejoin(&mut self) {
        *self = Self::join(&self.client, &self.group);
    }

    /// Leaves the group, which elects a successor at once.
    pub async fn withdraw(mut self) {
        self.membership.leave().await;
    }
}
