//! The envelope of the broker's JSON files: format, version and checksum around a body.

use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

const VERSION: u64 = 1;

/// `{"format":…,"version":…,"checksum":"crc32c:…","body":{…}}`; the checksum is over the body as
/// `serde_json` prints it without white space, so that re-indenting the file does no harm.
pub(crate) fn seal(format: &str, body: &impl Serialize) -> String {
    let text = serde_json::json!(body).to_string();
    format!(
        "{{\"format\":\"{format}\",\"version\":{VERSION},\"checksum\":\"{}\",\n\"body\":{text}}}\n",
        checksum(text.as_bytes())
    )
}

pub(crate) fn checksum(bytes: &[u8]) -> String {
    format!("crc32c:{:08x}", crc32c::crc32c(bytes))
}

/// Checks the envelope that [`seal`] wrote, and decodes the body.
pub(crate) fn unseal<T: DeserializeOwned>(format: &str, content: &[u8]) -> Result<T, String> {
    let value: Value =
        serde_json::from_slice(content).map_err(|error| format!("it is not JSON: {error}"))?;
    let field = |name: &str| {
        value
            .get(name)
            .ok_or_else(|| format!("`{name}` is missing"))
    };
    if field("format")?.as_str() != Some(format) {
        return Err(format!("`format` is not {format}"));
    }
    let version = field("version")?;
    if version.as_u64() != Some(VERSION) {
        return Err(format!(
            "unsupported version {version}: this build reads version {VERSION}"
        ));
    }
    let body = field("body")?;
    let expected = checksum(body.to_string().as_bytes());
    let stored = field("checksum")?;
    if stored.as_str() != Some(&expected) {
        return Err(format!(
            "checksum mismatch: stored {stored}, computed {expected}"
        ));
    }
    T::deserialize(body).map_err(|error| format!("its body is invalid: {error}"))
}
