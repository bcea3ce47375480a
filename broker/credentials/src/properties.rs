//! A file of Java's or librdkafka's properties.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use encoding_rs::{Encoding, UTF_8};
use java_properties::PropertiesIter;
use zeroize::Zeroizing;

use crate::{Result, jaas};

const MAX_BYTES: u64 = 16 << 20;

/// The starts of keys that no TOML file of logferry has.
const KAFKA_KEYS: [&str; 5] = [
    "bootstrap.servers",
    "metadata.broker.list",
    "security.protocol",
    "schema.registry.",
    "ssl.",
];

/// The starts of the keys that only librdkafka has. In its files, a backslash escapes only `:` and `=`.
const LIBRDKAFKA_KEYS: [&str; 7] = [
    "sasl.username",
    "sasl.password",
    "sasl.mechanisms",
    "sasl.oauthbearer.method",
    "ssl.ca.",
    "ssl.certificate.",
    "metadata.broker.list",
];

/// The keys and values of a file. The options of `sasl.jaas.config` are keys too, as `jaas.NAME`.
#[expect(missing_debug_implementations, reason = "it holds passwords")]
pub struct Properties {
    pub(crate) file: PathBuf,
    pub(crate) values: BTreeMap<String, String>,
}

/// Splits `FILE#PART`, unless a file has that whole name.
#[must_use]
pub fn split_reference(path: &Path) -> (&Path, Option<&str>) {
    match path.to_str().and_then(|text| text.rsplit_once('#')) {
        Some((file, part)) if !part.contains('/') && path.metadata().is_err() => {
            (Path::new(file), Some(part))
        }
        _ => (path, None),
    }
}

pub(crate) fn read_file(path: &Path) -> Result<Zeroizing<Vec<u8>>> {
    let mut bytes = Zeroizing::new(Vec::new());
    File::open(path)
        .and_then(|file| file.take(MAX_BYTES).read_to_end(&mut bytes))
        .map_err(|error| error.to_string())?;
    Ok(bytes)
}

fn has_key(text: &str, starts: &[&str]) -> bool {
    text.split(['\n', '\r']).any(|line| {
        starts
            .iter()
            .any(|start| line.trim_start().starts_with(start))
    })
}

impl Properties {
    /// Returns `None` for a file of another kind, for one that cannot be read, and for a pipe, which could be read only once.
    pub fn detect(file: &Path) -> Result<Option<Self>> {
        let Some(Ok(bytes)) = file.is_file().then(|| read_file(file)) else {
            return Ok(None);
        };
        let (text, ..) = UTF_8.decode(&bytes);
        let has_extension = file
            .extension()
            .is_some_and(|extension| extension == "properties");
        (has_key(&text, &KAFKA_KEYS) || (has_extension && !has_key(&text, &["["])))
            .then(|| Self::parse(file, &bytes))
            .transpose()
    }

    pub(crate) fn read(file: &Path) -> Result<Self> {
        Self::parse(file, &read_file(file)?)
    }

    fn parse(file: &Path, bytes: &[u8]) -> Result<Self> {
        let (text, ..) = UTF_8.decode(bytes);
        let mut values = BTreeMap::new();
        let mut insert = |key: String, value: String| {
            values.insert(key.trim().to_owned(), value.trim().to_owned());
        };
        if has_key(&text, &LIBRDKAFKA_KEYS)
            && !has_key(&text, &["sasl.jaas.config", "ssl.truststore."])
        {
            for (key, value) in text
                .split(['\n', '\r'])
                .filter_map(|line| line.split_once('='))
            {
                insert(
                    key.to_owned(),
                    value.replace(r"\:", ":").replace(r"\=", "="),
                );
            }
        } else {
            // Kafka's Java tools read ISO 8859-1.
            let text = if Encoding::for_bom(bytes).is_some() {
                text
            } else {
                encoding_rs::mem::decode_latin1(bytes)
            };
            let read = PropertiesIter::new_with_encoding(text.as_bytes(), UTF_8).read_into(insert);
            read.map_err(|error| {
                format!(
                    r"line {} has a malformed \u; write a backslash as \\",
                    error.line_number().unwrap_or(1)
                )
            })?;
        }
        if let Some(entry) = values
            .get("sasl.jaas.config")
            .filter(|entry| !entry.is_empty())
        {
            let options = jaas::options(entry).ok_or(jaas::MALFORMED)?;
            values.extend(
                options
                    .into_iter()
                    .map(|(name, value)| (format!("jaas.{name}"), value)),
            );
        }
        Ok(Self {
            file: file.to_owned(),
            values,
        })
    }

    /// Returns the first value among alternative keys that is not empty.
    pub(crate) fn first(&self, keys: &[&str]) -> Option<&str> {
        keys.iter().find_map(|key| self.get(key))
    }

    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.values
            .get(key)
            .map(String::as_str)
            .filter(|value| !value.is_empty())
    }

    pub(crate) fn is(&self, key: &str, value: &str) -> bool {
        self.get(key)
            .is_some_and(|own| own.eq_ignore_ascii_case(value))
    }

    /// Returns the entries whose keys begin with `prefix`, without it.
    pub(crate) fn below<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.values
            .iter()
            .filter_map(move |(key, value)| Some((key.strip_prefix(prefix)?, &**value)))
    }

    pub(crate) fn reference(&self, part: &str) -> String {
        format!("{}#{part}", self.file.display())
    }

    /// Finds a path in the working directory, as Kafka's clients do, or else beside this file.
    pub(crate) fn locate(&self, path: &str) -> PathBuf {
        let beside = self.file.with_file_name("").join(path);
        if Path::new(path).metadata().is_ok() || beside.metadata().is_err() {
            path.into()
        } else {
            beside
        }
    }
}
