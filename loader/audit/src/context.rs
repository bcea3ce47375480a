//! The state that all topics of one audit pass share.

use std::sync::Arc;

use broker_client::protocol::ids::TopicName;
use broker_common::causes::in_full;
use loader_dataset::commit::latest::read_manifest;
use loader_dataset::layout::RunNumber;
use loader_dataset::manifest::PublishedFile;
use loader_pipeline::dataset::OpenDataset;
use loader_pipeline::job::placeholders::{ORIGINAL, placeholder};
use loader_pipeline::run::session::Session;
use loader_pipeline::run::targets::location;
use loader_store::batch_reads;
use tokio::sync::OnceCell;

use crate::clusters::Cluster;
use crate::error::Error;
use crate::ledger::{Ledger, UnreadSpan};
use crate::runs::{DatasetDigest, DatasetRuns};
use crate::scope::Scope;
use crate::settings::{AuditSettings, Question};
use crate::state::{StateDirectory, StateFile};

pub(crate) struct AuditContext {
    pub(crate) scope: Scope,
    pub(crate) question: Question,
    pub(crate) settings: AuditSettings,
    pub(crate) state: Arc<StateDirectory>,
    /// One for each cluster of the scope; `None` if it cannot be read.
    pub(crate) clusters: Vec<Option<Cluster>>,
    /// The counts that were deleted unread, with their cluster.
    pub(crate) unread: Vec<(String, UnreadSpan)>,
    /// The time since which an open transaction hides counts.
    pub(crate) counts_open_transaction_ms: Option<i64>,
    pub(crate) session: Option<Session>,
    /// The dataset that all topics share.
    pub(crate) shared: OnceCell<Arc<DatasetRuns>>,
}

impl AuditContext {
    pub(crate) fn source_id(&self) -> Option<&str> {
        self.clusters.last()?.as_ref()?.id.as_deref()
    }

    /// Returns the counts that a topic's clusters deleted unread.
    pub(crate) fn unread_counts(&self, ledger: &Ledger, former_tiers: &[&str]) -> Vec<UnreadSpan> {
        let is_tier = |name: &str| {
            former_tiers.contains(&name) || ledger.tiers.iter().any(|tier| tier.name == name)
        };
        self.unread
            .iter()
            .filter(|(cluster, _)| is_tier(cluster))
            .map(|(_, unread)| *unread)
            .collect()
    }

    /// Returns a topic's dataset, if the scope has datasets. Only the first topic of a dataset gets its error.
    pub(crate) async fn loads(
        &self,
        topic: &TopicName,
    ) -> (Option<Arc<DatasetRuns>>, Option<Error>) {
        let Some(session) = &self.session else {
            return (None, None);
        };
        let (job, mut failure) = (session.job(), None);
        let is_shared = placeholder(job).is_none();
        let read = async {
            let name = match placeholder(job) {
                Some(ORIGINAL) => self.original_name(topic).await,
                _ => Ok(topic.clone()),
            };
            let location = location(job, name.as_ref().unwrap_or(topic));
            let read = match name {
                Ok(_) => {
                    self.digest(
                        session,
                        &location,
                        StateFile::Runs((!is_shared).then_some(topic)),
                    )
                    .await
                }
                Err(error) => Err(error),
            };
            let digest = read
                .map_err(|error| failure = Some(error))
                .unwrap_or_default();
            let problem = failure.as_ref().map(|error| in_full(error));
            Arc::new(DatasetRuns {
                location,
                names_by_id: digest.names_by_id(),
                digest,
                problem,
            })
        };
        let loads = match is_shared {
            true => Arc::clone(self.shared.get_or_init(|| read).await),
            false => read.await,
        };
        (Some(loads), failure)
    }

    /// Returns the name that a topic has for its producers, according to the last cluster that has it.
    async fn original_name(&self, topic: &TopicName) -> Result<TopicName, Error> {
        let Some(cluster) = self
            .clusters
            .iter()
            .flatten()
            .rfind(|cluster| cluster.topics.contains_key(topic))
        else {
            return Ok(topic.clone());
        };
        let local = cluster.local_name(topic);
        let origin = cluster.client.topic_origin(&local).await;
        Ok(origin
            .map_err(|error| cluster.failure(topic, error))?
            .map_or(local, |origin| origin.topic))
    }

    /// Reads the list of a run's files, which the digest lacks.
    pub(crate) async fn files_of(
        &self,
        location: &str,
        run: u64,
    ) -> Result<Vec<PublishedFile>, Error> {
        let Some(session) = &self.session else {
            return Ok(Vec::new());
        };
        let failed = |error: loader_pipeline::error::Error| Error::dataset(location, error);
        let dataset = session.locate(location).await.map_err(failed)?;
        let manifest = read_manifest(&dataset, RunNumber(run)).await;
        Ok(manifest.map_err(|error| failed(error.into()))?.files)
    }

    async fn digest(
        &self,
        session: &Session,
        location: &str,
        file: StateFile<'_>,
    ) -> Result<DatasetDigest, Error> {
        let failed = |error: loader_pipeline::error::Error| Error::dataset(location, error);
        let place = session.locate(location).await.map_err(failed)?;
        let mut digest: DatasetDigest = self.state.read(file)?;
        let dataset = OpenDataset::new(session, place.clone());
        let settings = self.settings.clone();
        let update = Box::pin(async move { (digest.update(&dataset, &settings).await, digest) });
        let updated = batch_reads(&*place.store, place.layout.root(), update).await;
        let (has_changed, digest) = updated.map_err(|error| failed(error.into()))?;
        if has_changed.map_err(failed)? {
            self.state.overwrite(file, &digest)?;
        }
        Ok(digest)
    }
}
