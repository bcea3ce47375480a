//! Cheap checks of whether a repeated load has anything to do.

use std::collections::BTreeMap;

use broker_client::OffsetSpec;
use futures::future::BoxFuture;
use loader_dataset::commit::latest::latest_manifest;
use loader_dataset::commit::markers::write_last_checked;
use loader_dataset::manifest::Manifest;

use super::Load;
use crate::error::Error;
use crate::job::clients::isolation;
use crate::run::session::Session;

/// The ends of the logs that a load would read.
#[doc(hidden)]
#[derive(Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogEnds {
    offsets: BTreeMap<(String, i32), i64>,
}

#[doc(hidden)]
impl Load {
    /// Asks only the source. Returns `None` if it does not give the end of every log.
    pub fn log_ends<'a>(&'a self, session: &'a Session) -> BoxFuture<'a, Option<LogEnds>> {
        Box::pin(async move {
            let client = session.client().await.ok()?;
            let isolation = isolation(self.job.source.isolation);
            let mut ends = LogEnds::default();
            for topic in client.topics(Some(&self.topics)).await.ok()? {
                // The client would wait for a missing leader.
                let partitions = topic
                    .partitions
                    .iter()
                    .map(|one| one.leader.is_some().then_some(one.partition))
                    .collect::<Option<Vec<_>>>()?;
                for (partition, end) in client
                    .list_offsets(&topic.name, &partitions, OffsetSpec::Latest, isolation)
                    .await
                    .ok()?
                {
                    let end = end.ok()?;
                    ends.offsets
                        .insert((topic.name.to_string(), partition), end.offset);
                }
            }
            Some(ends)
        })
    }

    /// If a load would publish nothing, notes that for `status` and returns the newest run. It does not look at any table.
    pub fn confirm_idle<'a>(
        &'a self,
        session: &'a Session,
    ) -> BoxFuture<'a, Result<Option<Manifest>, Error>> {
        Box::pin(async move {
            // A backup records its groups even if no record is new.
            if self.job.backup.is_some() {
                return Ok(None);
            }
            let place = self.open(session).await?;
            let Some(newest) = latest_manifest(&place).await? else {
                return Ok(None);
            };
            let plan = self
                .plan_after(session, place.clone(), Some(&newest))
                .await?;
            if plan.is_worth_publishing()
                || !plan.left_out.is_empty()
                || plan.current.iter().any(|current| current.is_behind)
            {
                return Ok(None);
            }
            write_last_checked(&place, self.now_ms).await;
            Ok(Some(newest))
        })
    }
}
