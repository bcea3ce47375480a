//! The keys that a catalog gives out for the files of one table.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use object_store::{CredentialProvider, aws::AwsCredential};
use serde::Deserialize;
use tokio::{sync::Mutex, time::Instant};

use super::{Response, RestCatalog};
use crate::{Error, Result, io::path_of};

/// The lifetime of keys whose end the catalog does not name. It is the least that a token service grants.
const ASSUMED_LIFETIME: Duration = Duration::from_secs(900);

type Config = BTreeMap<String, String>;

#[derive(Deserialize)]
struct Delegation {
    config: Option<Config>,
    #[serde(rename = "storage-credentials")]
    scoped: Option<Vec<ScopedConfig>>,
}

#[derive(Deserialize)]
struct ScopedConfig {
    prefix: String,
    config: Config,
}

/// Loads the table again when half of the keys' lifetime has passed.
#[derive(Debug)]
pub(super) struct VendedKeys {
    catalog: Arc<RestCatalog>,
    table_url: String,
    location: String,
    current: Mutex<(Arc<AwsCredential>, Instant)>,
}

impl VendedKeys {
    pub(super) fn new(
        catalog: Arc<RestCatalog>,
        loaded: &Response,
        location: &str,
    ) -> Result<Self> {
        Ok(Self {
            catalog,
            table_url: loaded.url.clone(),
            location: location.to_owned(),
            current: Mutex::new(keys_in(loaded, location)?),
        })
    }
}

/// The address in a catalog's answer is often one that only its own network knows, so the job's stays in effect.
pub(super) fn warn_of_other_endpoint(loaded: &Response, used: Option<&str>) {
    static WARNING: std::sync::Once = std::sync::Once::new();
    let Ok(Delegation { config, scoped }) = loaded.parsed() else {
        return;
    };
    let mut configs = config
        .into_iter()
        .chain(scoped.into_iter().flatten().map(|one| one.config));
    let used = used.unwrap_or("Amazon S3").trim_end_matches('/');
    if let Some(named) = configs
        .find_map(|mut config| config.remove("s3.endpoint"))
        .filter(|named| named.trim_end_matches('/') != used)
    {
        WARNING.call_once(|| tracing::warn!("the catalog names the endpoint {named}, but this job uses {used}; if they differ, set `s3.endpoint`"));
    }
}

/// Returns the keys with the longest prefix that covers the location, and the time to renew them.
fn keys_in(loaded: &Response, location: &str) -> Result<(Arc<AwsCredential>, Instant)> {
    let Delegation { config, scoped } = loaded.parsed()?;
    let fitting = scoped.into_iter().flatten().filter(|one| {
        location.starts_with(&one.prefix) || path_of(location).starts_with(&path_of(&one.prefix))
    });
    let mut config = fitting
        .max_by_key(|one| one.prefix.len())
        .map(|one| one.config)
        .or(config)
        .unwrap_or_default();
    let advice = "let the catalog vend credentials to this client, or remove `iceberg.vended_credentials`; remote signing is not supported";
    let (key_id, secret_key) = config
        .remove("s3.access-key-id")
        .zip(config.remove("s3.secret-access-key"))
        .ok_or_else(|| {
            Error::unsupported(
                format!("{} gives no keys for {location}", loaded.url),
                advice,
            )
        })?;
    let end_ms = config
        .get("s3.session-token-expires-at-ms")
        .and_then(|ms| ms.parse::<i64>().ok());
    let lifetime = end_ms.map_or(ASSUMED_LIFETIME, |ms| {
        Duration::from_millis(
            ms.saturating_sub(jiff::Timestamp::now().as_millisecond())
                .clamp(1_000, 86_400_000)
                .unsigned_abs(),
        )
    });
    Ok((
        Arc::new(AwsCredential {
            key_id,
            secret_key,
            token: config.remove("s3.session-token"),
        }),
        Instant::now() + lifetime / 2,
    ))
}

#[async_trait]
impl CredentialProvider for VendedKeys {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let mut current = self.current.lock().await;
        if current.1 <= Instant::now() {
            match self
                .catalog
                .get(&self.table_url)
                .await
                .and_then(|loaded| keys_in(&loaded, &self.location))
            {
                Ok(renewed) => *current = renewed,
                Err(error) => {
                    tracing::warn!(%error, "cannot renew the table's keys; using the old ones");
                    current.1 = Instant::now() + Duration::from_secs(30);
                }
            }
        }
        Ok(Arc::clone(&current.0))
    }
}
