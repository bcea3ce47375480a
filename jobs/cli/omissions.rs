//! The reasons that a report may be incomplete: missing rights, and brokers that do not answer.

use anyhow::anyhow;
use broker_client::Client;
use broker_client::manage::{Listing, MissingRight};
use broker_client::protocol::error_code::ErrorCode;
use loader_pipeline::error::Exit;
use serde::{Serialize, Serializer};

use super::topics::topic_name;
use crate::failure::{Failure, Outcome};
use crate::stderr;

/// The most omissions that are printed.
const PRINTED: usize = 10;

/// The omissions of one report. In JSON, each is a sentence.
#[derive(Debug, Default)]
pub(super) struct Omissions(Vec<Failure>);

impl Serialize for Omissions {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(self.0.iter().map(Failure::line))
    }
}

impl Omissions {
    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns a result's value, or notes its error.
    pub(super) fn note<T>(&mut self, result: Result<T, impl Into<Failure>>) -> Option<T> {
        result.map_err(|error| self.0.push(error.into())).ok()
    }

    /// Notes a missing right for which brokers may shorten a list.
    pub(super) async fn check_rights(&mut self, client: &Client, listing: Listing) {
        let Some(Some(hidden)) = self.note(Box::pin(client.missing_right(listing)).await) else {
            return;
        };
        let noun = listing.noun();
        let flag = format!("--{}", noun.replace(' ', "-"));
        let (resource, remedy) = match hidden {
            MissingRight::Wildcard => (format!("all {noun}s"), grant(&format!("{flag} '*'"))),
            MissingRight::Named(name) => (
                format!("the {noun} `{name}`"),
                format!(
                    "remove the denial that `logferry acls list` shows, if there is one, or {}",
                    grant(&format!("{flag} '*'"))
                ),
            ),
            _ => ("the cluster".to_owned(), grant("--cluster")),
        };
        let error = anyhow!("ACLs may hide {noun}s: this user lacks Describe on {resource}");
        self.0
            .push(Failure::new(Exit::Usage, error).try_this(remedy));
    }

    /// Notes the coordinators that are missing from a list: those with `errors`, and the partitions of their
    /// `state_topic` that no broker leads.
    pub(super) async fn check_coordinators(
        &mut self,
        client: &Client,
        state_topic: &str,
        errors: Vec<broker_client::Error>,
    ) {
        self.0.extend(errors.into_iter().map(Failure::from));
        self.note(all_are_led(client, state_topic).await);
    }

    /// Fails with the first omission.
    pub(super) fn refuse(self) -> Result<(), Failure> {
        self.0.into_iter().next().map_or(Ok(()), Err)
    }

    /// Prints the omissions as warnings.
    pub(super) fn warn(&self) {
        for omission in self.0.iter().take(PRINTED) {
            super::warn(&omission.line());
            stderr::lines(crate::failure::remedy_lines(omission.remedy()));
        }
        if self.0.len() > PRINTED {
            super::warn(&format!(
                "and {} more; --json lists all",
                self.0.len() - PRINTED
            ));
        }
    }

    /// Prints the omissions, and returns a partial success if there is one.
    pub(super) fn outcome(&self) -> Outcome {
        self.warn();
        Ok((!self.is_empty()).then_some(Exit::Partial))
    }
}

fn grant(resource: &str) -> String {
    format!(
        "have an administrator run `logferry acls add --principal User:NAME --operation Describe {resource} --execute`"
    )
}

async fn all_are_led(client: &Client, state_topic: &str) -> Result<(), Failure> {
    for topic in client.topics(Some(&[topic_name(state_topic)?])).await? {
        if topic.error == Some(ErrorCode::TopicAuthorizationFailed) {
            let problem = format!(
                "a coordinator may be down unnoticed: this user lacks Describe on the topic {state_topic}"
            );
            return Err(Failure::usage(problem).try_this(grant(&format!("--topic {state_topic}"))));
        }
        if let Some(one) = topic.partitions.iter().find(|one| one.leader.is_none()) {
            let error = anyhow!(
                "a coordinator is missing: {state_topic}-{} has no leader",
                one.partition
            );
            return Err(
                Failure::new(Exit::Unavailable, error).try_this("see `logferry cluster status`")
            );
        }
    }
    Ok(())
}
