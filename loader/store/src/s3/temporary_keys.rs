//! Keys that expire, from `AssumeRole` or from a profile's `credential_process`. The library has neither.

use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use object_store::CredentialProvider;
use object_store::aws::{AmazonS3Builder, AwsAuthorizer, AwsCredential, AwsCredentialProvider};
use object_store::client::{HttpRequestBody, HttpService as _};
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::errors::NoKeys;
use super::settings::Options;
use super::transport::Transport;
use crate::error::Cause;

const PROCESS_TIMEOUT: Duration = Duration::from_secs(60);
/// The lifetime of keys that name no end.
const DEFAULT_LIFETIME: Duration = Duration::from_secs(3_600);

pub(super) enum Identity {
    /// The library finds these keys itself.
    Plain(Options),
    /// A role that another identity assumes.
    Role(Box<Self>, Role),
    /// A command that prints keys.
    Process(String),
}

#[derive(Default)]
pub(super) struct Role {
    pub(super) arn: String,
    /// The address and the region of the token service.
    pub(super) endpoint: String,
    pub(super) region: String,
    pub(super) external_id: Option<String>,
    pub(super) session_name: Option<String>,
    pub(super) seconds: Option<String>,
    pub(super) policy: Option<String>,
}

impl Identity {
    pub(super) fn applied_to(
        self,
        builder: AmazonS3Builder,
        transport: &Transport,
    ) -> Result<AmazonS3Builder, String> {
        let issuer = match self {
            Self::Plain(options) => {
                return Ok(options.into_iter().fold(builder, |builder, (key, value)| {
                    builder.with_config(key, value)
                }));
            }
            Self::Process(command) => Issuer::Process(command),
            Self::Role(source, role) => {
                let source = source
                    .applied_to(builder.clone(), transport)?
                    .build()
                    .map_err(|error| error.to_string())?;
                Issuer::Role(
                    Box::new(role),
                    Arc::clone(source.credentials()),
                    transport.clone(),
                )
            }
        };
        Ok(builder.with_credentials(Arc::new(TemporaryKeys {
            issuer,
            current: Mutex::default(),
        })))
    }
}

enum Issuer {
    Role(Box<Role>, AwsCredentialProvider, Transport),
    Process(String),
}

struct IssuedKeys {
    keys: Arc<AwsCredential>,
    renewal: Instant,
    end: Instant,
}

impl IssuedKeys {
    /// Both issuers have the same fields.
    fn of<'a>(field: impl Fn(&str) -> Option<&'a str>) -> Result<Self, Cause> {
        let (id, secret) = field("AccessKeyId")
            .zip(field("SecretAccessKey"))
            .ok_or("the answer has no keys")?;
        let end = field("Expiration").and_then(|text| text.parse().ok());
        let lifetime = end.map_or(DEFAULT_LIFETIME, |end| {
            jiff::Timestamp::now()
                .duration_until(end)
                .try_into()
                .unwrap_or_default()
        });
        let keys = AwsCredential {
            key_id: id.to_owned(),
            secret_key: secret.to_owned(),
            token: field("SessionToken").map(str::to_owned),
        };
        Ok(Self {
            keys: Arc::new(keys),
            renewal: Instant::now() + lifetime / 2,
            end: Instant::now() + lifetime,
        })
    }
}

async fn assume(
    role: &Role,
    source: &AwsCredentialProvider,
    transport: &Transport,
) -> Result<IssuedKeys, Cause> {
    let form = serde_urlencoded::to_string([
        ("Action", Some("AssumeRole")),
        ("Version", Some("2011-06-15")),
        ("RoleArn", Some(&role.arn)),
        (
            "RoleSessionName",
            role.session_name.as_deref().or(Some("logferry")),
        ),
        ("ExternalId", role.external_id.as_deref()),
        ("DurationSeconds", role.seconds.as_deref()),
        ("Policy", role.policy.as_deref()),
    ])?;
    let mut request = http::Request::post(&role.endpoint)
        .header("content-type", "application/x-www-form-urlencoded")
        .body(HttpRequestBody::from(form))?;
    AwsAuthorizer::new(&*source.get_credential().await?, "sts", &role.region)
        .try_authorize(&mut request, None)?;
    let answer = transport.call(request).await?.into_body().bytes().await?;
    let document = roxmltree::Document::parse(str::from_utf8(&answer)?)?;
    IssuedKeys::of(|name| {
        document
            .descendants()
            .find(|node| node.tag_name().name() == name)?
            .text()
    })
}

async fn run(command: &str) -> Result<IssuedKeys, Cause> {
    let running = tokio::process::Command::new("/bin/sh")
        .args(["-c", command])
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output();
    let output = tokio::time::timeout(PROCESS_TIMEOUT, running).await??;
    if !output.status.success() {
        return Err(output.status.to_string().into());
    }
    let printed: serde_json::Value =
        serde_json::from_slice(&output.stdout).map_err(|_| "it has printed no JSON")?;
    IssuedKeys::of(|name| printed.get(name)?.as_str())
}

/// Renews its keys at half their lifetime, and keeps them until their end if that fails.
struct TemporaryKeys {
    issuer: Issuer,
    current: Mutex<Option<IssuedKeys>>,
}

impl std::fmt::Debug for TemporaryKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TemporaryKeys")
    }
}

#[async_trait]
impl CredentialProvider for TemporaryKeys {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let mut current = self.current.lock().await;
        if let Some(issued) = current
            .as_ref()
            .filter(|issued| Instant::now() < issued.renewal)
        {
            return Ok(Arc::clone(&issued.keys));
        }
        let renewed = match &self.issuer {
            Issuer::Role(role, source, transport) => assume(role, source, transport)
                .await
                .map_err(|cause| NoKeys::Role(role.arn.clone(), cause)),
            Issuer::Process(command) => run(command).await.map_err(NoKeys::Process),
        };
        match (renewed, &mut *current) {
            (Ok(issued), current) => Ok(Arc::clone(&current.insert(issued).keys)),
            (Err(error), Some(issued)) if Instant::now() < issued.end => {
                tracing::warn!(%error, "using the old keys until they expire");
                issued.renewal = Instant::now() + (issued.end - Instant::now()) / 2;
                Ok(Arc::clone(&issued.keys))
            }
            (Err(error), _) => Err(object_store::Error::Generic {
                store: "S3",
                source: error.into(),
            }),
        }
    }
}
