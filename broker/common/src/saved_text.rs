//! Text as editors save it and as `cat` joins it: byte-order marks and missing line ends.

/// The byte-order mark of UTF-8, which Windows programs put at the start of a file.
const BOM: &str = "\u{feff}";

/// Returns `text` without a leading byte-order mark.
pub fn without_bom(text: &str) -> &str {
    text.strip_prefix(BOM).unwrap_or(text)
}

/// Returns `bytes` without a leading UTF-8 byte-order mark.
pub fn bytes_without_bom(bytes: &[u8]) -> &[u8] {
    bytes.strip_prefix(BOM.as_bytes()).unwrap_or(bytes)
}

/// Returns PEM text in which every section begins at the start of a line.
///
/// PEM parsers skip a section silently when its `-----BEGIN` follows a byte-order mark or the `-----END
/// …-----` of the section before. A section that is commented out stays as it is.
pub fn normalised_pem(saved: &[u8]) -> Vec<u8> {
    let text = String::from_utf8_lossy(saved).replace(BOM, "");
    let mut normal = String::with_capacity(text.len() + 1);
    for line in text
        .split(['\n', '\r'])
        .map(str::trim)
        .filter(|line| !line.is_empty())
    {
        if line.starts_with("-----END ") {
            normal.push_str(&line.replace("-----BEGIN ", "\n-----BEGIN "));
        } else {
            normal.push_str(line);
        }
        normal.push('\n');
    }
    normal.into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_leading_mark_is_stripped() {
        assert_eq!(without_bom("\u{feff}a\u{feff}"), "a\u{feff}");
        assert_eq!(bytes_without_bom(b"\xef\xbb\xbf\xff"), b"\xff");
        assert_eq!(bytes_without_bom(b"\xef\xbb"), b"\xef\xbb");
    }

    #[test]
    fn every_pem_section_begins_a_line() {
        let one = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----";
        let two = format!("{one}\n{one}\n");
        for saved in [
            two.clone(),
            format!("{one}{one}"),
            format!("{BOM}{one}{BOM}{one}"),
            two.replace('\n', "\r\n  "),
        ] {
            assert_eq!(
                normalised_pem(saved.as_bytes()),
                two.as_bytes(),
                "{saved:?}"
            );
        }
        let disabled = b"# -----BEGIN CERTIFICATE-----\n";
        assert_eq!(normalised_pem(disabled), disabled);
    }
}
