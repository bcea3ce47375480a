//! Drafts the job that backs up a cluster's topics. It samples no record, because it decodes none.

use broker_client::ClientConfig;
use loader_pipeline::job::JobConfig;
use loader_pipeline::run::targets::at_source;

use super::{Draft, ICEBERG, Init, cluster_keys};
use crate::cli::columns::quoted;
use crate::failure::Failure;
use crate::text::counted;

impl Init {
    pub(super) async fn draft_backup(
        &self,
        config: &ClientConfig,
        job: JobConfig,
    ) -> Result<Draft, Failure> {
        let session = loader_job::Job::from(job.clone()).session();
        let topics = at_source(&session).await?.found.len();
        if topics == 0 {
            return Err(loader_job::unmatched(&self.topic));
        }

        let (cluster, security) = cluster_keys(&self.brokers, config, &job);
        let text = format!(
            include_str!("backup.toml.in"),
            cluster = cluster,
            topic = quoted(&self.topic),
            security = security,
            dataset = quoted(&job.output.dataset),
            iceberg = if self.iceberg { ICEBERG } else { "" },
        );
        Ok(Draft {
            text: text.trim_end().to_owned(),
            contents: counted(topics, "topic"),
            preview: Vec::new(),
        })
    }
}
