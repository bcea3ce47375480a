//! Chooses the identity for a bucket among the job, the environment, AWS's profiles and Hadoop's configuration.

use std::path::PathBuf;

use broker_common::saved_text::without_bom;
use object_store::aws::AmazonS3ConfigKey as Key;

use super::profiles::Profiles;
use super::settings::{Options, SettingSources};
use super::temporary_keys::{Identity, Role};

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

const ROLE_PROVIDER: &str = ".AssumedRoleCredentialProvider";
const INSTEAD: &str =
    "give keys in `[s3]`, in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or by `s3.profile`";
const MAX_CHAINED_ROLES: usize = 8;

/// The keys by which a profile has an identity.
const PROFILE_IDENTITIES: [&str; 6] = [
    "aws_access_key_id",
    "aws_secret_access_key",
    "role_arn",
    "credential_process",
    "sso_session",
    "sso_start_url",
];

/// The variables that one kind of role requires, each with its option.
type RoleVariables = &'static [(Key, &'static str)];

const WEB_IDENTITY: RoleVariables = &[
    (Key::WebIdentityTokenFile, "AWS_WEB_IDENTITY_TOKEN_FILE"),
    (Key::RoleArn, "AWS_ROLE_ARN"),
];
const CONTAINER_ROLES: [RoleVariables; 2] = [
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

impl SettingSources<'_> {
    /// Blocks to read files. The profile in effect also fills the gaps in the address.
    pub(super) fn identity(&mut self) -> Result<Identity, String> {
        let source = self.source_identity()?;
        Ok(match self.job.role_arn.clone() {
            Some(arn) => Identity::Role(
                Box::new(source),
                Role {
                    external_id: self.job.external_id.clone(),
                    ..self.role_named(arn)
                },
            ),
            None => source,
        })
    }

    fn role_named(&self, arn: String) -> Role {
        let settings = self.merged();
        let region = settings.region.unwrap_or_else(|| "us-east-1".to_owned());
        // Other servers than Amazon's give out keys themselves.
        let own = settings
            .endpoint
            .filter(|url| !url.contains(".amazonaws.com"));
        let endpoint = self
            .variable("AWS_ENDPOINT_URL_STS")
            .or(own)
            .unwrap_or_else(|| format!("https://sts.{region}.amazonaws.com"));
        Role {
            arn,
            endpoint,
            region,
            ..Role::default()
        }
    }

    fn source_identity(&mut self) -> Result<Identity, String> {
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
            return Ok(Identity::Plain(own));
        }
        match &self.job.profile {
            Some(name) => {
                let profiles = Profiles::read(self)?;
                self.adopt_address(&profiles, name);
                self.of_profile(&profiles, name, 0)
            }
            None => self.ambient_identity(),
        }
    }

    /// Follows the order of AWS's command line: variables, a profile's role, a web identity, a profile's keys, and a container's
    /// role. Hadoop's settings come last, but before the profile `default`.
    fn ambient_identity(&mut self) -> Result<Identity, String> {
        let chosen = self.variable("AWS_PROFILE");
        let name = chosen.as_deref().unwrap_or("default");
        let profiles = Profiles::read(self);
        let of_hadoop = self.hadoop_identity();
        let profile_counts = chosen.is_some() || matches!(of_hadoop, Ok(None));

        // The profile gives the address, even if the keys come from the environment.
        if let Ok(profiles) = &profiles
            && profile_counts
        {
            self.adopt_address(profiles, name);
        }
        if let Some(found) = self.keys_of_variables()? {
            return Ok(Identity::Plain(found));
        }

        // A profile that was chosen but cannot be found must not give way to another identity.
        if chosen.is_some() {
            let profiles = profiles.as_ref()?;
            if !profiles.has(name) {
                return self.of_profile(profiles, name, 0);
            }
        }
        let usable = profiles.as_ref().ok().filter(|_| profile_counts);
        let has = |key| usable.is_some_and(|profiles| profiles.get(name, key).is_some());
        let assumes_role = has("role_arn") && !has("web_identity_token_file");
        if let Some(role) = self
            .platform_role(&[WEB_IDENTITY])
            .filter(|_| !assumes_role)
        {
            return Ok(Identity::Plain(role));
        }
        if let Some(profiles) = usable.filter(|_| PROFILE_IDENTITIES.into_iter().any(has)) {
            return self.of_profile(profiles, name, 0);
        }
        if let Some(role) = self.platform_role(&CONTAINER_ROLES) {
            return Ok(Identity::Plain(role));
        }

        match (of_hadoop?, profiles) {
            (Some(found), _) => Ok(found),
            (None, Err(unreadable)) => Err(unreadable),
            (None, Ok(profiles)) if profiles.has(name) => self.of_profile(&profiles, name, 0),
            (None, Ok(_)) => Err(format!(
                "there are no keys; {INSTEAD}, or set `s3.instance_metadata = true` for the machine's role"
            )),
        }
    }

    fn keys_of_variables(&self) -> Result<Option<Options>, String> {
        keys(
            "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
            [
                "AWS_ACCESS_KEY_ID",
                "AWS_SECRET_ACCESS_KEY",
                "AWS_SESSION_TOKEN",
            ]
            .map(|name| self.variable(name)),
        )
    }

    /// Fills the gaps in the address from a profile.
    fn adopt_address(&mut self, profiles: &Profiles, name: &str) {
        let stated = self.merged();
        for (variable, value) in [
            (
                "AWS_DEFAULT_REGION",
                stated.region.or_else(|| profiles.get(name, "region")),
            ),
            ("AWS_CA_BUNDLE", profiles.get(name, "ca_bundle")),
            (
                "AWS_ENDPOINT_URL",
                profiles
                    .endpoint(name)
                    .filter(|_| stated.endpoint.is_none()),
            ),
        ] {
            if let Some(value) = self.variable(variable).or(value) {
                self.variables.insert(variable.to_owned(), value);
            }
        }
    }

    /// `depth` counts the roles that are assumed with this profile.
    fn of_profile(
        &self,
        profiles: &Profiles,
        name: &str,
        depth: usize,
    ) -> Result<Identity, String> {
        const EXPORT: &str = "use another with `credential_process = aws configure export-credentials --profile NAME`";
        let get = |key| profiles.get(name, key);
        let unusable = |why: &str| format!("the profile {name:?} {why}");
        let own = keys(
            &format!("aws_access_key_id and aws_secret_access_key of the profile {name:?}"),
            [
                "aws_access_key_id",
                "aws_secret_access_key",
                "aws_session_token",
            ]
            .map(get),
        )?;
        let arn = match (own, get("role_arn"), get("credential_process")) {
            _ if !profiles.has(name) => {
                return Err(unusable(
                    "is in neither ~/.aws/config nor ~/.aws/credentials",
                ));
            }
            (Some(own), arn, _) if arn.is_none() || depth > 0 => return Ok(Identity::Plain(own)),
            _ if depth > MAX_CHAINED_ROLES => return Err(unusable("is its own `source_profile`")),
            _ if ["sso_session", "sso_start_url", "mfa_serial"]
                .into_iter()
                .any(|key| get(key).is_some()) =>
            {
                return Err(unusable(&format!("needs a person to sign in; {EXPORT}")));
            }
            (_, Some(arn), _) => arn,
            (_, None, Some(command)) => return Ok(Identity::Process(command)),
            _ => {
                return Err(unusable(
                    "has no keys; add some, or set `s3.instance_metadata = true` without a profile",
                ));
            }
        };
        let role = Role {
            external_id: get("external_id"),
            session_name: get("role_session_name"),
            seconds: get("duration_seconds"),
            ..self.role_named(arn)
        };
        if let Some(file) = get("web_identity_token_file") {
            return Ok(Identity::Plain(vec![
                (Key::WebIdentityTokenFile, file),
                (Key::RoleArn, role.arn),
                (Key::StsEndpoint, role.endpoint),
            ]));
        }
        let source = match (get("source_profile"), get("credential_source").as_deref()) {
            (Some(source), _) => Some(self.of_profile(profiles, &source, depth + 1)?),
            (_, Some("Environment")) => self.keys_of_variables()?.map(Identity::Plain),
            (_, Some("EcsContainer")) => self.platform_role(&CONTAINER_ROLES).map(Identity::Plain),
            (_, Some("Ec2InstanceMetadata")) => Some(Identity::Plain(self.machine_role()?)),
            _ => None,
        };
        Ok(Identity::Role(
            Box::new(source.ok_or_else(|| {
                unusable("has no `source_profile` or `credential_source` with keys")
            })?),
            role,
        ))
    }

    /// Returns the options of the first of these roles that the platform gives to this process.
    fn platform_role(&self, kinds: &[RoleVariables]) -> Option<Options> {
        let option = |&(key, name): &(Key, &str)| Some((key, self.variable(name)?));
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

    fn hadoop_identity(&self) -> Result<Option<Identity>, String> {
        let providers = self
            .hadoop(&["aws.credentials.provider"])
            .unwrap_or_default();
        if !providers.trim().ends_with(ROLE_PROVIDER) || self.job.instance_metadata {
            return Ok(self.of_providers(&providers)?.map(Identity::Plain));
        }
        let get = |key: &str| self.hadoop(&[&format!("assumed.role.{key}")]);
        let usual = self.role_named(
            get("arn").ok_or("AssumedRoleCredentialProvider needs fs.s3a.assumed.role.arn")?,
        );
        let with_scheme = |url: String| {
            if url.contains("://") {
                url
            } else {
                format!("https://{url}")
            }
        };
        let role = Role {
            endpoint: get("sts.endpoint").map_or(usual.endpoint, with_scheme),
            region: get("sts.endpoint.region").unwrap_or(usual.region),
            external_id: get("external.id"),
            session_name: get("session.name"),
            policy: get("policy"),
            ..usual
        };
        let source = self
            .of_providers(&get("credentials.provider").unwrap_or_default())?
            .ok_or("fs.s3a.assumed.role.arn needs fs.s3a.access.key")?;
        Ok(Some(Identity::Role(
            Box::new(Identity::Plain(source)),
            role,
        )))
    }

    fn of_providers(&self, providers: &str) -> Result<Option<Options>, String> {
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
            return Ok(Some(found));
        }
        (self.job.instance_metadata || begins_with_instance)
            .then(|| self.machine_role())
            .transpose()
    }

    fn machine_role(&self) -> Result<Options, String> {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::S3Settings;
    use crate::s3::transport::Transport;

    /// Returns one option for the bucket `lake`, from variables and Hadoop's keys in the form `NAME=VALUE …`.
    fn option(key: Key, job: &S3Settings, pairs: &str) -> Result<String, String> {
        let pairs = pairs
            .split_whitespace()
            .filter_map(|pair| pair.split_once('='))
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        let (variables, site) = pairs.partition(|(name, _)| name.starts_with("AWS_"));
        let mut sources = SettingSources {
            bucket: "lake",
            job,
            variables,
            site,
        };
        let identity = sources.identity();
        let builder = sources.builder()?;
        let transport = Transport::new(std::time::Duration::ZERO, None)?;
        Ok(identity?
            .applied_to(builder, &transport)?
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
                "is in neither",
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
    fn keys_and_the_region_are_found_in_the_order_of_the_aws_command_line() {
        const KEYS: &str = "AWS_ACCESS_KEY_ID=variable AWS_SECRET_ACCESS_KEY=b";
        const WEB: &str = "AWS_WEB_IDENTITY_TOKEN_FILE=token AWS_ROLE_ARN=web";
        const CONTAINER: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI=/role";
        let file = tempfile::NamedTempFile::new().unwrap();
        let profiles = "[default]\nregion = eu-west-1\naws_access_key_id = default\naws_secret_access_key = b\n\
                        [profile bare]\nregion = eu-north-1\n";
        std::fs::write(&file, profiles).unwrap();
        let found = |key, pairs: &[&str]| {
            let pairs = format!(
                "AWS_CONFIG_FILE={} {}",
                file.path().display(),
                pairs.join(" ")
            );
            option(key, &S3Settings::default(), &pairs)
        };

        for (pairs, key, value) in [
            (&[KEYS][..], Key::Region, "eu-west-1"),
            (&[KEYS], Key::AccessKeyId, "variable"),
            (&[KEYS, "AWS_PROFILE=bare"], Key::Region, "eu-north-1"),
            (&[KEYS, "AWS_REGION=sa-east-1"], Key::Region, "sa-east-1"),
            (&[WEB], Key::Region, "eu-west-1"),
            (&[WEB, "AWS_PROFILE=bare"], Key::RoleArn, "web"),
            (&[WEB, "AWS_PROFILE=default"], Key::RoleArn, "web"),
            (&[CONTAINER], Key::AccessKeyId, "default"),
            (
                &[CONTAINER, "AWS_PROFILE=bare"],
                Key::ContainerCredentialsRelativeUri,
                "/role",
            ),
            (
                &["fs.s3a.access.key=hadoop fs.s3a.secret.key=b"],
                Key::AccessKeyId,
                "hadoop",
            ),
        ] {
            assert_eq!(found(key, pairs).unwrap(), value, "{pairs:?}");
        }
        let mistyped = found(Key::RoleArn, &[WEB, "AWS_PROFILE=bear"]);
        assert!(mistyped.unwrap_err().contains("is in neither"));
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
