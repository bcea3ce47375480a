//! Fetches an access token with a client's credentials (RFC 6749, section 4.4).

use std::time::Duration;

use broker_common::causes::in_full;
use broker_credentials::OAuthClient;
use broker_protocol::sasl::Secret;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::header::{ACCEPT, CONTENT_TYPE};
use serde::Deserialize;
use serde_json::Value;

use crate::tls::{TlsConfig, http_client_builder};

const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_BYTES: usize = 1 << 20;
const MAX_LIFETIME_SECONDS: u64 = 86_400;

#[derive(Deserialize)]
pub(super) struct IssuedToken {
    pub(super) access_token: Secret,
    #[serde(default)]
    expires_in: Value,
}

impl IssuedToken {
    pub(super) fn lifetime(&self) -> Option<Duration> {
        Some(Duration::from_secs(
            self.expires_in.as_u64()?.min(MAX_LIFETIME_SECONDS),
        ))
    }
}

fn encoded(text: &str) -> String {
    const ESCAPED: &percent_encoding::AsciiSet =
        &NON_ALPHANUMERIC.remove(b'_').remove(b'-').remove(b'.');
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// Its error continues a sentence about the endpoint.
pub(super) async fn fetch(client: &OAuthClient) -> Result<IssuedToken, String> {
    let unusable = |error| format!("cannot be used: {error}");
    let failed =
        |error: reqwest::Error| format!("cannot be reached: {}", in_full(&error.without_url()));
    let mut tls = None;
    if client.token_url.starts_with("https:") {
        tls = Some(
            TlsConfig {
                ca_file: client.ca_file.clone(),
                ..TlsConfig::default()
            }
            .connector()
            .await
            .map_err(unusable)?,
        );
    }
    let builder = http_client_builder(tls.as_ref()).map_err(unusable)?;
    // Without TLS, a proxy would see the secret.
    let http = if tls.is_some() {
        builder
    } else {
        builder.no_proxy()
    }
    .timeout(TIMEOUT)
    .build()
    .map_err(failed)?;

    let [id, secret] = client.login.clone().map(|part| {
        if client.encodes_login {
            encoded(&part)
        } else {
            part
        }
    });
    let form = Vec::from_iter(
        client
            .form
            .iter()
            .map(|(name, value)| format!("{name}={}", encoded(value))),
    )
    .join("&");
    let request = http
        .post(&client.token_url)
        .basic_auth(id, Some(&secret))
        .header(ACCEPT, "application/json")
        .header(CONTENT_TYPE, "application/x-www-form-urlencoded");
    let mut response = request.body(form).send().await.map_err(failed)?;
    let mut body = Vec::new();
    while body.len() < MAX_BYTES
        && let Some(chunk) = response.chunk().await.map_err(failed)?
    {
        body.extend(chunk);
    }
    serde_json::from_slice(&body).map_err(|_| {
        let refusal: Value = serde_json::from_slice(&body).unwrap_or_default();
        let reasons = ["error", "error_description"]
            .into_iter()
            .filter_map(|key| refusal.get(key)?.as_str());
        format!(
            "answered {} without a token: {:.300}",
            response.status(),
            Vec::from_iter(reasons).join(": ").replace(&secret, "…")
        )
    })
}
