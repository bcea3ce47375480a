//! SASL users and their credentials.
//!
//! The file has one `user = password` per line; blank lines and lines that begin with `#` are skipped.
//! Whitespace around the first `=` and at both ends is ignored; quotes and `#` are part of a password. A line
//! may instead hold a SCRAM credential as printed by Kafka's tools or [`user_line`](super::user_line), `user
//! = SCRAM-SHA-256=[salt=…,stored_key=…,server_key=…,iterations=…]`, with one line per mechanism. The broker
//! keeps only verifiers, not passwords.
//!
//! Further users come through Kafka's API (KIP-554). For a name that both have, the configuration decides.

use std::{
    collections::{BTreeMap, HashMap},
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use broker_common::{saved_text::without_bom, sync::RwLock};
use broker_protocol::sasl::{
    Mechanism, plain,
    scram::{Credential, Hash},
};
use tokio_util::sync::CancellationToken;
use zeroize::Zeroizing;

use super::{
    FileStamp, data_dir::SaltSeed, reload::ReloadTrigger, stored_user::StoredUser, unusable,
};
use crate::{
    config::security::SaslConfig,
    error::{Error, FileFault},
};

/// All SASL users.
#[derive(Debug)]
pub(crate) struct Users {
    config: SaslConfig,
    /// Derives the salts for plain passwords and unknown users.
    pub(super) seed: SaltSeed,
    current: RwLock<LoadedUsers>,
}

#[derive(Debug, Default)]
struct LoadedUsers {
    seen: Vec<FileStamp>,
    configured: HashMap<String, User>,
    stored: HashMap<String, User>,
    /// Both together.
    users: Arc<HashMap<String, User>>,
}

impl LoadedUsers {
    /// Brings `users` up to date, and closes removed users' connections.
    fn merge(&mut self) {
        let mut users = self.stored.clone();
        users.extend(self.configured.clone());
        for (name, before) in &*self.users {
            if let Some(user) = users.get_mut(name) {
                user.removed = before.removed.clone();
            } else {
                tracing::info!(user = name, "user removed; closing its connections");
                before.removed.cancel();
            }
        }
        self.users = Arc::new(users);
    }
}

#[derive(Debug, Clone, Default)]
struct User {
    plain: Option<Arc<plain::Stored>>,
    sha256: Option<Credential>,
    sha512: Option<Credential>,
    /// Cancelled when the user is removed.
    removed: CancellationToken,
}

impl Users {
    /// Reads the users. Blocks: a password costs some milliseconds for each SCRAM mechanism.
    pub(super) fn open(config: &SaslConfig, seed: SaltSeed) -> Result<Self, Error> {
        let mut current = LoadedUsers {
            seen: FileStamp::all(&config.users_file),
            configured: read(config, &seed)?,
            ..LoadedUsers::default()
        };
        current.merge();
        Ok(Self {
            current: RwLock::new(current),
            seed,
            config: config.clone(),
        })
    }

    /// Returns the path of the users file.
    pub(super) fn file(&self) -> Option<&Path> {
        self.config.users_file.as_deref()
    }

    /// Returns the SASL configuration.
    pub(crate) const fn config(&self) -> &SaslConfig {
        &self.config
    }

    /// Returns true if no user has credentials for an enabled mechanism.
    pub(super) fn has_no_usable_user(&self) -> bool {
        let offered = |user: &User| {
            let has = |mechanism: &Mechanism| user.has(*mechanism);
            self.config.mechanisms.iter().any(has)
        };
        !self.users().values().any(offered)
    }

    /// Reloads the file on change or on request, and returns true if it did. Closes removed users'
    /// connections.
    pub(super) fn refresh(&self, why: ReloadTrigger) -> Result<bool, Error> {
        let seen = FileStamp::all(&self.config.users_file);
        let lock = || self.current.write();
        if why == ReloadTrigger::Interval && lock().seen == seen {
            return Ok(false);
        }
        // Even on failure, do not retry until the file changes.
        lock().seen = seen;
        let configured = read(&self.config, &self.seed)?;
        let mut current = lock();
        current.configured = configured;
        current.merge();
        drop(current);
        Ok(true)
    }

    /// Replaces the users that Kafka's API keeps.
    pub(crate) fn adopt(&self, stored: &BTreeMap<String, StoredUser>) {
        let user = |stored: &StoredUser| User {
            sha256: stored.credential(Hash::Sha256),
            sha512: stored.credential(Hash::Sha512),
            ..User::default()
        };
        let stored = stored
            .iter()
            .map(|(name, stored)| (name.clone(), user(stored)))
            .collect();
        let mut current = self.current.write();
        current.stored = stored;
        current.merge();
    }

    /// Returns true if the configuration or the users file has this user.
    pub(crate) fn is_configured(&self, username: &str) -> bool {
        self.current.read().configured.contains_key(username)
    }

    /// A token that is cancelled when the user is removed; `None` if that has happened.
    pub(crate) fn removal_of(&self, username: &str) -> Option<CancellationToken> {
        Some(self.users().get(username)?.removed.child_token())
    }

    /// Returns the reason, if any, that this user can never authenticate with this mechanism. Only for
    /// logging.
    pub(crate) fn obstacle(&self, username: &str, mechanism: Mechanism) -> Option<String> {
        match self.users().get(username) {
            None => Some("there is no such user".to_owned()),
            Some(user) if user.has(mechanism) => None,
            Some(user) => {
                let stored = Mechanism::ALL.into_iter().filter(|other| user.has(*other));
                let stored = stored
                    .map(Mechanism::name)
                    .collect::<Vec<_>>()
                    .join(" and ");
                Some(format!(
                    "the user has no entry for {mechanism}, only for {stored}; change the client's mechanism, or add an entry"
                ))
            }
        }
    }

    /// Returns true if the user exists and this is the password.
    pub(crate) fn has_password(&self, username: &str, password: &str) -> bool {
        let users = self.users();
        let stored = users.get(username).and_then(|user| user.plain.as_ref());
        stored.is_some_and(|stored| stored.matches(password))
    }

    /// Returns the user's SCRAM credential. An unknown user gets one that no proof matches, so the exchange
    /// fails like a wrong password.
    pub(crate) fn credential(&self, hash: Hash, username: &str) -> Credential {
        let users = self.users();
        let stored = users.get(username).and_then(|user| match hash {
            Hash::Sha256 => user.sha256.clone(),
            Hash::Sha512 => user.sha512.clone(),
        });
        stored.unwrap_or_else(|| Credential::impossible(hash, &self.seed, username))
    }

    fn users(&self) -> Arc<HashMap<String, User>> {
        let current = self.current.read();
        Arc::clone(&current.users)
    }
}

fn read(config: &SaslConfig, seed: &SaltSeed) -> Result<HashMap<String, User>, Error> {
    let mut users = HashMap::new();
    if let Some(path) = &config.users_file {
        let text = fs::read_to_string(path)
            .map(Zeroizing::new)
            .map_err(|error| unusable(path, FileFault::Unreadable(error)))?;
        for (index, line) in text.lines().enumerate() {
            add_line(&mut users, config, seed, line).map_err(|what| {
                let line = index + 1;
                unusable(path, FileFault::Line { line, what })
            })?;
        }
    }
    for (name, secret) in &config.users {
        add(&mut users, config, seed, name, secret.expose()).map_err(|what| {
            let place = PathBuf::from(format!("broker.sasl.users.{name}"));
            unusable(&place, FileFault::Line { line: 1, what })
        })?;
    }
    Ok(users)
}

fn add_line(
    users: &mut HashMap<String, User>,
    config: &SaslConfig,
    seed: &SaltSeed,
    line: &str,
) -> Result<(), String> {
    // Concatenated files can have a byte-order mark on later lines.
    let line = without_bom(line).trim();
    if line.is_empty() || line.starts_with('#') {
        return Ok(());
    }
    let (name, secret) = line.split_once('=').ok_or("expected `user = password`")?;
    add(users, config, seed, name.trim(), secret.trim())
}

/// Adds a user's credentials for each enabled mechanism. Errors never include the secret.
fn add(
    users: &mut HashMap<String, User>,
    config: &SaslConfig,
    seed: &SaltSeed,
    name: &str,
    secret: &str,
) -> Result<(), String> {
    if name.is_empty() {
        return Err("the name is empty".to_owned());
    }
    if secret.is_empty() {
        return Err(format!("user {name} has no password"));
    }
    let user = users.entry(name.to_owned()).or_default();
    for mechanism in [Mechanism::ScramSha256, Mechanism::ScramSha512] {
        let prefix = [mechanism.name(), "="].concat();
        let (Some(text), Some(hash)) = (secret.strip_prefix(&prefix), mechanism.scram()) else {
            continue;
        };
        let read = Credential::parse(hash, text).map_err(|bad| format!("user {name}: {bad}"))?;
        return user.set(mechanism, read, name);
    }
    if user.plain.is_some() || user.sha256.is_some() || user.sha512.is_some() {
        return Err(format!("user {name} is listed twice"));
    }
    let no_random = |_| "cannot get random bytes from the operating system".to_owned();
    for mechanism in &config.mechanisms {
        match mechanism.scram() {
            None => user.plain = Some(Arc::new(plain::Stored::new(secret).map_err(no_random)?)),
            Some(hash) => {
                let derived = Credential::seeded(hash, seed, name, secret);
                user.set(*mechanism, derived, name)?;
            }
        }
    }
    Ok(())
}

impl User {
    fn has(&self, mechanism: Mechanism) -> bool {
        match mechanism {
            Mechanism::Plain => self.plain.is_some(),
            Mechanism::ScramSha256 => self.sha256.is_some(),
            Mechanism::ScramSha512 => self.sha512.is_some(),
        }
    }

    fn set(&mut self, mechanism: Mechanism, found: Credential, name: &str) -> Result<(), String> {
        let place = if mechanism == Mechanism::ScramSha256 {
            &mut self.sha256
        } else {
            &mut self.sha512
        };
        if place.replace(found).is_some() {
            return Err(format!("user {name} is listed twice for {mechanism}"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(text: &str) -> (tempfile::TempDir, SaslConfig) {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("users");
        fs::write(&path, text).unwrap();
        let config = SaslConfig {
            mechanisms: Mechanism::ALL.to_vec(),
            users_file: Some(path),
            ..SaslConfig::default()
        };
        (folder, config)
    }

    #[test]
    fn users_are_read_and_read_again() {
        let (_folder, config) = config("# people\n\n alice = pass = word \nbob=x\n");
        let users = Users::open(&config, [7; 32].into()).unwrap();
        assert!(users.has_password("alice", "pass = word"));
        assert!(!users.has_password("alice", "pass = word "));
        assert!(!users.has_password("carol", "x"));
        assert!(
            !users.refresh(ReloadTrigger::Interval).unwrap(),
            "nothing has changed"
        );
        let path = config.users_file.as_ref().unwrap();
        fs::write(path, "alice = another one").unwrap();
        assert!(users.refresh(ReloadTrigger::Interval).unwrap());
        assert!(!users.has_password("alice", "pass = word"));
        assert!(users.has_password("alice", "another one"));
        fs::write(path, "alice").unwrap();
        assert!(users.refresh(ReloadTrigger::Interval).is_err());
        assert!(
            users.has_password("alice", "another one"),
            "the previous users remain"
        );
        assert!(
            !users.refresh(ReloadTrigger::Interval).unwrap(),
            "not tried again until it changes"
        );
        let asked = users.refresh(ReloadTrigger::Asked);
        assert!(asked.is_err(), "retried on request");
    }

    #[test]
    fn users_without_credentials_for_an_enabled_mechanism_do_not_count() {
        let credential = Credential::derive(Hash::Sha256, "x", b"salt", 4096).stored_text();
        for (text, mechanisms, none_usable) in [
            ("# nobody\n".to_owned(), Mechanism::ALL.as_slice(), true),
            ("alice = x".to_owned(), &[Mechanism::Plain], false),
            (
                format!("alice = SCRAM-SHA-256={credential}"),
                &[Mechanism::ScramSha512],
                true,
            ),
            (
                format!("alice = SCRAM-SHA-256={credential}"),
                &[Mechanism::ScramSha256],
                false,
            ),
        ] {
            let (_folder, mut config) = config(&text);
            config.mechanisms = mechanisms.to_vec();
            let users = Users::open(&config, [7; 32].into()).unwrap();
            assert_eq!(users.has_no_usable_user(), none_usable, "{text}");
        }
    }

    #[test]
    fn quotes_belong_to_a_password_and_a_comment_has_a_line_of_its_own() {
        let (_folder, config) = config("alice = \"x\"\nbob = y # z\n");
        let users = Users::open(&config, [7; 32].into()).unwrap();
        assert!(users.has_password("alice", "\"x\"") && !users.has_password("alice", "x"));
        assert!(users.has_password("bob", "y # z") && !users.has_password("bob", "y"));
    }

    #[test]
    fn a_bad_line_is_named_without_its_secret() {
        let scram = "SCRAM-SHA-256=[salt=hunter2]";
        for (text, line, about) in [
            ("a = b\nhunter2\n", 2, "user = password"),
            ("= hunter2", 1, "name is empty"),
            ("a =", 1, "no password"),
            ("a = hunter1\n# b\na = hunter2", 3, "twice"),
            (&format!("a = {scram}"), 1, "SCRAM"),
        ] {
            let (_folder, config) = config(text);
            let error = Users::open(&config, [7; 32].into()).unwrap_err();
            let source = std::error::Error::source(&error).unwrap().to_string();
            assert!(source.starts_with(&format!("line {line}: ")), "{source}");
            assert!(
                source.contains(about) && !source.contains("hunter"),
                "{source}"
            );
        }
    }
}
