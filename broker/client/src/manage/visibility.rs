//! Finds out whether ACLs may shorten a list.
//!
//! A broker omits forbidden names from a list, but refuses a question about one, whether it exists or not. Its verdict
//! depends only on the ACLs that cover the name. So one name for each ACL, and one for none, stand for all names, and
//! the client need not know its principal, the super users or the broker's default.

use std::collections::BTreeMap;

use broker_protocol::error_code::ErrorCode;
use broker_protocol::ids::TopicName;
use broker_protocol::messages::DescribeTransactionsRequest;
use tracing::warn;

use super::{PatternType, ResourceType};
use crate::client::Client;
use crate::error::{Error, Result};
use crate::metadata::metadata_request;
use crate::selection::is_pattern;

/// A name, and a suffix for prefixes, that no ACL is expected to mention. The broker's log shows it in a denial.
const UNNAMED: &str = "-logferry-checks-its-rights";

/// A list that brokers filter by the user's rights.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Listing {
    /// The topics, also among a group's offsets.
    Topics,
    /// The consumer groups.
    Groups,
    /// The transactional ids.
    TransactionalIds,
}

impl Listing {
    /// Returns the word for one entry, such as `topic`.
    #[must_use]
    pub const fn noun(self) -> &'static str {
        match self {
            Self::Topics => "topic",
            Self::Groups => "group",
            Self::TransactionalIds => "transactional id",
        }
    }
}

/// The missing right for which a list may be incomplete.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum MissingRight {
    /// `Describe` on all resources of the type, `*`.
    Wildcard,
    /// `Describe` on this name, or on this prefix if `*` follows it.
    Named(String),
    /// `Describe` on the cluster, which shows all groups, and the ACLs that could hide anything else.
    Cluster,
}

impl Client {
    /// Returns `None` if this user sees the whole list, and otherwise a right that it lacks.
    ///
    /// # Errors
    /// No broker answers until the deadline.
    pub async fn missing_right(&self, listing: Listing) -> Result<Option<MissingRight>> {
        let (acls, unread) = match self.acls().await {
            Ok(acls) => (Some(acls), None),
            Err(Error::Kafka {
                code: ErrorCode::SecurityDisabled,
                ..
            }) => return Ok(None),
            Err(Error::Kafka {
                code: ErrorCode::ClusterAuthorizationFailed,
                ..
            }) => (None, Some(MissingRight::Cluster)),
            // Some authorizers keep their rules elsewhere.
            Err(Error::Kafka { .. } | Error::UnsupportedApi { .. }) => (None, None),
            Err(error) => return Err(error),
        };
        let (resource_type, longest) = match listing {
            Listing::Groups => return Ok(unread),
            Listing::Topics => (ResourceType::Topic, TopicName::MAX_LEN),
            Listing::TransactionalIds => (ResourceType::TransactionalId, usize::MAX),
        };
        if self
            .first_denied(listing, &[UNNAMED.to_owned()])
            .await?
            .is_some()
        {
            return Ok(Some(MissingRight::Wildcard));
        }
        let mut samples = BTreeMap::new();
        for acl in acls
            .into_iter()
            .flatten()
            .filter(|acl| acl.resource_type == resource_type)
        {
            if acl.pattern_type == PatternType::Prefixed {
                samples.insert(
                    acl.name
                        .chars()
                        .chain(UNNAMED.chars())
                        .take(longest)
                        .collect(),
                    acl.name + "*",
                );
            } else {
                samples.insert(acl.name.clone(), acl.name);
            }
        }
        let names: Vec<String> = samples.keys().cloned().collect();
        let denied = self.first_denied(listing, &names).await?;
        Ok(denied
            .map(|name| MissingRight::Named(samples.remove(&name).unwrap_or(name)))
            .or(unread))
    }

    /// Logs a warning for each of the [hidden patterns](Self::hidden_patterns).
    ///
    /// # Errors
    /// No broker answers until the deadline.
    pub async fn warn_of_hidden(&self, listing: Listing, patterns: &[String]) -> Result<()> {
        let noun = listing.noun();
        for pattern in self.hidden_patterns(listing, patterns).await? {
            // Servers hide this crate's other warnings by default.
            warn!(
                target: "acls",
                "ACLs may hide {noun}s that match `{pattern}`, and those are left out; have an administrator \
                 grant this user Describe on all such {noun}s, or name only the permitted ones"
            );
        }
        Ok(())
    }

    /// Returns each name or pattern, with `*` and `?`, that covers names which this user may not describe. It asks about
    /// one name for each, and so does not notice the denial of another single name.
    ///
    /// # Errors
    /// No broker answers until the deadline.
    pub async fn hidden_patterns<'a>(
        &self,
        listing: Listing,
        patterns: &'a [String],
    ) -> Result<Vec<&'a str>> {
        let mut hidden = Vec::new();
        if listing == Listing::Groups && self.missing_right(listing).await?.is_none() {
            return Ok(hidden);
        }
        // A request for a named topic fails by itself.
        for pattern in patterns
            .iter()
            .filter(|text| listing != Listing::Topics || is_pattern(text))
        {
            let sample = pattern.replacen('*', UNNAMED, 1).replace(['*', '?'], "-");
            if self.first_denied(listing, &[sample]).await?.is_some() {
                hidden.push(pattern.as_str());
            }
        }
        Ok(hidden)
    }

    async fn first_denied(&self, listing: Listing, names: &[String]) -> Result<Option<String>> {
        if listing == Listing::Topics {
            let names: Vec<TopicName> = names.iter().filter_map(|name| name.parse().ok()).collect();
            let topics = self.ask(|_| metadata_request(Some(&names))).await?.topics;
            let denied = topics
                .into_iter()
                .filter(|topic| topic.error_code == ErrorCode::TopicAuthorizationFailed.code());
            return Ok(denied
                .map(|topic| topic.name.unwrap_or_default().to_string())
                .min());
        }
        if listing == Listing::Groups {
            for name in names {
                match self.group_offsets(name).await {
                    Err(error) if error.code() == Some(ErrorCode::GroupAuthorizationFailed) => {
                        return Ok(Some(name.clone()));
                    }
                    other => other?,
                };
            }
            return Ok(None);
        }
        // Any broker will do, because it checks the right before it looks for the id.
        let request = |_| DescribeTransactionsRequest {
            transactional_ids: names.iter().map(|name| name.as_str().into()).collect(),
        };
        let ids = self.ask(request).await?.transaction_states.into_iter();
        let denied =
            ids.filter(|id| id.error_code == ErrorCode::TransactionalIdAuthorizationFailed.code());
        Ok(denied.map(|id| id.transactional_id.to_string()).min())
    }
}
