//! Reads a password or a token from the place that the settings name.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use broker_common::saved_text::without_bom;
use broker_credentials::{referenced_secret, split_reference};
use broker_protocol::sasl::Secret;

use crate::error::{Error, Result};
use crate::watched::Watched;

/// The three settings that may hold a secret, of which at most one is set.
#[derive(Debug, Clone, Copy)]
pub struct SecretSource<'a> {
    /// The names of the settings, in the order of the fields below.
    pub keys: [&'static str; 3],
    /// The secret itself.
    pub value: Option<&'a Secret>,
    /// A file that contains only the secret. A trailing newline is ignored.
    pub file: Option<&'a Path>,
    /// The name of an environment variable.
    pub variable: Option<&'a str>,
}

impl SecretSource<'_> {
    /// Returns the secret, or `None` if no setting is set. Cancel safe.
    ///
    /// # Errors
    /// [`Error::InvalidConfig`], which never contains the secret.
    pub async fn read(self) -> Result<Option<Secret>> {
        let [value_key, file_key, variable_key] = self.keys;
        let (field, problem) = match (self.value, self.file, self.variable) {
            (value, None, None) => return Ok(value.cloned()),
            (None, Some(path), None) => match read_file(path).await {
                Ok(secret) => return Ok(Some(secret)),
                Err(why) => (
                    file_key,
                    format!("refers to {}, which cannot be read: {why}", path.display()),
                ),
            },
            (None, None, Some(name)) => match std::env::var(name) {
                Ok(value) => return Ok(Some(Secret::new(value))),
                Err(_) => (
                    variable_key,
                    format!("refers to {name}, which is not set or not UTF-8"),
                ),
            },
            _ => {
                let [value, file, variable] =
                    self.keys.map(|key| key.rsplit('.').next().unwrap_or(key));
                (
                    value_key,
                    format!(
                        "has more than one source: set only one of {value}, {file} and {variable}"
                    ),
                )
            }
        };
        Err(Error::InvalidConfig { field, problem })
    }
}

pub(crate) async fn read_file(path: &Path) -> std::result::Result<Secret, String> {
    let (file, _) = split_reference(path);
    // Open permissions are not an error, because they may be intentional.
    if let Ok(found) = tokio::fs::metadata(file).await
        && found.permissions().mode() & 0o077 != 0
    {
        tracing::warn!(path = %file.display(), "file is accessible to other users; run chmod 600 on it");
    }
    let path = path.to_owned();
    tokio::task::spawn_blocking(move || secret_in(&path))
        .await
        .map_err(|error| error.to_string())?
}

/// A password that follows its file, if it has one.
#[derive(Debug)]
pub(crate) struct Password {
    file: Option<PathBuf>,
    watched: Watched<Secret>,
}

impl Password {
    pub(crate) fn new(first: Secret, file: Option<PathBuf>) -> Self {
        Self {
            watched: Watched::new(file.as_slice(), first),
            file,
        }
    }

    pub(crate) fn current(&self) -> Secret {
        let file = self
            .file
            .as_deref()
            .map(|path| split_reference(path).0.to_owned());
        self.watched.current(file.as_slice(), || {
            let path = self.file.clone().unwrap_or_default();
            let why = match secret_in(&path) {
                Ok(secret) if secret.expose().is_empty() => "it is empty".to_owned(),
                Ok(secret) => return Ok(secret),
                Err(why) => why,
            };
            Err(Error::InvalidConfig {
                field: "sasl.password_file",
                problem: format!("refers to {}, which cannot be read: {why}", path.display()),
            })
        })
    }
}

fn secret_in(path: &Path) -> std::result::Result<Secret, String> {
    if let Some(secret) = referenced_secret(path)? {
        return Ok(Secret::new(secret));
    }
    let bytes = std::fs::read(path).map_err(|error| error.to_string())?;
    let text = String::from_utf8(bytes).map_err(|_| "it is not UTF-8")?;
    Ok(Secret::new(
        without_bom(&text).trim_end_matches(['\r', '\n']),
    ))
}
