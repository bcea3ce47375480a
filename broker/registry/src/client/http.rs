//! One JSON request to a registry, with TLS, authentication and retries.
//!
//! Each request has its own connection, because a task asks once per schema. Redirects are not followed, so
//! credentials go only to the configured address.

use std::time::Duration;

use backon::{BackoffBuilder as _, ExponentialBuilder};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use broker_avro::schema::parse_json;
use broker_client::{Secret, SecretSource};
use broker_common::causes::in_full;
use bytes::Bytes;
use reqwest::StatusCode;
use reqwest::header::{self, HeaderValue};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls;

use super::{Error, RegistryKind, RegistrySettings, Timeouts};
use crate::{MAX_BODY_BYTES, MEDIA_TYPE};

#[derive(Clone, Copy)]
pub(super) struct Http<'a> {
    pub(super) config: &'a RegistrySettings,
    pub(super) timeouts: Timeouts,
}

impl Http<'_> {
    /// Sends a GET, or a POST if there is a body. Returns `None` if the registry itself says "not found".
    pub(super) async fn json<T: DeserializeOwned>(
        self,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Option<T>, Error> {
        self.parsed(path, body, |answer| serde_json::from_slice(answer).ok())
            .await
    }

    /// Gets a schema that is the whole body of the answer.
    pub(super) async fn schema(self, path: &str) -> Result<Option<String>, Error> {
        let as_schema =
            |answer: &[u8]| Some(parse_json(str::from_utf8(answer).ok()?).ok()?.to_string());
        self.parsed(path, None, as_schema).await
    }

    async fn parsed<T>(
        self,
        path: &str,
        body: Option<&Value>,
        parse: fn(&[u8]) -> Option<T>,
    ) -> Result<Option<T>, Error> {
        let (url, status, answer) = self.with_retries(path, body).await?;
        let foreign = || Error::Foreign {
            url: url.clone(),
            found: format!("{status}, with {}", describe(&answer)),
        };
        if status.is_success() {
            return parse(&answer).map(Some).ok_or_else(foreign);
        }
        if matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
            let status = status.to_string();
            return Err(Error::Denied { url, status });
        }
        let problem: Value = serde_json::from_slice(&answer).map_err(|_| foreign())?;
        let message = problem.get("message").and_then(Value::as_str);
        match (status, message) {
            (StatusCode::NOT_FOUND, _) if self.says_not_found(&problem) => Ok(None),
            (StatusCode::NOT_FOUND, _) | (_, None) => Err(foreign()),
            (_, Some(message)) => {
                let message = message.chars().take(1_000).collect();
                Err(Error::Refused { url, message })
            }
        }
    }

    /// Tells a missing schema from a missing page. Both products answer a wrong path with 404 and JSON.
    fn says_not_found(self, problem: &Value) -> bool {
        if self.config.kind == RegistryKind::Confluent {
            let code = problem.get("error_code").and_then(Value::as_u64);
            return matches!(code, Some(40401..=40403));
        }
        let name = problem.get("name").and_then(Value::as_str);
        name.is_some_and(|name| name.ends_with("NotFoundException") && name != "NotFoundException")
    }

    /// Tries the addresses in turn, and pauses after each round.
    async fn with_retries(
        self,
        path: &str,
        body: Option<&Value>,
    ) -> Result<(String, StatusCode, Bytes), Error> {
        let bases = self
            .config
            .urls()
            .map_err(|problem| Error::Config(format!("the registry {problem}")))?;
        let deadline = Instant::now() + self.timeouts.retries;
        let mut pauses = ExponentialBuilder::default()
            .with_min_delay(Duration::from_millis(100))
            .with_max_delay(Duration::from_secs(2))
            .with_jitter()
            .without_max_times()
            .build();
        let mut last = Error::Config("the registry has no `url`".to_owned());
        while !bases.is_empty() {
            for base in &bases {
                let url = self.url(base.to_string().trim_end_matches('/'), path)?;
                let sent = timeout(self.timeouts.request, self.send(&url, body)).await;
                last = match sent {
                    Ok(Ok((status, _))) if may_pass(status) => unavailable(&url, status),
                    Ok(Ok((status, answer))) => return Ok((url, status, answer)),
                    Ok(Err(error @ Error::Unavailable { .. })) => error,
                    Ok(Err(error)) => return Err(error),
                    Err(_) => unavailable(
                        &url,
                        format!("no answer within {:?}", self.timeouts.request),
                    ),
                };
            }
            let pause = pauses.next().unwrap_or_default();
            if Instant::now() + pause >= deadline {
                break;
            }
            tracing::debug!(error = %last, "retrying");
            tokio::time::sleep(pause).await;
        }
        Err(last)
    }

    /// Appends a path. A URL cannot have the segments `.` and `..`, so such a subject is prefixed with its context.
    fn url(self, base: &str, path: &str) -> Result<String, Error> {
        let context = base
            .rsplit_once("/contexts/")
            .map_or("", |(_, name)| name.trim_matches([':', '.']));
        let mut url = base.to_owned();
        for segment in path.split_inclusive(['/', '?']) {
            if matches!(segment.trim_end_matches(['/', '?']), "." | "..") {
                if self.config.kind != RegistryKind::Confluent {
                    return Err(Error::Config(
                        "a URL cannot address an artifact named `.` or `..`".to_owned(),
                    ));
                }
                url.extend([":.", context, ":"]);
            }
            url.push_str(segment);
        }
        Ok(url)
    }

    async fn send(self, url: &str, body: Option<&Value>) -> Result<(StatusCode, Bytes), Error> {
        let (credentials, mut tls) = (self.authorization().await?, None);
        if url.starts_with("https:") {
            let settings = self.config.tls.clone().unwrap_or_default();
            tls = Some(settings.connector().await.map_err(in_settings)?);
        }
        let client = http_client(tls.as_ref())?;
        let mut request = match body {
            Some(body) => client
                .post(url)
                .header(header::CONTENT_TYPE, MEDIA_TYPE)
                .body(body.to_string()),
            None => client.get(url),
        };
        if let Some(credentials) = credentials {
            request = request.header(header::AUTHORIZATION, credentials);
        }
        let failed = |error| request_error(url, &error);
        let (mut response, mut answer) = (request.send().await.map_err(failed)?, Vec::new());
        while let Some(chunk) = response.chunk().await.map_err(failed)? {
            if answer.len() + chunk.len() > MAX_BODY_BYTES {
                return Err(Error::TooLarge {
                    url: url.to_owned(),
                });
            }
            answer.extend_from_slice(&chunk);
        }
        Ok((response.status(), answer.into()))
    }

    async fn authorization(self) -> Result<Option<HeaderValue>, Error> {
        let config = self.config;
        let source = match config.username {
            Some(_) => SecretSource {
                keys: ["password", "password_file", "password_env"],
                value: config.password.as_ref(),
                file: config.password_file.as_deref(),
                variable: config.password_env.as_deref(),
            },
            None => SecretSource {
                keys: ["token", "token_file", "token_env"],
                value: None,
                file: config.token_file.as_deref(),
                variable: config.token_env.as_deref(),
            },
        };
        let secret = source.read().await.map_err(in_settings)?;
        let text = match (&config.username, secret.as_ref().map(Secret::expose)) {
            (None, None) => return Ok(None),
            (None, Some(token)) => format!("Bearer {}", token.trim()),
            (Some(user), Some(password)) => {
                format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))
            }
            (Some(_), None) => {
                return Err(Error::Config(
                    "`username` needs password, password_file or password_env; a stored plan never contains the \
                     password itself"
                        .to_owned(),
                ));
            }
        };
        let mut value = HeaderValue::try_from(text)
            .map_err(|_| Error::Config("the token is not one line of text".to_owned()))?;
        value.set_sensitive(true);
        Ok(Some(value))
    }
}

/// Returns an HTTP client that uses no proxy and follows no redirect. Without `tls` it trusts no certificate, and so
/// needs none on this machine.
///
/// # Errors
/// [`Error::Config`] if the TLS library refuses the settings.
pub fn http_client(tls: Option<&TlsConnector>) -> Result<reqwest::Client, Error> {
    broker_client::http_client_builder(tls)
        .map_err(in_settings)?
        .no_proxy()
        .build()
        .map_err(|error| Error::Config(in_full(&error)))
}

/// Classifies a failed request by its innermost cause.
fn request_error(url: &str, error: &reqwest::Error) -> Error {
    let mut cause: &dyn std::error::Error = error;
    // The `source` of an I/O error skips the error that it wraps.
    while let Some(inner) = match cause.downcast_ref::<std::io::Error>() {
        Some(wrapper) => wrapper.get_ref().map(|inner| inner as _),
        None => cause.source(),
    } {
        cause = inner;
    }
    let (url, problem) = (url.to_owned(), cause.to_string());
    if error.is_builder() {
        Error::Config(problem)
    } else if error.is_connect() && cause.is::<rustls::Error>() {
        Error::Tls { url, problem }
    } else {
        Error::Unavailable { url, problem }
    }
}

fn may_pass(status: StatusCode) -> bool {
    status.is_server_error()
        || matches!(
            status,
            StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS
        )
}

fn unavailable(url: &str, problem: impl std::fmt::Display) -> Error {
    Error::Unavailable {
        url: url.to_owned(),
        problem: problem.to_string(),
    }
}

fn in_settings(error: broker_client::Error) -> Error {
    Error::Config(match error {
        broker_client::Error::InvalidConfig { field, problem } => format!("`{field}` {problem}"),
        other => other.to_string(),
    })
}

const fn describe(body: &[u8]) -> &'static str {
    match body.trim_ascii_start() {
        [] => "an empty body",
        [b'<', ..] => "HTML instead of JSON",
        [b'{' | b'[', ..] => "JSON of another shape",
        _ => "a body that is not JSON",
    }
}
