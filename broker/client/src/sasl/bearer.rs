//! The tokens of OAUTHBEARER (RFC 7628), from a file or a command. No message shows a token or the command.

use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use broker_protocol::sasl::Secret;
use tokio::io::AsyncReadExt as _;
use tokio::sync::Mutex;
use tokio::time::Instant;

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

/// A source and its last token.
#[derive(Debug)]
pub(super) struct TokenCache {
    source: TokenSource,
    last: Mutex<Option<(Instant, Secret)>>,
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
    pub(super) async fn current(&self) -> Result<Secret, String> {
        let mut last = self.last.lock().await;
        if let Some((_, token)) = last.as_ref().filter(|(read, _)| read.elapsed() < REUSE) {
            return Ok(token.clone());
        }
        let text = match &self.source {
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
        Ok(last.insert((Instant::now(), Secret::new(token))).1.clone())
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
pub(super) fn message(token: &Secret) -> Secret {
    Secret::new(format!("n,,\x01auth=Bearer {}\x01\x01", token.expose()))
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
            assert_eq!(tokens.current().await.unwrap().expose(), token);
            tokio::time::advance(REUSE).await;
        }
    }
}
