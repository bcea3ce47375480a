//! The tokens of OAUTHBEARER (RFC 7628), from a file, a command or a token endpoint. No message shows a token or the command.

use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use broker_credentials::OAuthClient;
use broker_protocol::sasl::Secret;
use tokio::io::AsyncReadExt as _;
use tokio::sync::Mutex;
use tokio::time::Instant;

use super::token_endpoint;
use crate::secret::read_file;

/// The time for which new connections share one token.
const REUSE: Duration = Duration::from_secs(5);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_BYTES: u64 = 1 << 20;

#[derive(Debug)]
pub(super) enum TokenSource {
    File(PathBuf),
    /// A program and its arguments, which may hold a client secret.
    Command(Vec<Secret>),
}

#[derive(Debug, Clone)]
pub(super) struct Token {
    pub(super) value: Secret,
    extensions: Vec<String>,
}

/// A source and its last token.
#[derive(Debug)]
pub(super) struct TokenCache {
    source: TokenSource,
    /// With the time until which it is used.
    last: Mutex<Option<(Instant, Token)>>,
}

impl TokenCache {
    pub(super) fn new(source: TokenSource) -> Self {
        Self {
            source,
            last: Mutex::default(),
        }
    }

    /// The setting that names the source.
    pub(super) const fn key(&self) -> &'static str {
        match self.source {
            TokenSource::File(_) => "sasl.token_file",
            TokenSource::Command(_) => "sasl.token_command",
        }
    }

    /// Returns a fresh token, or the problem with [`Self::key`]. Cancel safe.
    pub(super) async fn current(&self) -> Result<Token, String> {
        let mut last = self.last.lock().await;
        if let Some((_, token)) = last.as_ref().filter(|(until, _)| Instant::now() < *until) {
            return Ok(token.clone());
        }
        let mut reuse = REUSE;
        let mut extensions = Vec::new();
        let text = match &self.source {
            TokenSource::File(path) if let Some(client) = OAuthClient::referenced(path)? => {
                let issued = token_endpoint::fetch(&client).await.map_err(|why| {
                    format!("refers to {}, whose token endpoint {why}", path.display())
                })?;
                reuse = issued.lifetime().map_or(REUSE, |lifetime| lifetime / 2);
                extensions = client.extensions;
                issued.access_token
            }
            TokenSource::File(path) => read_file(path).await.map_err(|why| {
                format!("refers to {}, which cannot be read: {why}", path.display())
            })?,
            TokenSource::Command(command) => tokio::time::timeout(COMMAND_TIMEOUT, run(command))
                .await
                .map_err(|_| format!("did not end within {COMMAND_TIMEOUT:?}"))??,
        };
        let token = text.expose().trim();
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~+/=".contains(&byte);
        if token.is_empty() || !token.bytes().all(is_allowed) {
            return Err(
                "must yield only the token, without JSON, quotes or the word Bearer".to_owned(),
            );
        }
        Ok(last
            .insert((
                Instant::now() + reuse,
                Token {
                    value: Secret::new(token),
                    extensions,
                },
            ))
            .1
            .clone())
    }
}

async fn run(command: &[Secret]) -> Result<Secret, String> {
    let (program, arguments) = command.split_first().ok_or("is empty")?;
    let mut child = tokio::process::Command::new(program.expose())
        .args(arguments.iter().map(Secret::expose))
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()
        .map_err(|error| format!("cannot be started; its first item must be a program: {error}"))?;
    let mut text = String::new();
    if let Some(output) = child.stdout.take() {
        let read = output.take(MAX_BYTES).read_to_string(&mut text).await;
        read.map_err(|error| format!("has unreadable output: {error}"))?;
    }
    match child.wait().await {
        Ok(status) if status.success() => Ok(Secret::new(text)),
        Ok(status) => Err(format!(
            "failed ({status}); run it by hand to see its messages"
        )),
        Err(error) => Err(format!("failed: {error}")),
    }
}

/// The client's first message.
pub(super) fn message(token: &Token) -> Secret {
    let extensions = String::from_iter(token.extensions.iter().flat_map(|pair| [pair, "\x01"]));
    Secret::new(format!(
        "n,,\x01auth=Bearer {}\x01{extensions}\x01",
        token.value.expose()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_failing_command_is_reported_without_its_text() {
        for (script, problem) in [
            ("echo s3cret; exit 3", "exit status: 3"),
            ("echo Bearer s3cret", "only the token"),
            ("true s3cret", "only the token"),
            ("yes s3cret", "failed"),
        ] {
            let tokens = TokenCache::new(TokenSource::Command(
                ["sh", "-c", script].map(Secret::new).into(),
            ));
            let shown = format!("{} {tokens:?}", tokens.current().await.unwrap_err());
            assert!(
                shown.contains(problem) && !shown.contains("s3cret"),
                "{shown}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_replaced_file_is_read_again() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let tokens = TokenCache::new(TokenSource::File(file.path().to_owned()));
        for token in ["first", "second"] {
            std::fs::write(&file, format!("{token}\n")).unwrap();
            assert_eq!(tokens.current().await.unwrap().value.expose(), token);
            tokio::time::advance(REUSE).await;
        }
    }
}
