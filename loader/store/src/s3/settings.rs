//! The address and the encryption for a bucket: from the job's `[s3]`, then `AWS_*`, then `fs.s3a.*`, then a profile.

use std::collections::BTreeMap;
use std::path::PathBuf;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key};
use serde::{Deserialize, Serialize};

/// `[s3]`. It holds no secret, only the place of one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct S3Settings {
    /// The server's URL, without a bucket. Default: Amazon's.
    pub endpoint: Option<String>,
    /// The buckets' region. Default `us-east-1`.
    pub region: Option<String>,
    /// Puts the bucket into the path of a request instead of its host. Default: true with an endpoint.
    pub path_style: Option<bool>,
    /// The id of an access key.
    pub access_key_id: Option<String>,
    /// A file that contains only that key's secret.
    pub secret_access_key_file: Option<PathBuf>,
    /// The profile in `~/.aws` that has the keys.
    pub profile: Option<String>,
    /// A role to assume with the keys.
    pub role_arn: Option<String>,
    /// The id that the role's owner demands.
    pub external_id: Option<String>,
    /// Allows asking the machine's metadata service for keys, if nothing else has any.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub instance_metadata: bool,
    /// The authorities to trust instead of the system's, as PEM.
    pub ca_file: Option<PathBuf>,
    /// `AES256`, `aws:kms` or `aws:kms:dsse`. Default: the bucket's.
    pub encryption: Option<String>,
    /// The key for the last two.
    pub kms_key: Option<String>,
}

/// Writes the settings like the query of a URL, for a command line.
impl std::fmt::Display for S3Settings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&serde_urlencoded::to_string(self).unwrap_or_default())
    }
}

impl std::str::FromStr for S3Settings {
    type Err = String;

    fn from_str(query: &str) -> Result<Self, String> {
        serde_urlencoded::from_str(query).map_err(|error| error.to_string())
    }
}

pub(super) type Options = Vec<(Key, String)>;

/// Everything that may have settings for one bucket. Its errors say what to do.
pub(super) struct SettingSources<'a> {
    pub(super) bucket: &'a str,
    pub(super) job: &'a S3Settings,
    pub(super) variables: BTreeMap<String, String>,
    pub(super) site: BTreeMap<String, String>,
}

impl SettingSources<'_> {
    pub(super) fn variable(&self, name: &str) -> Option<String> {
        self.variables
            .get(name)
            .filter(|value| !value.is_empty())
            .cloned()
    }

    /// Returns the first of some alternative keys of `fs.s3a`, with the bucket's own before all others.
    pub(super) fn hadoop(&self, keys: &[&str]) -> Option<String> {
        let scopes = [
            format!("fs.s3a.bucket.{}", self.bucket),
            "fs.s3a".to_owned(),
        ];
        let value = scopes.iter().find_map(|scope| {
            keys.iter()
                .find_map(|key| self.site.get(&format!("{scope}.{key}")))
        });
        value.filter(|value| !value.is_empty()).cloned()
    }

    fn hadoop_flag(&self, key: &str) -> Option<bool> {
        self.hadoop(&[key])?.to_ascii_lowercase().parse().ok()
    }

    /// Returns the job's settings with the gaps filled, except for keys.
    pub(super) fn merged(&self) -> S3Settings {
        let job = self.job.clone();
        let first = |own: Option<String>, variables: &[&str], keys| {
            own.or_else(|| variables.iter().find_map(|name| self.variable(name)))
                .or_else(|| self.hadoop(keys))
        };
        let scheme = if self.hadoop_flag("connection.ssl.enabled") == Some(false) {
            "http"
        } else {
            "https"
        };
        let endpoint = first(
            job.endpoint,
            &["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"],
            &["endpoint"],
        )
        .map(|url| {
            if url.contains("://") {
                url
            } else {
                format!("{scheme}://{url}")
            }
        });
        S3Settings {
            region: first(
                job.region,
                &["AWS_REGION", "AWS_DEFAULT_REGION"],
                &["endpoint.region"],
            )
            .or_else(|| region_in(endpoint.as_deref()?)),
            path_style: job
                .path_style
                .or_else(|| self.hadoop_flag("path.style.access")),
            ca_file: job
                .ca_file
                .or_else(|| self.variable("AWS_CA_BUNDLE").map(PathBuf::from)),
            encryption: first(
                job.encryption,
                &[],
                &["encryption.algorithm", "server-side-encryption-algorithm"],
            ),
            kms_key: first(
                job.kms_key,
                &[],
                &["encryption.key", "server-side-encryption.key"],
            ),
            endpoint,
            ..job
        }
    }

    /// Returns a builder without keys.
    pub(super) fn builder(&self) -> Result<AmazonS3Builder, String> {
        let settings = self.merged();
        let options = [address(&settings, self.bucket)?, encryption(&settings)?].concat();
        // The library falls back to the metadata service by itself, so that gets an address only from an `Identity`.
        let builder = AmazonS3Builder::new()
            .with_bucket_name(self.bucket)
            .with_metadata_endpoint("disabled://metadata");
        Ok(options.into_iter().fold(builder, |builder, (key, value)| {
            builder.with_config(key, value)
        }))
    }
}

/// Returns the region in an endpoint such as `https://s3.eu-west-1.amazonaws.com`.
fn region_in(endpoint: &str) -> Option<String> {
    Some(
        endpoint
            .trim_end_matches('/')
            .strip_suffix(".amazonaws.com")?
            .split_once("://s3.")?
            .1
            .rsplit('.')
            .next()?
            .to_owned(),
    )
}

fn address(settings: &S3Settings, bucket: &str) -> Result<Options, String> {
    let is_in_host = !settings
        .path_style
        .unwrap_or_else(|| settings.endpoint.is_some() || bucket.contains('.'));
    let mut options = vec![(Key::VirtualHostedStyleRequest, is_in_host.to_string())];
    if let Some(region) = &settings.region {
        if !region
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
        {
            return Err(format!("{region:?} is no region, such as eu-west-1"));
        }
        options.push((Key::Region, region.clone()));
    }
    if let Some(endpoint) = &settings.endpoint {
        let url = reqwest::Url::parse(endpoint).ok().filter(|url| {
            matches!(url.scheme(), "http" | "https")
                && url.path().trim_matches('/').split('/').next() != Some(bucket)
                && !endpoint.contains(['@', '?', '#'])
        });
        let url = url.ok_or(
            "the endpoint must look like https://host:port, without the bucket, a user or a query",
        )?;
        let text = url.as_str().trim_end_matches('/');
        options.push((
            Key::Endpoint,
            match is_in_host {
                true if url.domain().is_some() => text.replacen("://", &format!("://{bucket}."), 1),
                true => format!("{text}/{bucket}"),
                false => text.to_owned(),
            },
        ));
    }
    Ok(options)
}

fn encryption(settings: &S3Settings) -> Result<Options, String> {
    let kind = match (settings.encryption.as_deref(), &settings.kms_key) {
        (None, None) => return Ok(Vec::new()),
        (None | Some("AES256"), Some(_)) => {
            return Err("an encryption key needs the encryption aws:kms".to_owned());
        }
        (Some("AES256"), None) => "AES256",
        (Some("aws:kms" | "SSE-KMS"), _) => "aws:kms",
        (Some("aws:kms:dsse" | "DSSE-KMS"), _) => "aws:kms:dsse",
        (Some(other), _) => {
            return Err(format!(
                "logferry lacks the encryption {other}; it has AES256, aws:kms and aws:kms:dsse"
            ));
        }
    };
    let named = [("aws_server_side_encryption", kind)].into_iter().chain(
        settings
            .kms_key
            .as_deref()
            .map(|key| ("aws_sse_kms_key_id", key)),
    );
    named
        .map(|(name, value)| {
            Ok((
                name.parse::<Key>().map_err(|error| error.to_string())?,
                value.to_owned(),
            ))
        })
        .collect()
}
