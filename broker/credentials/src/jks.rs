//! Java's own format of key stores. The crate `jks` panics on a damaged file, and needs a password even for certificates.

use sha1::{Digest as _, Sha1};

use crate::Result;
use crate::decryption::{WRONG_PASSWORD, utf16};
use crate::store::{KeyEntry, Store};

pub(crate) const MAGIC: &[u8] = &[0xfe, 0xed, 0xfe, 0xed, 0, 0, 0, 2];
const KEY_TAG: usize = 1;
const CERTIFICATE_TAG: usize = 2;

/// Without a password it skips the check of the file's integrity, as Java does.
pub(crate) fn read(bytes: &[u8], password: Option<&str>) -> Result<Store> {
    const DAMAGED: &str = "it is a damaged JKS store";
    let (content, digest) = bytes.split_last_chunk::<20>().ok_or(DAMAGED)?;
    let store = Input(content).entries().ok_or(DAMAGED)?;
    let digest_with = |password| {
        Sha1::digest([&utf16(password), b"Mighty Aphrodite".as_slice(), content].concat())
    };
    match password.is_none_or(|password| digest_with(password) == *digest) {
        true => Ok(store),
        false => Err(WRONG_PASSWORD.to_owned()),
    }
}

struct Input<'a>(&'a [u8]);

impl<'a> Input<'a> {
    fn number(&mut self, width: usize) -> Option<usize> {
        Some(
            self.0
                .split_off(..width)?
                .iter()
                .fold(0, |number, byte| number << 8 | usize::from(*byte)),
        )
    }

    /// Reads a length of this width, and then so many bytes.
    fn bytes(&mut self, width: usize) -> Option<&'a [u8]> {
        let length = self.number(width)?;
        self.0.split_off(..length)
    }

    fn certificate(&mut self) -> Option<Vec<u8>> {
        let _type = self.bytes(2)?;
        Some(self.bytes(4)?.to_vec())
    }

    fn entries(mut self) -> Option<Store> {
        let mut store = Store::default();
        self.0 = self.0.strip_prefix(MAGIC)?;
        for _ in 0..self.number(4)? {
            let tag = self.number(4)?;
            let alias = self.bytes(2)?;
            let _time = self.number(8)?;
            match tag {
                KEY_TAG => store.keys.push(KeyEntry {
                    alias: String::from_utf8_lossy(alias).into_owned(),
                    key: self.bytes(4)?.to_vec().into(),
                    chain: (0..self.number(4)?)
                        .map(|_| self.certificate())
                        .collect::<Option<_>>()?,
                }),
                CERTIFICATE_TAG => store.trusted.push(self.certificate()?),
                _ => return None,
            }
        }
        Some(store)
    }
}
