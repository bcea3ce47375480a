//! One client for each bucket, and one for each prefix to which a catalog gives its own keys.

use std::collections::BTreeMap;
use std::sync::Arc;

use object_store::RetryConfig;
use object_store::aws::{AmazonS3, AmazonS3Builder, AwsAuthorizer, AwsCredentialProvider};
use object_store::client::HttpRequestBody;
use tokio::sync::Mutex;

use super::settings::{S3Settings, SettingSources};
use super::transport::Transport;
use crate::blocking::blocking;
use crate::hdfs::conf::HadoopConf;
use crate::{Cause, Error, Operation, Result, StoreConfig, StorePath};

pub(super) struct BucketClient {
    pub(super) s3: AmazonS3,
    pub(super) settings: S3Settings,
    builder: AmazonS3Builder,
}

/// The builder holds keys.
impl std::fmt::Debug for BucketClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.settings.fmt(f)
    }
}

#[derive(Debug)]
pub(super) struct Clients {
    settings: S3Settings,
    config: StoreConfig,
    by_prefix: Mutex<BTreeMap<StorePath, Arc<BucketClient>>>,
}

fn unusable(path: &StorePath, reason: String) -> Error {
    Error::BucketSettings {
        path: path.clone(),
        reason,
    }
}

impl Clients {
    pub(super) fn new(settings: S3Settings, config: StoreConfig) -> Self {
        Self {
            settings,
            config,
            by_prefix: Mutex::default(),
        }
    }

    pub(super) async fn of(&self, path: &StorePath) -> Result<Arc<BucketClient>> {
        let mut known = self.by_prefix.lock().await;
        if let Some(client) = std::iter::successors(Some(path.clone()), StorePath::parent)
            .find_map(|prefix| known.get(&prefix))
        {
            return Ok(Arc::clone(client));
        }
        let root = StorePath::root()
            .try_join(super::split(path).0)
            .map_err(|_| unusable(path, "it names no bucket".to_owned()))?;
        let (job, config, bucket) = (self.settings.clone(), self.config.clone(), root.clone());
        let client = blocking(Operation::Open, path, move || {
            connect(&bucket, &job, &config)
        })
        .await?;
        Ok(Arc::clone(
            known.entry(root).or_insert_with(|| Arc::new(client)),
        ))
    }

    pub(super) async fn grant(&self, prefix: StorePath, keys: AwsCredentialProvider) -> Result<()> {
        let own = self.of(&prefix).await?;
        let s3 = own
            .builder
            .clone()
            .with_credentials(keys)
            .build()
            .map_err(|error| unusable(&prefix, error.to_string()))?;
        let client = BucketClient {
            s3,
            settings: own.settings.clone(),
            builder: own.builder.clone(),
        };
        self.by_prefix.lock().await.insert(prefix, Arc::new(client));
        Ok(())
    }
}

/// Reads the settings. It makes no request.
fn connect(bucket: &StorePath, job: &S3Settings, config: &StoreConfig) -> Result<BucketClient> {
    let variables = std::env::vars_os()
        .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()))
        .collect();
    let mut sources = SettingSources {
        bucket: bucket.name(),
        job,
        variables,
        site: HadoopConf::load(config)?.s3_properties(),
    };
    let refuse = |reason| unusable(bucket, reason);
    // It comes first, because its profile may have the address.
    let identity = sources.identity();
    let settings = sources.merged();
    if let Some(acl) = sources
        .hadoop(&["acl.default"])
        .filter(|acl| acl != "Private")
    {
        tracing::warn!(
            "fs.s3a.acl.default is {acl}, but logferry sets no ACLs; let the bucket's owner own all objects"
        );
    }
    let transport =
        Transport::new(config.operation_timeout, settings.ca_file.as_deref()).map_err(refuse)?;
    // The store repeats requests itself, because the library would also repeat those that must be sent once.
    let builder = sources
        .builder()
        .map_err(refuse)?
        .with_http_connector(transport.clone())
        .with_retry(RetryConfig {
            max_retries: 0,
            ..RetryConfig::default()
        });
    let builder = identity
        .map_err(refuse)?
        .applied_to(builder, &transport)
        .map_err(refuse)?;
    Ok(BucketClient {
        s3: builder
            .clone()
            .build()
            .map_err(|error| refuse(error.to_string()))?,
        settings,
        builder,
    })
}

/// Signs requests to another service with the identity of a bucket's client.
#[derive(Debug, Clone)]
pub struct RequestSigner {
    pub(super) client: Arc<BucketClient>,
    pub(super) service: String,
    pub(super) region: Option<String>,
}

impl RequestSigner {
    /// Adds the headers of Signature Version 4.
    pub async fn sign(&self, request: &mut reqwest::Request) -> Result<(), Cause> {
        let keys = self.client.s3.credentials().get_credential().await?;
        let region = self
            .region
            .as_ref()
            .or(self.client.settings.region.as_ref())
            .map_or("us-east-1", String::as_str);
        let body = request
            .body()
            .and_then(reqwest::Body::as_bytes)
            .unwrap_or_default()
            .to_vec();
        let mut signed = http::Request::builder()
            .method(request.method())
            .uri(request.url().as_str())
            .body(HttpRequestBody::from(body))?;
        AwsAuthorizer::new(&keys, &self.service, region).try_authorize(&mut signed, None)?;
        request.headers_mut().extend(signed.into_parts().0.headers);
        Ok(())
    }
}
