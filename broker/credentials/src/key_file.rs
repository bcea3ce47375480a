//! Turns whatever a setting for certificates or a key names into plain PEM.

use std::path::{Path, PathBuf};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use broker_common::saved_text::normalised_pem;
use zeroize::Zeroizing;

use crate::properties::{Properties, read_file, split_reference};
use crate::store::pem_section;
use crate::{Result, decryption, jks, pkcs12};

const OLD_OPENSSL: &str =
    "its key has OpenSSL's old encryption; convert it: openssl pkcs8 -topk8 -in OLD -out NEW";

/// The part of a store that a setting needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum KeyUse {
    /// The trusted certificates.
    Authorities,
    /// The key's certificate, and its issuers.
    Chain,
    /// The private key.
    Key,
}

impl KeyUse {
    /// Returns the keys that name a file, and those that have PEM themselves: Java's, then librdkafka's.
    const fn keys(self) -> [[&'static str; 2]; 2] {
        match self {
            Self::Authorities => [
                ["truststore.location", "ca.location"],
                ["truststore.certificates", "ca.pem"],
            ],
            Self::Chain => [
                ["keystore.location", "certificate.location"],
                ["keystore.certificate.chain", "certificate.pem"],
            ],
            Self::Key => [
                ["keystore.location", "key.location"],
                ["keystore.key", "key.pem"],
            ],
        }
    }

    pub(crate) fn is_named(self, file: &Properties, prefix: &str) -> bool {
        self.keys()
            .iter()
            .flatten()
            .any(|key| file.get(&format!("{prefix}.{key}")).is_some())
    }
}

/// The parts of a certificate that may hold the server's host name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum HostCheck {
    /// The certificate's `subjectAltName`.
    AlternativeNames,
    /// The same, or the common name if there is none, as Kafka's clients do.
    AlsoCommonName,
    /// Nothing.
    Off,
}

/// A file of PEM, JKS or PKCS#12, or of properties that name one with its password.
#[expect(missing_debug_implementations, reason = "it holds passwords")]
pub struct KeyFile<'a> {
    path: &'a Path,
    prefix: &'a str,
    properties: Option<Properties>,
}

impl<'a> KeyFile<'a> {
    /// In `FILE#PART`, the part takes the place of `ssl` in the keys.
    pub fn open(reference: &'a Path) -> Result<Self> {
        let (path, prefix) = split_reference(reference);
        let properties = if prefix.is_some() {
            Some(Properties::read(path)?)
        } else {
            Properties::detect(path)?
        };
        // A client's file without a trust store means the system's. Any other name that selects nothing is a mistake.
        let is_of_client = matches!(prefix, Some("ssl" | "schema.registry.ssl"));
        let prefix = prefix.unwrap_or("ssl");
        if !is_of_client
            && properties
                .iter()
                .any(|file| file.below(prefix).next().is_none())
        {
            return Err(format!("it has no key that begins with {prefix}"));
        }
        Ok(Self {
            path,
            prefix,
            properties,
        })
    }

    /// Returns the files whose change may change the result.
    #[must_use]
    pub fn inputs(reference: &'a Path) -> Vec<PathBuf> {
        let named = Self::open(reference)
            .into_iter()
            .flat_map(|file| {
                [KeyUse::Authorities, KeyUse::Chain, KeyUse::Key].map(|used| file.location(used))
            })
            .flatten();
        [split_reference(reference).0.to_owned()]
            .into_iter()
            .chain(named)
            .collect()
    }

    fn get(&self, key: &str) -> Option<&str> {
        self.properties
            .as_ref()?
            .get(&format!("{}.{key}", self.prefix))
    }

    fn location(&self, used: KeyUse) -> Option<PathBuf> {
        let [locations, _] = used.keys();
        // With `probe`, librdkafka takes the system's certificates.
        let path = locations
            .iter()
            .find_map(|key| self.get(key))
            .filter(|path| *path != "probe")?;
        Some(self.properties.as_ref()?.locate(path))
    }

    /// Returns how a client with these authorities checks the server's name.
    #[must_use]
    pub fn host_check(&self) -> HostCheck {
        let key = format!("{}.endpoint.identification.algorithm", self.prefix);
        match self
            .properties
            .as_ref()
            .and_then(|file| file.values.get(&key))
        {
            Some(name) if name.is_empty() || name.eq_ignore_ascii_case("none") => HostCheck::Off,
            _ => HostCheck::AlsoCommonName,
        }
    }

    /// Returns `None` if the properties name nothing for this use.
    pub fn pem(&self, used: KeyUse) -> Result<Option<Zeroizing<Vec<u8>>>> {
        if self.properties.is_none() {
            return self.decode(&read_file(self.path)?, used).map(Some);
        }
        if let Some(path) = self.location(used) {
            if path.is_relative() && matches!(path.try_exists(), Ok(false)) {
                return Err(format!(
                    "{} is neither beside it nor in the working directory; give the whole path",
                    path.display()
                ));
            }
            let pem = read_file_or_directory(&path).and_then(|bytes| self.decode(&bytes, used));
            return pem
                .map(Some)
                .map_err(|why| format!("{}: {why}", path.display()));
        }
        let [_, inline] = used.keys();
        inline
            .iter()
            .find_map(|key| self.get(key))
            .map(|text| self.decode(with_line_breaks(text).as_bytes(), used))
            .transpose()
    }

    fn decode(&self, bytes: &[u8], used: KeyUse) -> Result<Zeroizing<Vec<u8>>> {
        let password = self.get(if used == KeyUse::Authorities {
            "truststore.password"
        } else {
            "keystore.password"
        });
        let clear_key = |der: &[u8]| {
            Ok::<_, String>(
                pem_section(
                    "PRIVATE KEY",
                    &decryption::private_key(der, self.get("key.password").or(password))?,
                )
                .into_bytes()
                .into(),
            )
        };
        let store = match bytes {
            _ if bytes.starts_with(jks::MAGIC) => jks::read(bytes, password)?,
            [0x30, 0x80..=0x84, ..] => pkcs12::read(bytes, password)?,
            [0xce, 0xce, 0xce, 0xce, ..] => {
                return Err(
                    "it is a JCEKS store; convert it with `keytool -importkeystore`".to_owned(),
                );
            }
            _ if used == KeyUse::Key
                && let Some(der) = encrypted_key(&String::from_utf8_lossy(bytes))? =>
            {
                return clear_key(&der);
            }
            _ => return Ok(normalised_pem(bytes).into()),
        };
        let certificates = match used {
            KeyUse::Authorities => Vec::from_iter(store.authorities()),
            KeyUse::Chain => Vec::from_iter(&store.only_key()?.chain),
            KeyUse::Key => return clear_key(&store.only_key()?.key),
        };
        Ok(Vec::from_iter(
            certificates
                .iter()
                .flat_map(|der| pem_section("CERTIFICATE", der).into_bytes()),
        )
        .into())
    }
}

/// librdkafka also takes a directory of certificates.
fn read_file_or_directory(path: &Path) -> Result<Zeroizing<Vec<u8>>> {
    let Ok(entries) = path.read_dir() else {
        return read_file(path);
    };
    let texts = entries
        .flatten()
        .filter_map(|entry| std::fs::read_to_string(entry.path()).ok());
    Ok(Vec::from_iter(texts).join("\n").into_bytes().into())
}

/// Restores the lines of PEM, which a property loses.
fn with_line_breaks(text: &str) -> String {
    let line = |part: &str| match part.starts_with("BEGIN ") || part.starts_with("END ") {
        true => format!("\n-----{part}-----\n"),
        false => part.replace(r"\n", "").split_whitespace().collect(),
    };
    text.split("-----").map(line).collect()
}

fn encrypted_key(pem: &str) -> Result<Option<Vec<u8>>> {
    if pem.contains("Proc-Type: 4,ENCRYPTED") {
        return Err(OLD_OPENSSL.to_owned());
    }
    let body = pem
        .split("-----")
        .skip_while(|part| *part != "BEGIN ENCRYPTED PRIVATE KEY")
        .nth(1);
    let der = body.map(|body| BASE64_STANDARD.decode(String::from_iter(body.split_whitespace())));
    der.transpose()
        .map_err(|_| "it contains a malformed PEM section".to_owned())
}
