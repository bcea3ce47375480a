//! Schemas in files.

use std::io::{self, ErrorKind};
use std::path::Path;

use broker_avro::framing::SchemaId;
use broker_avro::schema::{MAX_SCHEMA_BYTES, Schema, SchemaText};
use broker_common::saved_text::without_bom;
use tokio::io::AsyncReadExt as _;

use super::Error;

/// Reads and parses a schema file.
///
/// # Errors
/// The file cannot be read, or is not a schema.
pub async fn read_schema_file(path: &Path) -> Result<(SchemaText, Schema), Error> {
    let mut bytes = Vec::new();
    let read = async {
        let file = tokio::fs::File::open(path).await?;
        file.take(MAX_SCHEMA_BYTES as u64 + 1)
            .read_to_end(&mut bytes)
            .await
    };
    if read.await.map_err(|error| unusable(path, error))? > MAX_SCHEMA_BYTES {
        return Err(unusable(path, "it is larger than the limit of 4 MiB"));
    }
    let text = str::from_utf8(&bytes).map_err(|_| unusable(path, "it is not UTF-8"))?;
    let text = SchemaText::new(without_bom(text));
    let schema = text.parse().map_err(|error| unusable(path, error))?;
    Ok((text, schema))
}

/// Finds the file that is named after an id, or any file with a fingerprint.
pub(super) async fn find(directory: &Path, id: SchemaId) -> Result<Option<SchemaText>, Error> {
    let failed = |error: io::Error| unusable(directory, error);
    // A missing directory is a mistake, and must not look like a missing schema.
    let mut entries = tokio::fs::read_dir(directory).await.map_err(failed)?;
    let name = match id {
        SchemaId::Number(id) | SchemaId::Global(id) => format!("{id}.avsc"),
        SchemaId::Guid(guid) => format!("{guid}.avsc"),
        SchemaId::Only => return Ok(None),
        SchemaId::Fingerprint(wanted) => {
            let mut paths = Vec::new();
            while let Some(entry) = entries.next_entry().await.map_err(failed)? {
                paths.push(entry.path());
            }
            paths.retain(|path| {
                path.extension()
                    .is_some_and(|end| end.eq_ignore_ascii_case("avsc"))
            });
            // Schemas that differ only in logical types share a fingerprint, so the order must not vary.
            paths.sort();
            for path in paths {
                let (text, schema) = read_schema_file(&path).await?;
                if schema.fingerprint() == wanted {
                    return Ok(Some(text));
                }
            }
            return Ok(None);
        }
    };
    let path = directory.join(name);
    match tokio::fs::symlink_metadata(&path).await {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        _ => Ok(Some(read_schema_file(&path).await?.0)),
    }
}

fn unusable(path: &Path, problem: impl std::fmt::Display) -> Error {
    Error::File {
        path: path.to_owned(),
        problem: problem.to_string(),
    }
}
