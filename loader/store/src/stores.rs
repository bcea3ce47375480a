//! Opens the stores of many locations on shared connections.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use tokio::sync::Mutex;

use crate::hdfs::viewfs;
use crate::location::{self, Location};
use crate::retry::RetryingStore;
use crate::s3::{self, S3Settings, S3Store};
use crate::{HdfsStore, LocalStore, Result, Store, StoreConfig, StorePath};

/// The stores of one configuration. Locations on the same HDFS share its connections and its log-in.
#[derive(Debug)]
pub struct Stores {
    config: StoreConfig,
    buckets: S3Store,
    clusters: Mutex<BTreeMap<Option<String>, HdfsStore>>,
}

impl Stores {
    /// Creates an empty set.
    #[must_use]
    pub fn new(config: StoreConfig) -> Self {
        Self {
            buckets: S3Store::new(S3Settings::default(), &config, None),
            config,
            clusters: Mutex::default(),
        }
    }

    /// Sets the settings for buckets, and the directory in which their files wait for the upload.
    #[must_use]
    pub fn with_s3(self, settings: S3Settings, spill_dir: Option<PathBuf>) -> Self {
        Self {
            buckets: S3Store::new(settings, &self.config, spill_dir),
            ..self
        }
    }

    /// The settings of every store.
    #[must_use]
    pub const fn config(&self) -> &StoreConfig {
        &self.config
    }

    /// Does the same as [`crate::open`].
    ///
    /// # Errors
    /// Same as [`crate::open`].
    pub async fn open(&self, location: &str) -> Result<(Arc<dyn Store>, StorePath)> {
        if s3::is_bucket_uri(location) {
            let path = s3::parse(location)?;
            location::check_variables(location, &self.buckets, &path).await?;
            return Ok((Arc::new(self.buckets.clone()), path));
        }
        location::check_namesake(location).await?;
        let (store, path): (Arc<dyn Store>, _) =
            match viewfs::resolve(location, &self.config).await? {
                Location::Local { path } => (
                    Arc::new(LocalStore::new()),
                    location::absolute(location, path).await?,
                ),
                Location::Hdfs { authority, path } => {
                    let store = Arc::new(self.cluster(location, authority).await?);
                    (
                        Arc::new(RetryingStore::new(store, self.config.patience.clone())),
                        path,
                    )
                }
            };
        location::check_variables(location, &*store, &path).await?;
        Ok((store, path))
    }

    /// Returns the HDFS of a location, or `None` for any other store.
    ///
    /// # Errors
    /// Same as [`crate::open`].
    pub async fn hdfs(&self, location: &str) -> Result<Option<HdfsStore>> {
        if s3::is_bucket_uri(location) {
            return Ok(None);
        }
        match viewfs::resolve(location, &self.config).await? {
            Location::Local { .. } => Ok(None),
            Location::Hdfs { authority, .. } => self.cluster(location, authority).await.map(Some),
        }
    }

    async fn cluster(&self, location: &str, authority: Option<String>) -> Result<HdfsStore> {
        let mut clusters = self.clusters.lock().await;
        if let Some(known) = clusters.get(&authority) {
            return Ok(known.for_another_directory());
        }
        let store = HdfsStore::open(location, authority.as_deref(), &self.config).await?;
        Ok(clusters
            .entry(authority)
            .or_insert(store)
            .for_another_directory())
    }
}
