//! The delegation tokens in `HADOOP_TOKEN_FILE_LOCATION`, as far as needed to tell which clusters they are for.
//!
//! hdfs-native reads the file again to use a token, and panics if it is damaged.

use std::net::{SocketAddr, ToSocketAddrs as _};
use std::path::Path;

const MAGIC: &[u8] = b"HDTS";
const KIND: &[u8] = b"HDFS_DELEGATION_TOKEN";

/// A token's kind and service.
type Token<'a> = (&'a [u8], &'a [u8]);

/// Returns the service of each HDFS token: `ha-hdfs:NAMESERVICE`, or `ADDRESS:PORT`.
pub(super) fn services(file: &Path) -> Result<Vec<String>, String> {
    let bytes = std::fs::read(file).map_err(|error| error.to_string())?;
    parse(&bytes).ok_or_else(|| "it is damaged or not a token file".to_owned())
}

/// Returns the service that stands for the NameNode at `host:port`. Hadoop makes tokens out to its IP address.
pub(super) fn service_of<'a>(services: &'a [String], namenode: &str) -> Option<&'a String> {
    let resolve = |address: &str| -> Vec<SocketAddr> {
        address.to_socket_addrs().into_iter().flatten().collect()
    };
    let is_same = |service: &&String| {
        service.rsplit(':').next() == namenode.rsplit(':').next() && {
            let addresses = resolve(namenode);
            resolve(service)
                .iter()
                .any(|address| addresses.contains(address))
        }
    };
    let exact = services.iter().find(|service| *service == namenode);
    exact.or_else(|| services.iter().find(is_same))
}

fn parse(file: &[u8]) -> Option<Vec<String>> {
    let tokens = match file.strip_prefix(MAGIC)?.split_first()? {
        (0, body) => writable(body)?,
        (1, body) => protobuf(body)?,
        _ => return None,
    };
    let of_hdfs = tokens.into_iter().filter(|(kind, _)| *kind == KIND);
    Some(
        of_hdfs
            .map(|(_, service)| String::from_utf8_lossy(service).into_owned())
            .collect(),
    )
}

/// Hadoop's own format: a count, then the alias, identifier, password, kind and service of each token.
fn writable(mut body: &[u8]) -> Option<Vec<Token<'_>>> {
    let mut tokens = Vec::new();
    for _ in 0..hadoop_number(&mut body)? {
        let mut field = || hadoop_number(&mut body).and_then(|length| body.split_off(..length));
        let (_, _, _, kind, service) = (field()?, field()?, field()?, field()?, field()?);
        tokens.push((kind, service));
    }
    Some(tokens)
}

/// A number below 128 is one byte. Any other follows a byte that tells its length.
fn hadoop_number(bytes: &mut &[u8]) -> Option<usize> {
    match *bytes.split_off_first()? {
        small @ 0..0x80 => Some(small.into()),
        marker @ 0x8c..=0x8f => {
            let digits = bytes.split_off(..usize::from(0x90 - marker))?;
            Some(
                digits
                    .iter()
                    .fold(0, |number, digit| number << 8 | usize::from(*digit)),
            )
        }
        _ => None,
    }
}

/// `CredentialsProto`: field 1 has the entries, their field 2 the token, and its fields 3 and 4 kind and service.
fn protobuf(mut body: &[u8]) -> Option<Vec<Token<'_>>> {
    let mut tokens = Vec::new();
    for entry in fields(delimited(&mut body)?, 1)? {
        for token in fields(entry, 2)? {
            tokens.push((fields(token, 3)?.pop()?, fields(token, 4)?.pop()?));
        }
    }
    Some(tokens)
}

/// Returns the values of one field of a message that has only strings and messages.
fn fields(mut message: &[u8], number: u8) -> Option<Vec<&[u8]>> {
    let mut values = Vec::new();
    while let Some(tag) = message.split_off_first() {
        let value = delimited(&mut message)?;
        if tag >> 3 == number {
            values.push(value);
        }
    }
    Some(values)
}

fn delimited<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let mut length = 0;
    for shift in [0, 7, 14, 21] {
        let byte = *bytes.split_off_first()?;
        length |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return bytes.split_off(..length);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cut_file_is_refused() {
        let long = [&[0x8f, 200][..], &[0; 200]].concat();
        let file = [
            b"HDTS\0\x01\x01a",
            &long[..],
            b"\x01p\x15",
            KIND,
            b"\x03h:1",
        ]
        .concat();
        assert_eq!(parse(&file).unwrap(), ["h:1"]);
        for length in 0..file.len() {
            assert_eq!(parse(&file[..length]), None, "{length}");
        }
    }

    #[test]
    fn a_token_for_the_address_serves_the_name() {
        let services = ["ha-hdfs:ns", "127.0.0.1:1", "127.0.0.1:2"].map(str::to_owned);
        assert_eq!(service_of(&services, "localhost:2").unwrap(), "127.0.0.1:2");
        assert_eq!(service_of(&services, "localhost:3"), None);
    }
}
