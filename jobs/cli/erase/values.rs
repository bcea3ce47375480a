//! The list of values to erase. No message repeats one of them.

use std::path::Path;

use broker_common::saved_text::without_bom;
use tokio::io::AsyncReadExt as _;

use crate::failure::Failure;

/// The size limit of a file of values, which are all held in memory.
const MAX_BYTES: u64 = 64 << 20;

/// Returns the given values, and those in the file.
pub(super) async fn read(given: &[String], file: Option<&Path>) -> Result<Vec<String>, Failure> {
    if given.iter().any(|value| value.trim().is_empty()) {
        return Err(Failure::usage("--value is empty")
            .try_this("check the variable or the command that supplies it"));
    }
    let mut values = given.to_vec();
    if let Some(file) = file {
        let unusable = |problem: &dyn std::fmt::Display| {
            Failure::usage(format!(
                "cannot use the values in {}: {problem}",
                file.display()
            ))
            .try_this("save one value on each line, as UTF-8 and without a header")
        };
        let bytes = bytes_of(file).await.map_err(|error| unusable(&error))?;
        values.extend(parse(&bytes).map_err(|problem| unusable(&problem))?);
    }
    Ok(values)
}

async fn bytes_of(file: &Path) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    match file == Path::new("-") {
        true => {
            tokio::io::stdin()
                .take(MAX_BYTES + 1)
                .read_to_end(&mut bytes)
                .await?
        }
        false => {
            tokio::fs::File::open(file)
                .await?
                .take(MAX_BYTES + 1)
                .read_to_end(&mut bytes)
                .await?
        }
    };
    Ok(bytes)
}

/// Returns the lines. Files that were joined have a byte order mark at the start of several.
fn parse(bytes: &[u8]) -> Result<Vec<String>, String> {
    if bytes.len() as u64 > MAX_BYTES {
        return Err("it is larger than 64 MiB".to_owned());
    }
    let text = str::from_utf8(bytes)
        .ok()
        .filter(|text| !text.contains('\0'))
        .ok_or("it is not UTF-8 text")?;
    let mut values = Vec::new();
    for line in text
        .split(['\n', '\r'])
        .map(without_bom)
        .filter(|line| !line.trim().is_empty())
    {
        if line.trim().contains('\t') {
            return Err("it has several columns".to_owned());
        }
        values.push(line.to_owned());
    }
    if values.is_empty() {
        Err("it has no value".to_owned())
    } else {
        Ok(values)
    }
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn saved_lists_give_their_values_or_a_reason() {
        assert_eq!(
            parse("\u{feff}a\r\n\r\n b \r\u{feff}c\n".as_bytes()).unwrap(),
            ["a", " b ", "c"]
        );
        assert_eq!(parse(b"\n \n").unwrap_err(), "it has no value");
        assert_eq!(parse(b"a\0\n\0").unwrap_err(), "it is not UTF-8 text");
        assert_eq!(parse(b"1\tann\n").unwrap_err(), "it has several columns");
    }
}
