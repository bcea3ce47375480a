//! The address, the identity and the encryption for a bucket: from the job's `[s3]`, then `AWS_*`, then `fs.s3a.*`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use broker_common::saved_text::without_bom;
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

/// The ends of the names of Hadoop's credential providers whose keys logferry finds too.
const KNOWN_PROVIDERS: [&str; 6] = [
    "SimpleAWS",
    "TemporaryAWS",
    "EnvironmentVariable",
    "WebIdentityTokenFile",
    "WebIdentityToken",
    "Container",
];
/// The same for those that ask the metadata service.
const INSTANCE_PROVIDERS: [&str; 2] = ["IAMInstance", "InstanceProfile"];

const NO_PROFILES: &str =
    "AWS_PROFILE is set, but logferry reads no profiles; unset it, or export the profile's keys";

type Options = Vec<(Key, String)>;

/// Everything that may have settings for one bucket. Its errors say what to do.
pub(super) struct SettingSources<'a> {
    pub(super) bucket: &'a str,
    pub(super) job: &'a S3Settings,
    pub(super) variables: BTreeMap<String, String>,
    pub(super) site: BTreeMap<String, String>,
}

impl SettingSources<'_> {
    fn variable(&self, name: &str) -> Option<String> {
        self.variables
            .get(name)
            .filter(|value| !value.is_empty())
            .cloned()
    }

    /// Returns the first of some alternative keys of `fs.s3a`, with the bucket's own before all others.
    fn hadoop(&self, keys: &[&str]) -> Option<String> {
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

    /// Blocks to read a secret.
    pub(super) fn builder(&self) -> Result<AmazonS3Builder, String> {
        let settings = self.merged();
        let options = [
            address(&settings, self.bucket)?,
            encryption(&settings)?,
            self.identity()?,
        ]
        .concat();
        // The library falls back to the metadata service by itself, so that gets an address only from `identity`.
        let builder = AmazonS3Builder::new()
            .with_bucket_name(self.bucket)
            .with_metadata_endpoint("disabled://metadata");
        Ok(options.into_iter().fold(builder, |builder, (key, value)| {
            builder.with_config(key, value)
        }))
    }

    fn identity(&self) -> Result<Options, String> {
        let read = |file: &PathBuf| {
            std::fs::read_to_string(file)
                .map(|text| without_bom(&text).trim().to_owned())
                .map_err(|error| format!("cannot read {}: {error}", file.display()))
        };
        let secret = self
            .job
            .secret_access_key_file
            .as_ref()
            .map(read)
            .transpose()?;
        if secret.as_deref() == Some("") {
            return Err("the file of `s3.secret_access_key_file` is empty".to_owned());
        }
        if let Some(own) = keys(
            "`s3.access_key_id` and `s3.secret_access_key_file`",
            [self.job.access_key_id.clone(), secret, None],
        )? {
            return Ok(own);
        }
        let of_variables = [
            "AWS_ACCESS_KEY_ID",
            "AWS_SECRET_ACCESS_KEY",
            "AWS_SESSION_TOKEN",
        ]
        .map(|name| self.variable(name));
        match keys("AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY", of_variables)? {
            Some(found) => Ok(found),
            None if self.variable("AWS_PROFILE").is_some() => Err(NO_PROFILES.to_owned()),
            None => self.role().map_or_else(|| self.hadoop_identity(), Ok),
        }
    }

    /// Returns the options of a role that the platform gives to this process.
    fn role(&self) -> Option<Options> {
        let option = |&(key, name): &(Key, &str)| Some((key, self.variable(name)?));
        let kinds: [&[_]; 3] = [
            &[
                (Key::WebIdentityTokenFile, "AWS_WEB_IDENTITY_TOKEN_FILE"),
                (Key::RoleArn, "AWS_ROLE_ARN"),
            ],
            &[(
                Key::ContainerCredentialsRelativeUri,
                "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
            )],
            &[
                (
                    Key::ContainerCredentialsFullUri,
                    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
                ),
                (
                    Key::ContainerAuthorizationTokenFile,
                    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
                ),
            ],
        ];
        let mut role = kinds
            .iter()
            .find_map(|required| required.iter().map(option).collect::<Option<Options>>())?;
        role.extend(
            [
                (Key::RoleSessionName, "AWS_ROLE_SESSION_NAME"),
                (Key::StsEndpoint, "AWS_ENDPOINT_URL"),
                (Key::StsEndpoint, "AWS_ENDPOINT_URL_STS"),
            ]
            .iter()
            .filter_map(option),
        );
        Some(role)
    }

    fn hadoop_identity(&self) -> Result<Options, String> {
        const INSTEAD: &str =
            "give keys in `[s3]` or in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY";
        let providers = self
            .hadoop(&["aws.credentials.provider"])
            .unwrap_or_default();
        let providers = Vec::from_iter(
            providers
                .split([',', '\n'])
                .map(str::trim)
                .filter(|name| !name.is_empty()),
        );
        let is_among = |provider: &str, names: &[&str]| {
            names
                .iter()
                .any(|name| provider.ends_with(&format!(".{name}CredentialsProvider")))
        };
        let has_key_store = self
            .hadoop(&["security.credential.provider.path"])
            .is_some();
        if !self.job.instance_metadata {
            if let Some(other) = providers
                .iter()
                .find(|one| !is_among(one, &KNOWN_PROVIDERS) && !is_among(one, &INSTANCE_PROVIDERS))
            {
                return Err(format!(
                    "logferry cannot use Hadoop's credential provider {other}; {INSTEAD}"
                ));
            }
            if has_key_store {
                return Err(format!(
                    "logferry cannot read the key store of fs.s3a.security.credential.provider.path; {INSTEAD}"
                ));
            }
        }
        let begins_with_instance = providers
            .first()
            .is_some_and(|first| is_among(first, &INSTANCE_PROVIDERS));
        if let Some(found) = keys(
            "fs.s3a.access.key and fs.s3a.secret.key",
            ["access.key", "secret.key", "session.token"].map(|key| self.hadoop(&[key])),
        )?
        .filter(|_| !begins_with_instance)
        {
            return Ok(found);
        }
        if !self.job.instance_metadata && !begins_with_instance {
            return Err(format!(
                "there are no keys, and logferry reads neither ~/.aws nor Hadoop's key stores; {INSTEAD}, or set `s3.instance_metadata = true` for the machine's role"
            ));
        }
        if self
            .variable("AWS_EC2_METADATA_DISABLED")
            .is_some_and(|value| value.eq_ignore_ascii_case("true"))
        {
            return Err(format!(
                "AWS_EC2_METADATA_DISABLED forbids asking for the machine's role; unset it, or {INSTEAD}"
            ));
        }
        let service = self.variable("AWS_EC2_METADATA_SERVICE_ENDPOINT");
        Ok(vec![(
            Key::MetadataEndpoint,
            service
                .as_deref()
                .unwrap_or("http://169.254.169.254")
                .trim_end_matches('/')
                .to_owned(),
        )])
    }
}

/// Takes an id, its secret and a session token. An error calls the id and the secret by `names`.
fn keys(names: &str, values: [Option<String>; 3]) -> Result<Option<Options>, String> {
    match &values {
        [None, None, _] => Ok(None),
        [Some(_), Some(_), _] => Ok(Some(
            [Key::AccessKeyId, Key::SecretAccessKey, Key::Token]
                .into_iter()
                .zip(values)
                .filter_map(|(key, value)| Some((key, value?.trim().to_owned())))
                .collect(),
        )),
        _ => Err(format!("{names} need each other")),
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns one option for the bucket `lake`, from variables and Hadoop's keys in the form `NAME=VALUE …`.
    fn option(key: Key, job: &S3Settings, pairs: &str) -> Result<String, String> {
        let pairs = pairs
            .split_whitespace()
            .filter_map(|pair| pair.split_once('='))
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        let (variables, site) = pairs.partition(|(name, _)| name.starts_with("AWS_"));
        Ok(SettingSources {
            bucket: "lake",
            job,
            variables,
            site,
        }
        .builder()?
        .get_config_value(&key)
        .unwrap_or_default())
    }

    #[test]
    fn only_a_setting_gives_the_metadata_service_an_address() {
        let mut job = S3Settings::default();
        for (pairs, cause) in [
            ("", "there are no keys"),
            (
                "AWS_CONTAINER_CREDENTIALS_FULL_URI=http://127.0.0.1",
                "there are no keys",
            ),
            ("AWS_ROLE_ARN=a", "there are no keys"),
            ("AWS_ACCESS_KEY_ID=a", "need each other"),
            (
                "AWS_PROFILE=a fs.s3a.access.key=a fs.s3a.secret.key=b",
                "no profiles",
            ),
            (
                "fs.s3a.security.credential.provider.path=jceks://a",
                "key store of",
            ),
            (
                "fs.s3a.aws.credentials.provider=a.AssumedRoleCredentialProvider",
                "AssumedRole",
            ),
            (
                "fs.s3a.encryption.algorithm=CSE-KMS",
                "lacks the encryption",
            ),
        ] {
            assert!(
                option(Key::MetadataEndpoint, &job, pairs)
                    .unwrap_err()
                    .contains(cause),
                "{pairs}"
            );
        }
        job.instance_metadata = true;
        assert!(
            option(Key::MetadataEndpoint, &job, "")
                .unwrap()
                .starts_with("http://169")
        );
        assert!(
            option(
                Key::MetadataEndpoint,
                &job,
                "AWS_ACCESS_KEY_ID=a AWS_SECRET_ACCESS_KEY=b"
            )
            .unwrap()
            .starts_with("disabled")
        );
        option(
            Key::MetadataEndpoint,
            &job,
            "AWS_EC2_METADATA_DISABLED=true",
        )
        .unwrap_err();
    }

    #[test]
    fn the_job_precedes_variables_and_those_precede_the_keys_of_a_bucket() {
        let (mut job, mut pairs) = (
            S3Settings::default(),
            "fs.s3a.access.key=a fs.s3a.secret.key=b".to_owned(),
        );
        for (more, endpoint) in [
            (" fs.s3a.endpoint=all", "https://all"),
            (
                " fs.s3a.bucket.lake.endpoint=own fs.s3a.connection.ssl.enabled=false",
                "http://own",
            ),
            (" AWS_ENDPOINT_URL=http://set/", "http://set"),
            (" fs.s3a.path.style.access=false", "http://lake.set"),
        ] {
            pairs += more;
            assert_eq!(option(Key::Endpoint, &job, &pairs).unwrap(), endpoint);
        }
        job.endpoint = Some("https://s3.eu-west-1.amazonaws.com".to_owned());
        assert_eq!(option(Key::Region, &job, &pairs).unwrap(), "eu-west-1");
    }
}
