//! The principals of a keytab file. Only the Kerberos library uses the keys.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use crate::Error;

const MAGIC: [u8; 2] = [5, 2];

/// The read limit, which ends the reading of a wrong file.
const MOST_BYTES: u64 = 16 << 20;

/// Returns the one principal of `keytab` that fits `wanted`, which may lack its realm.
pub(crate) fn choose(keytab: &Path, wanted: Option<&str>) -> Result<String, Error> {
    let found = read(keytab)?;
    let fits = |principal: &&String| {
        wanted.is_none_or(|wanted| wanted == *principal || wanted == name_of(principal))
    };
    let fitting: Vec<String> = found.iter().filter(fits).cloned().collect();
    let (keytab, wanted) = (keytab.to_owned(), wanted.unwrap_or_default());
    let namesake = found.iter().find(|found| name_of(found) == name_of(wanted));
    match (fitting.as_slice(), namesake) {
        ([only], _) => Ok(only.clone()),
        ([], Some(namesake)) => Err(Error::WrongRealm {
            reason: format!(
                "the principal is {wanted}, but {} has {namesake}",
                keytab.display()
            ),
        }),
        ([], None) => Err(Error::NotInKeytab {
            keytab,
            principal: wanted.to_owned(),
            found,
        }),
        _ => Err(Error::SeveralPrincipals {
            keytab,
            found: fitting,
        }),
    }
}

fn name_of(principal: &str) -> &str {
    principal
        .rsplit_once('@')
        .map_or(principal, |(name, _)| name)
}

/// Returns the principals in the order of the file, at least one.
pub(crate) fn read(keytab: &Path) -> Result<Vec<String>, Error> {
    let unreadable = |reason: String| Error::UnreadableKeytab {
        keytab: keytab.to_owned(),
        reason,
    };
    let mut bytes = Vec::new();
    File::open(keytab)
        .and_then(|file| file.take(MOST_BYTES).read_to_end(&mut bytes))
        .map_err(|error| unreadable(error.to_string()))?;
    match principals(&bytes) {
        Some(found) if found.is_empty() => Err(unreadable("it has no keys".to_owned())),
        Some(found) => Ok(found),
        None => Err(unreadable("it is damaged or not a keytab".to_owned())),
    }
}

fn principals(file: &[u8]) -> Option<Vec<String>> {
    let mut rest = file.strip_prefix(&MAGIC)?;
    let mut found = Vec::new();
    while let Some((size, after)) = rest.split_first_chunk() {
        // A negative size marks a deleted entry, and zero the end.
        let size = i32::from_be_bytes(*size);
        if size == 0 {
            break;
        }
        let (entry, after) = after.split_at_checked(usize::try_from(size.unsigned_abs()).ok()?)?;
        rest = after;
        if size > 0 {
            let principal = principal(entry)?;
            if !found.contains(&principal) {
                found.push(principal);
            }
        }
    }
    Some(found)
}

fn principal(mut entry: &[u8]) -> Option<String> {
    let parts = number(&mut entry)?;
    let realm = text(&mut entry)?;
    let parts: Option<Vec<String>> = (0..parts).map(|_| text(&mut entry)).collect();
    Some(format!("{}@{realm}", parts?.join("/")))
}

fn number(bytes: &mut &[u8]) -> Option<usize> {
    let (number, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(u16::from_be_bytes(*number).into())
}

fn text(bytes: &mut &[u8]) -> Option<String> {
    let length = number(bytes)?;
    let text = bytes.split_off(..length)?;
    Some(String::from_utf8_lossy(text).replace('@', "\\@"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keytab(principals: &[(&str, &[&str])]) -> Vec<u8> {
        let mut file = [&MAGIC[..], &(-3_i32).to_be_bytes(), b"old"].concat();
        for (realm, parts) in principals {
            let mut entry = u16::try_from(parts.len()).unwrap().to_be_bytes().to_vec();
            for text in [realm].into_iter().chain(*parts) {
                entry.extend(u16::try_from(text.len()).unwrap().to_be_bytes());
                entry.extend(text.bytes());
            }
            entry.extend(b"the key");
            file.extend(i32::try_from(entry.len()).unwrap().to_be_bytes());
            file.extend(entry);
        }
        file
    }

    #[test]
    fn one_principal_is_chosen_or_the_mistake_is_named() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let choice = |wanted| choose(file.path(), wanted).unwrap_or_else(|error| error.to_string());
        std::fs::write(&file, keytab(&[("R", &["alice"]), ("R", &["alice"])])).unwrap();
        assert_eq!(choice(None), "alice@R");
        std::fs::write(&file, keytab(&[("R", &["alice"]), ("R", &["etl", "host"])])).unwrap();
        assert_eq!(choice(Some("etl/host")), "etl/host@R");
        assert_eq!(choice(Some("alice@R")), "alice@R");
        assert!(choice(None).ends_with("several principals: alice@R, etl/host@R"));
        assert!(choice(Some("bob")).ends_with("no key of bob, only of alice@R, etl/host@R"));
        assert!(choice(Some("alice@r")).starts_with("wrong Kerberos realm"));
    }

    #[test]
    fn a_cut_file_never_yields_another_principal() {
        let whole = keytab(&[("R", &["etl", "host"])]);
        for length in 0..whole.len() {
            assert!(principals(&whole[..length]).is_none_or(|found| found.is_empty()));
        }
    }
}
