//! Addresses, table names and partition names as Hive spells them.

use std::fmt;

const DEFAULT_PORT: u16 = 9083;

/// A table's name, in lower case.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableName {
    /// The database.
    pub database: String,
    /// The name within the database.
    pub table: String,
}

impl std::str::FromStr for TableName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let lower = text.trim().to_ascii_lowercase();
        let (database, table) = lower.split_once('.').unwrap_or(("default", &lower));
        let is_word = |name: &str| {
            !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        };
        if !is_word(database) || !is_word(table) {
            return Err("is not DATABASE.TABLE, each of letters, digits and `_`".to_owned());
        }
        Ok(Self {
            database: database.to_owned(),
            table: table.to_owned(),
        })
    }
}

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.database, self.table)
    }
}

/// Returns the `host:port` of each Metastore in a value of `hive.metastore.uris`.
///
/// # Errors
/// Describes the first entry that is not an address.
pub fn addresses(uris: &str) -> Result<Vec<String>, String> {
    let address = |uri: &str| {
        let lower = uri.trim().trim_end_matches('/').to_ascii_lowercase();
        let address = lower.strip_prefix("thrift://").unwrap_or(&lower);
        let (host, port) = match address.rsplit_once(':') {
            Some((host, port)) => (host, port.parse().ok()),
            None => (address, Some(DEFAULT_PORT)),
        };
        let port = port.filter(|_| !host.is_empty() && !host.contains(['/', ' ']));
        port.map(|port| format!("{host}:{port}"))
            .ok_or_else(|| format!("has `{uri}`, which is not thrift://HOST:PORT"))
    };
    uris.split(',').map(address).collect()
}

/// Spells a name with the characters that Hive allows: lower-case letters, digits and `_`.
///
/// Between two letters or digits, `_` stays, `.` becomes `__` and `-` becomes `___`. Any other byte becomes `____`
/// and two hexadecimal digits. No two of these runs touch, so different names never give the same result.
#[must_use]
pub fn escape(name: &str) -> String {
    let bytes = name.as_bytes();
    let is_plain = |at: usize| {
        bytes
            .get(at)
            .is_some_and(|b| b.is_ascii_lowercase() || b.is_ascii_digit())
    };
    let spell =
        |(at, byte): (usize, &u8)| match (byte, at > 0 && is_plain(at - 1) && is_plain(at + 1)) {
            _ if is_plain(at) => char::from(*byte).to_string(),
            (b'_', true) => "_".to_owned(),
            (b'.', true) => "__".to_owned(),
            (b'-', true) => "___".to_owned(),
            _ => format!("____{byte:02x}"),
        };
    bytes.iter().enumerate().map(spell).collect()
}

/// Returns the values in a partition's name or path: `run=000042/at=13%3A00` has `000042` and `13:00`.
#[must_use]
pub fn partition_values(name: &str) -> Vec<String> {
    let value = |segment: &str| {
        let mut parts = segment
            .split_once('=')
            .map_or(segment, |(_, value)| value)
            .split('%');
        let mut plain = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let code = part
                .split_at_checked(2)
                .and_then(|(hex, rest)| Some((u8::from_str_radix(hex, 16).ok()?, rest)));
            let (first, rest) = code.unwrap_or((b'%', part));
            plain.push(char::from(first));
            plain.push_str(rest);
        }
        plain
    };
    name.split('/').map(value).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn no_two_names_are_escaped_alike() {
        assert_eq!(
            ["page_views", "web.clicks", "dc1-a", "Web"].map(escape),
            ["page_views", "web__clicks", "dc1___a", "____57eb"]
        );
        let (mut names, mut seen) = (vec![String::new()], BTreeSet::new());
        for _ in 0..6 {
            // `2e` and `5f` are the codes of `.` and `_`.
            let longer =
                |name: &String| ["_", ".", "-", "A", "2e", "5f"].map(|end| format!("{name}{end}"));
            names = names.iter().flat_map(longer).collect();
            for name in &names {
                assert!(seen.insert(escape(name)), "{name}");
            }
        }
    }

    #[test]
    fn addresses_and_tables_are_read_as_people_write_them() {
        assert_eq!(
            addresses("thrift://a:1/, THRIFT://b,c:3").unwrap(),
            ["a:1", "b:9083", "c:3"]
        );
        for wrong in ["", "jdbc:hive2://a:10000", "http://a:1", "a:port", "a:1,"] {
            assert!(addresses(wrong).is_err(), "{wrong}");
        }
        assert_eq!(
            "Views".parse::<TableName>().unwrap().to_string(),
            "default.views"
        );
        assert!("hive.db.t".parse::<TableName>().is_err());
        assert_eq!(
            partition_values("run=01/at=a%3Db%25%2Fü/p=50%"),
            ["01", "a=b%/ü", "50%"]
        );
    }
}
