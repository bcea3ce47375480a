//! The client credentials of OAuth, in the keys of Java, librdkafka and Strimzi.

use std::path::{Path, PathBuf};

use crate::Result;
use crate::properties::{Properties, split_reference};

pub(crate) const TOKEN_URL: &[&str] = &[
    "sasl.oauthbearer.token.endpoint.url",
    "jaas.oauth.token.endpoint.uri",
];
const ID: &[&str] = &[
    "sasl.oauthbearer.client.credentials.client.id",
    "sasl.oauthbearer.client.id",
    "jaas.clientId",
    "jaas.oauth.client.id",
];
const SECRET: &[&str] = &[
    "sasl.oauthbearer.client.credentials.client.secret",
    "sasl.oauthbearer.client.secret",
    "jaas.clientSecret",
    "jaas.oauth.client.secret",
];
const SCOPE: &[&str] = &["sasl.oauthbearer.scope", "jaas.scope", "jaas.oauth.scope"];
const AUDIENCE: &[&str] = &["jaas.oauth.audience"];
pub(crate) const KEYS: [&[&str]; 5] = [TOKEN_URL, ID, SECRET, SCOPE, AUDIENCE];

/// The keys that ask for a token of somebody other than the client itself.
const OTHER_GRANTS: [&str; 5] = [
    "jaas.oauth.refresh.token",
    "jaas.oauth.access.token",
    "jaas.oauth.password.grant.",
    "jaas.oauth.client.assertion",
    "sasl.oauthbearer.assertion.",
];
const GRANT_TYPE: &[&str] = &[
    "sasl.oauthbearer.grant.type",
    "jaas.oauth.client.credentials.grant.type",
];

/// The request for a token, and what the broker gets with it.
#[expect(missing_debug_implementations, reason = "it holds a secret")]
#[non_exhaustive]
pub struct OAuthClient {
    /// The address that issues tokens.
    pub token_url: String,
    /// The client's id and its secret.
    pub login: [String; 2],
    /// True if those are URL-encoded before they enter the header.
    pub encodes_login: bool,
    /// The fields of the request's form.
    pub form: Vec<(&'static str, String)>,
    /// A reference to the authorities of `token_url`. Default: the system's.
    pub ca_file: Option<PathBuf>,
    /// The extensions of SASL, each as `name=value`.
    pub extensions: Vec<String>,
}

impl OAuthClient {
    /// Returns `None` unless the path is `FILE#sasl`.
    pub fn referenced(path: &Path) -> Result<Option<Self>> {
        let (file, Some("sasl")) = split_reference(path) else {
            return Ok(None);
        };
        Self::of(&Properties::read(file)?).map(Some)
    }

    pub(crate) fn of(file: &Properties) -> Result<Self> {
        refuse_other_grants(file)?;

        let required = |keys: &[&str]| {
            let key = keys.first().unwrap_or(&"");
            file.first(keys).map(str::to_owned).ok_or_else(|| {
                format!("{key} is missing; for other tokens, use `sasl.token_command`")
            })
        };
        let optional = [("scope", SCOPE), ("audience", AUDIENCE)]
            .into_iter()
            .filter_map(|(name, keys)| Some((name, file.first(keys)?.to_owned())));
        let named = file
            .below("jaas.extension_")
            .chain(file.below("jaas.oauth.sasl.extension."))
            .map(|(name, value)| format!("{name}={value}"));
        let listed = file
            .get("sasl.oauthbearer.extensions")
            .into_iter()
            .flat_map(|all| all.split(','))
            .map(|one| one.trim().to_owned());
        Ok(Self {
            token_url: required(TOKEN_URL)?,
            login: [required(ID)?, required(SECRET)?],
            encodes_login: file.is("sasl.oauthbearer.header.urlencode", "true"),
            form: [("grant_type", "client_credentials".to_owned())]
                .into_iter()
                .chain(optional)
                .collect(),
            ca_file: ["jaas.ssl", "jaas.oauth.ssl", "https"]
                .into_iter()
                .find(|prefix| file.below(prefix).next().is_some())
                .map(|prefix| file.reference(prefix).into()),
            extensions: named.chain(listed).collect(),
        })
    }
}

/// Fails if Kafka's client would use another grant, because the client's own credentials would log in as somebody else.
fn refuse_other_grants(file: &Properties) -> Result<()> {
    let is_set = |start: &&str| {
        file.below(start)
            .any(|(rest, value)| !value.is_empty() && rest != ".is.jwt")
    };
    let is_other_type = |key: &&str| {
        file.get(key)
            .is_some_and(|name| name != "client_credentials")
    };
    let of_type = GRANT_TYPE.iter().copied().find(is_other_type);
    let Some(key) = OTHER_GRANTS.into_iter().find(is_set).or(of_type) else {
        return Ok(());
    };
    let key = key.trim_start_matches("jaas.").trim_end_matches('.');
    Err(format!(
        "{key} cannot be honoured: logferry asks for tokens only with client credentials; for other tokens, use `sasl.token_command`"
    ))
}
