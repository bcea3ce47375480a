//! Schemas in files.

use std::collections::HashSet;
use std::io::{self, ErrorKind};
use std::path::Path;

use broker_avro::framing::SchemaId;
use broker_avro::schema::{MAX_SCHEMA_BYTES, Schema, SchemaText};
use broker_common::saved_text::without_bom;
use broker_schema::protobuf::files as protobuf;
use broker_schema::{Language, SchemaBundle};
use tokio::io::AsyncReadExt as _;

use super::Error;
use crate::MAX_REFERENCES;

/// Reads and parses a schema file.
///
/// # Errors
/// The file cannot be read, or is not a schema.
pub async fn read_schema_file(path: &Path) -> Result<(SchemaText, Schema), Error> {
    let text = SchemaText::new(read_text(path).await?);
    let schema = text.parse().map_err(|error| unusable(path, error))?;
    Ok((text, schema))
}

/// Reads and checks a schema file in any language.
///
/// A Protobuf file is a descriptor set unless its name ends in `.proto`. The imports of a `.proto` file are looked for in
/// its directory, and in each one above it.
///
/// # Errors
/// A file cannot be read, or is not a schema.
pub async fn read_bundle_file(path: &Path, language: Language) -> Result<SchemaBundle, Error> {
    let bundle = match language {
        Language::Protobuf
            if path
                .extension()
                .is_some_and(|end| end.eq_ignore_ascii_case("proto")) =>
        {
            read_with_imports(path).await?
        }
        Language::Protobuf => protobuf::from_descriptor_set(&read_bytes(path).await?)
            .map_err(|why| unusable(path, why))?,
        _ => SchemaBundle::new(language, read_text(path).await?, Vec::new()),
    };
    bundle.parse().map_err(|why| unusable(path, why))?;
    Ok(bundle)
}

async fn read_with_imports(path: &Path) -> Result<SchemaBundle, Error> {
    let whole = std::path::absolute(path).map_err(|error| unusable(path, error))?;
    let opened = async |name: String, file: &Path| {
        let text = read_text(file).await?;
        let imports =
            protobuf::imports(&file.to_string_lossy(), &text).map_err(|why| unusable(path, why))?;
        Ok::<_, Error>((name, text, imports.into_iter()))
    };
    let (mut open, mut done, mut seen) = (
        vec![opened(String::new(), path).await?],
        Vec::new(),
        HashSet::new(),
    );
    while let Some((.., imports)) = open.last_mut() {
        let Some(name) = imports.next() else {
            done.extend(open.pop().map(|(name, text, _)| (name, text)));
            continue;
        };
        if seen.len() >= MAX_REFERENCES {
            return Err(unusable(
                path,
                format!("it has more than {MAX_REFERENCES} imports, which is the limit"),
            ));
        }
        if seen.insert(name.clone()) && !protobuf::is_built_in(&name) {
            let found = whole
                .ancestors()
                .skip(1)
                .map(|directory| directory.join(&name))
                .find(|file| file.is_file());
            let missing = || {
                unusable(
                    path,
                    format!("the import `{name}` is missing from its directory and those above it"),
                )
            };
            let file = found.ok_or_else(missing)?;
            open.push(opened(name, &file).await?);
        }
    }
    let (_, text) = done.pop().unwrap_or_default();
    Ok(SchemaBundle::new(Language::Protobuf, text, done))
}

async fn read_bytes(path: &Path) -> Result<Vec<u8>, Error> {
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
    Ok(bytes)
}

async fn read_text(path: &Path) -> Result<String, Error> {
    let bytes = read_bytes(path).await?;
    let text = str::from_utf8(&bytes).map_err(|_| unusable(path, "it is not UTF-8"))?;
    Ok(without_bom(text).to_owned())
}

/// Finds the file that is named after an id, or any file with a fingerprint.
pub(super) async fn find(
    directory: &Path,
    id: SchemaId,
    language: Language,
) -> Result<Option<SchemaBundle>, Error> {
    let extension = match language {
        Language::Protobuf => "proto",
        Language::Json => "json",
        _ => "avsc",
    };
    let failed = |error: io::Error| unusable(directory, error);
    // A missing directory is a mistake, and must not look like a missing schema.
    let mut entries = tokio::fs::read_dir(directory).await.map_err(failed)?;
    let name = match id {
        SchemaId::Number(id) | SchemaId::Global(id) => format!("{id}.{extension}"),
        SchemaId::Guid(guid) => format!("{guid}.{extension}"),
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
                    return Ok(Some(text.into()));
                }
            }
            return Ok(None);
        }
    };
    let path = directory.join(name);
    match tokio::fs::symlink_metadata(&path).await {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        _ => read_bundle_file(&path, language).await.map(Some),
    }
}

fn unusable(path: &Path, problem: impl std::fmt::Display) -> Error {
    Error::File {
        path: path.to_owned(),
        problem: problem.to_string(),
    }
}
