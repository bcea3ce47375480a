//! Translates a Kafka client's properties into the tables of logferry's own client file.

use std::path::Path;

use serde_json::{Value, json};

use crate::Result;
use crate::key_file::KeyUse;
use crate::oauth::{self, OAuthClient};
use crate::properties::{Properties, split_reference};

const MECHANISM: &[&str] = &["sasl.mechanism", "sasl.mechanisms"];
const USERNAME: &[&str] = &["jaas.username", "sasl.username"];
const PASSWORD: &[&str] = &["jaas.password", "sasl.password"];
const PRINCIPAL: &[&str] = &["jaas.principal", "sasl.kerberos.principal"];
const KEYTAB: &[&str] = &["jaas.keyTab", "sasl.kerberos.keytab"];
const SERVICE: &[&str] = &["jaas.serviceName", "sasl.kerberos.service.name"];
const REGISTRY_USER: &[&str] = &[
    "schema.registry.basic.auth.user.info",
    "basic.auth.user.info",
];
const REGISTRY_TOKEN: &[&str] = &["schema.registry.bearer.auth.token", "bearer.auth.token"];
const REGISTRY_SOURCE: &[&str] = &[
    "schema.registry.basic.auth.credentials.source",
    "basic.auth.credentials.source",
];

/// The starts of the keys that concern security.
const SECURITY: [&str; 7] = [
    "ssl.",
    "sasl.",
    "security.",
    "jaas.",
    "bearer.auth.",
    "basic.auth.",
    "enable.ssl.",
];
/// The starts of the further ones that are honoured, or that only tune.
const KNOWN: &str = "security.protocol ssl.truststore. ssl.key. ssl.ca. ssl.certificate. ssl.endpoint. ssl.protocol \
ssl.keystore.location ssl.keystore.password ssl.keystore.type ssl.keystore.key ssl.keystore.certificate. \
sasl.jaas.config sasl.login.refresh. sasl.login.retry. sasl.login.connect. sasl.login.read. sasl.kerberos.ticket. sasl.kerberos.min. \
sasl.oauthbearer.method sasl.oauthbearer.extensions sasl.oauthbearer.header. bearer.auth.credentials.source \
jaas.useKeyTab jaas.useTicketCache jaas.storeKey jaas.renewT jaas.debug jaas.doNotPrompt jaas.refreshKrb5Config \
jaas.extension_ jaas.ssl.truststore. jaas.oauth.ssl. jaas.oauth.sasl.extension.";
/// The ends of the names of the Java classes whose work logferry does itself.
const KNOWN_CLASSES: [&str; 5] = [
    ".OAuthBearerLoginCallbackHandler",
    ".JaasClientOauthLoginCallbackHandler",
    ".DefaultJwtRetriever",
    ".ClientCredentialsJwtRetriever",
    ".FileJwtRetriever",
];

/// The starts of options of JAAS that a message may name.
const JAAS_OPTIONS: [&str; 8] = [
    "oauth.",
    "ssl.",
    "unsecured",
    "tokenauth",
    "ticketCache",
    "username",
    "password",
    "client",
];

const FOR_MSK: &str = "for IAM, use OAUTHBEARER with AWS's signer as `sasl.token_command`";

/// The settings that a file gives.
#[derive(Debug)]
#[non_exhaustive]
pub struct ClientTables {
    /// An object with `brokers`, `tls`, `sasl` and `registry`, as far as the file has them.
    pub values: Value,
    /// The keys that concern security and have no effect.
    pub ignored: Vec<String>,
}

impl ClientTables {
    /// Fails for a key without which the client would have another identity, or would trust more.
    pub fn of(file: &Properties) -> Result<Self> {
        refuse_unsupported(file)?;
        let (has_tls, has_sasl) = match &*file
            .get("security.protocol")
            .unwrap_or("PLAINTEXT")
            .to_uppercase()
        {
            "PLAINTEXT" => (false, false),
            "SSL" => (true, false),
            "SASL_PLAINTEXT" => (false, true),
            "SASL_SSL" => (true, true),
            _ => {
                return Err(
                    "security.protocol must be PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL"
                        .to_owned(),
                );
            }
        };
        let brokers = file
            .first(&["bootstrap.servers", "metadata.broker.list"])
            .map(|all| Vec::from_iter(all.split([',', ' ']).filter(|one| !one.is_empty())));
        let tls = has_tls.then(|| tls(file, "ssl"));
        let sasl = has_sasl.then(|| sasl(file)).transpose()?;
        let mut values =
            json!({"brokers": brokers, "tls": tls, "sasl": sasl, "registry": registry(file)});
        remove_nulls(&mut values);
        let ignored = file
            .values
            .iter()
            .filter(|(key, value)| is_ignored(key, value));
        Ok(Self {
            values,
            ignored: ignored.map(|(key, _)| without_secret(key)).collect(),
        })
    }
}

/// Returns a key for a message. A password without quotes, or without its `=`, may have become part of the key.
fn without_secret(key: &str) -> String {
    if let Some(option) = key.strip_prefix("jaas.")
        && !JAAS_OPTIONS.iter().any(|start| option.starts_with(start))
    {
        return "an unknown option of sasl.jaas.config (put a password in quotes)".to_owned();
    }
    let secret_start = ["password", "secret"]
        .iter()
        .filter_map(|word| Some(key.find(word)? + word.len()))
        .min();
    match secret_start.and_then(|at| key.split_at_checked(at)) {
        Some((name, rest)) if !rest.is_empty() => format!("{name}…"),
        _ => key.to_owned(),
    }
}

fn remove_nulls(value: &mut Value) {
    if let Value::Object(table) = value {
        table.retain(|_, value| !value.is_null());
        table.values_mut().for_each(remove_nulls);
    }
}

fn is_ignored(key: &str, value: &str) -> bool {
    if let Some(("consumer" | "producer" | "admin", key)) = key.split_once('.') {
        return concerns_security(key);
    }
    let key = key.trim_start_matches("schema.registry.");
    let mut read = [
        MECHANISM,
        USERNAME,
        PASSWORD,
        PRINCIPAL,
        KEYTAB,
        SERVICE,
        REGISTRY_USER,
        REGISTRY_TOKEN,
        REGISTRY_SOURCE,
    ]
    .into_iter()
    .chain(oauth::KEYS);
    let is_default = value.is_empty()
        || (key == "ssl.enabled.protocols" && value.contains("1.2"))
        || (key.starts_with("enable.") && value == "true");
    let is_known = read.any(|keys| keys.contains(&key))
        || KNOWN.split(' ').any(|start| key.starts_with(start))
        || KNOWN_CLASSES.iter().any(|end| value.ends_with(end));
    concerns_security(key) && !is_default && !is_known
}

fn concerns_security(key: &str) -> bool {
    SECURITY.iter().any(|start| key.starts_with(start))
}

fn refuse_unsupported(file: &Properties) -> Result<()> {
    for (key, value) in file.values.iter().filter(|(_, value)| !value.is_empty()) {
        let is_secured = concerns_security(key);
        let remedy = match &**key {
            _ if is_secured
                && (value == "AWS_MSK_IAM" || value.starts_with("software.amazon.msk.")) =>
            {
                FOR_MSK
            }
            _ if is_secured && value.contains("${") && file.get("config.providers").is_some() => {
                "config.providers are not asked, so write the value itself"
            }
            "ssl.crl.location" | "schema.registry.ssl.crl.location" => {
                "logferry checks no revocation lists"
            }
            "jaas.tokenauth" if value == "true" => "delegation tokens are not supported",
            "jaas.ticketCache" => "name the cache in KRB5CCNAME instead",
            _ => continue,
        };
        return Err(format!(
            "{} cannot be honoured: {remedy}",
            without_secret(key)
        ));
    }
    Ok(())
}

fn tls(file: &Properties, prefix: &str) -> Value {
    let reference = file.reference(prefix);
    let own = KeyUse::Key.is_named(file, prefix).then_some(&reference);
    json!({"ca_file": reference, "certificate_file": own, "key_file": own})
}

fn sasl(file: &Properties) -> Result<Value> {
    if file.first(MECHANISM).is_none() && file.first(PASSWORD).is_some() {
        return Err(
            "it has a password but no sasl.mechanism, such as PLAIN or SCRAM-SHA-512".to_owned(),
        );
    }
    let mechanism = file.first(MECHANISM).unwrap_or("GSSAPI").to_uppercase();
    Ok(match &*mechanism {
        "PLAIN" | "SCRAM-SHA-256" | "SCRAM-SHA-512" => {
            let missing = "username and password must be in sasl.jaas.config, or in sasl.username and sasl.password";
            let (username, _) = file
                .first(USERNAME)
                .zip(file.first(PASSWORD))
                .ok_or(missing)?;
            json!({"mechanism": mechanism, "username": username, "password_file": file.reference("sasl")})
        }
        "GSSAPI" => {
            let keytab = file
                .first(KEYTAB)
                .filter(|_| !file.is("jaas.useKeyTab", "false"))
                .map(|path| file.locate(path).display().to_string());
            json!({"mechanism": mechanism, "principal": file.first(PRINCIPAL), "keytab": keytab, "service_name": file.first(SERVICE)})
        }
        "OAUTHBEARER" => {
            let token_file = match file
                .first(oauth::TOKEN_URL)
                .and_then(|url| url.strip_prefix("file:"))
            {
                Some(path) => path.trim_start_matches("//").to_owned(),
                None => OAuthClient::of(file).map(|_| file.reference("sasl"))?,
            };
            json!({"mechanism": mechanism, "token_file": token_file})
        }
        _ => {
            return Err(
                "sasl.mechanism must be PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, GSSAPI or OAUTHBEARER"
                    .to_owned(),
            );
        }
    })
}

/// Returns the registry's user and password.
fn registry_login(file: &Properties) -> Option<(&str, &str)> {
    match file.first(REGISTRY_SOURCE) {
        Some("SASL_INHERIT") => file.first(USERNAME).zip(file.first(PASSWORD)),
        _ => file
            .first(REGISTRY_USER)
            .or_else(|| login_in(file.get("schema.registry.url")?))?
            .split_once(':'),
    }
}

fn login_in(url: &str) -> Option<&str> {
    Some(
        url.split_once("://")?
            .1
            .split(',')
            .next()?
            .rsplit_once('@')?
            .0,
    )
}

fn registry(file: &Properties) -> Option<Value> {
    let url = file.get("schema.registry.url")?;
    let url = login_in(url).map_or_else(
        || url.to_owned(),
        |login| url.replace(&format!("{login}@"), ""),
    );
    let username = registry_login(file).map(|(username, _)| username);
    let secret = file.reference("schema.registry");
    let token = file
        .first(REGISTRY_TOKEN)
        .filter(|_| username.is_none())
        .map(|_| &secret);
    let tls = url
        .starts_with("https:")
        .then(|| tls(file, "schema.registry.ssl"));
    Some(
        json!({"url": url, "username": username, "password_file": username.map(|_| &secret), "token_file": token, "tls": tls}),
    )
}

/// Returns the secret of `FILE#sasl` or `FILE#schema.registry`, and `None` for any other path.
pub fn referenced_secret(path: &Path) -> Result<Option<String>> {
    let (file, Some(part @ ("sasl" | "schema.registry"))) = split_reference(path) else {
        return Ok(None);
    };
    let file = Properties::read(file)?;
    let secret = match part {
        "sasl" => file.first(PASSWORD),
        _ => registry_login(&file)
            .map(|(_, password)| password)
            .or_else(|| file.first(REGISTRY_TOKEN)),
    };
    Ok(Some(secret.ok_or("it has no password")?.to_owned()))
}
