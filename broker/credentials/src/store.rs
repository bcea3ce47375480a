//! The content of a key store, whatever its format.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use zeroize::Zeroizing;

use crate::Result;

/// All items are DER.
#[derive(Default)]
pub(crate) struct Store {
    pub(crate) trusted: Vec<Vec<u8>>,
    pub(crate) keys: Vec<KeyEntry>,
}

pub(crate) struct KeyEntry {
    pub(crate) alias: String,
    /// The key's own certificate comes first.
    pub(crate) chain: Vec<Vec<u8>>,
    /// PKCS#8, which may be encrypted.
    pub(crate) key: Zeroizing<Vec<u8>>,
}

impl Store {
    /// As in Java, the own certificate of a key is trusted too.
    pub(crate) fn authorities(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.trusted
            .iter()
            .chain(self.keys.iter().filter_map(|entry| entry.chain.first()))
    }

    pub(crate) fn only_key(&self) -> Result<&KeyEntry> {
        const COPY_ONE: &str =
            "keytool -importkeystore -srcalias ALIAS -srckeystore OLD -destkeystore NEW";
        match &self.keys[..] {
            [] => Err("it has no private key, so it may be the trust store".to_owned()),
            [only] => Ok(only),
            several => {
                let aliases = Vec::from_iter(several.iter().map(|entry| &entry.alias));
                Err(format!(
                    "it has the keys {aliases:?}; copy one into a store of its own: {COPY_ONE}"
                ))
            }
        }
    }
}

pub(crate) fn pem_section(label: &str, der: &[u8]) -> String {
    format!(
        "-----BEGIN {label}-----\n{}\n-----END {label}-----\n",
        BASE64_STANDARD.encode(der)
    )
}
