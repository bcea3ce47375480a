//! `logferry users`

use broker_client::manage::ScramCredential;
use broker_client::{Client, Mechanism};
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::change::ExecuteFlag;
use super::{Brokers, out, user};
use crate::failure::{Failure, Outcome};

/// List, set or delete the SCRAM users that a cluster stores.
///
/// The users in a broker's own files are not among them; see `logferry broker user`.
#[derive(Debug, Args)]
pub(super) struct Users {
    #[command(flatten)]
    brokers: Brokers,
    /// Print JSON.
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    what: Option<UsersSubcommand>,
}

#[derive(Debug, Subcommand)]
enum UsersSubcommand {
    /// List the users and their mechanisms (the default).
    List,
    /// Create a user or replace its password, which --execute reads from standard input.
    Set(SetUser),
    /// Delete a user's credentials. Its ACLs and quotas stay.
    Delete(DeleteUser),
}

/// Refuses the spellings that ACLs use, which would name nobody here.
pub(super) fn user_name(text: &str) -> Result<String, &'static str> {
    if text.is_empty() || text.starts_with("User:") {
        return Err("expected a name without `User:`");
    }
    if text == "*" {
        return Err("`*` is no wildcard here; a quota for all users has --default-user");
    }
    Ok(text.to_owned())
}

#[derive(Debug, Args)]
struct SetUser {
    /// Name of the user.
    #[arg(value_parser = user_name)]
    name: String,
    /// SCRAM-SHA-256 or SCRAM-SHA-512. Each has a password of its own.
    #[arg(long, default_value_t = Mechanism::ScramSha512, value_parser = scram)]
    mechanism: Mechanism,
    /// Number of hash iterations, which the client computes at each login.
    #[arg(long, default_value_t = 4096, value_name = "N", value_parser = clap::value_parser!(u16).range(4096..=16384))]
    iterations: u16,
    #[command(flatten)]
    change: ExecuteFlag,
}

#[derive(Debug, Args)]
struct DeleteUser {
    /// Name of the user.
    name: String,
    /// Delete only the credential for this mechanism [default: all].
    #[arg(long, value_parser = scram)]
    mechanism: Option<Mechanism>,
    /// Go ahead although this command logs in with the credential.
    #[arg(long)]
    accept_lockout: bool,
    #[command(flatten)]
    change: ExecuteFlag,
}

fn scram(text: &str) -> Result<Mechanism, &'static str> {
    let mechanism = text.parse::<Mechanism>().ok();
    mechanism
        .filter(|one| one.scram().is_some())
        .ok_or("expected SCRAM-SHA-256 or SCRAM-SHA-512")
}

impl Users {
    pub(super) async fn run(self) -> Outcome {
        let client = &self.brokers.connect().await?;
        let stored = client.scram_credentials().await?;
        match &self.what {
            None | Some(UsersSubcommand::List) => {
                let rows = stored.iter().map(|one| {
                    [
                        one.user.clone(),
                        one.mechanism.to_string(),
                        one.iterations.to_string(),
                    ]
                });
                out::json_or(self.json, &as_json(&stored), || {
                    out::table(["USER", "MECHANISM", "ITERATIONS"], rows)
                })?;
            }
            Some(UsersSubcommand::Set(set)) => self.set(client, set, &stored).await?,
            Some(UsersSubcommand::Delete(delete)) => self.delete(client, delete, stored).await?,
        }
        Ok(None)
    }

    async fn set(
        &self,
        client: &Client,
        set: &SetUser,
        stored: &[ScramCredential],
    ) -> Result<(), Failure> {
        let SetUser {
            name,
            mechanism,
            iterations,
            change,
        } = set;
        if change.execute {
            let command = "logferry users set NAME --execute";
            let password = user::piped_password(command)?;
            if password.expose().is_empty() {
                return Err(Failure::usage("the password on standard input is empty")
                    .try_this(user::pipe_into(command)));
            }
            client
                .set_scram_credential(name, *mechanism, *iterations, &password)
                .await?;
        }
        let own = || {
            stored
                .iter()
                .filter(|one| one.user == *name)
                .map(|one| one.mechanism)
        };
        for other in own().filter(|other| other != mechanism) {
            super::warn(&format!(
                "{} stays valid; --mechanism {other} replaces it",
                in_words(name, other)
            ));
        }
        let replaces = own().any(|known| known == *mechanism);
        let verb = if replaces {
            ["replace", "replaced"]
        } else {
            ["create", "created"]
        };
        let report = json!({"user": name, "mechanism": mechanism.name(), "iterations": iterations, "replaces": replaces});
        Ok(change.report(self.json, report, verb, [in_words(name, *mechanism)])?)
    }

    async fn delete(
        &self,
        client: &Client,
        delete: &DeleteUser,
        mut stored: Vec<ScramCredential>,
    ) -> Result<(), Failure> {
        let name = &delete.name;
        stored.retain(|one| {
            one.user == *name && delete.mechanism.is_none_or(|only| only == one.mechanism)
        });
        if stored.is_empty() {
            let kind = delete.mechanism.map_or("SCRAM", Mechanism::name);
            return Err(Failure::usage(format!(
                "the cluster stores no {kind} credential of user `{name}`"
            ))
            .try_this(
                "`logferry users` lists the stored users; delete any other from the brokers' files",
            ));
        }
        let login = self
            .brokers
            .config()?
            .sasl
            .filter(|sasl| sasl.username == *name);
        let is_own = |one: &ScramCredential| {
            login
                .as_ref()
                .is_some_and(|sasl| sasl.mechanism == one.mechanism.into())
        };
        if !delete.accept_lockout && stored.iter().any(is_own) {
            return Err(Failure::usage(format!("the change would lock out `{name}`, as whom this command logs in; nothing has changed"))
                .try_this("log in as another administrator, or add --accept-lockout"));
        }
        // The other deletions need the login.
        stored.sort_by_key(is_own);
        if delete.change.execute {
            for one in &stored {
                client.delete_scram_credential(name, one.mechanism).await?;
            }
        }
        let lines = stored.iter().map(|one| in_words(name, one.mechanism));
        Ok(delete
            .change
            .report(self.json, as_json(&stored), ["delete", "deleted"], lines)?)
    }
}

fn in_words(user: &str, mechanism: Mechanism) -> String {
    format!("the {mechanism} credential of user {user}")
}

fn as_json(credentials: &[ScramCredential]) -> Value {
    let rows = credentials.iter().map(|one| json!({"user": one.user, "mechanism": one.mechanism.name(), "iterations": one.iterations}));
    json!({"credentials": Value::from_iter(rows)})
}
