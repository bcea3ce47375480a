//! `logferry quotas`

use std::collections::BTreeMap;

use broker_client::Client;
use broker_client::manage::QuotaEntity;
use broker_client::protocol::error_code::ErrorCode;
use broker_common::quantity;
use clap::{Args, Subcommand};
use serde_json::json;

use super::change::ExecuteFlag;
use super::{Brokers, out};
use crate::failure::{Failure, Outcome};

/// List, set or remove the quotas of users and client ids.
#[derive(Debug, Args)]
pub(super) struct Quotas {
    #[command(flatten)]
    brokers: Brokers,
    /// Print JSON.
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    what: Option<QuotasSubcommand>,
}

#[derive(Debug, Subcommand)]
enum QuotasSubcommand {
    /// List the quotas (the default).
    List,
    /// Set the limits of a user or a client id. Each broker enforces them separately.
    Set {
        /// `producer_byte_rate` or `consumer_byte_rate` with a number or a size such as 50MB, or `request_percentage`.
        #[arg(required = true, value_name = "KEY=VALUE", value_parser = limit)]
        limits: Vec<(String, f64)>,
        #[command(flatten)]
        entity: EntityArgs,
        #[command(flatten)]
        change: ExecuteFlag,
    },
    /// Remove limits.
    Remove {
        /// Keys of the limits [default: all].
        keys: Vec<String>,
        #[command(flatten)]
        entity: EntityArgs,
        #[command(flatten)]
        change: ExecuteFlag,
    },
}

#[derive(Debug, Args)]
#[group(required = true)]
struct EntityArgs {
    /// Name of the user, without `User:`.
    #[arg(long, value_name = "NAME", value_parser = super::users::user_name)]
    user: Option<String>,
    /// Each user without a quota of its own.
    #[arg(long, conflicts_with = "user")]
    default_user: bool,
    /// Client id.
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// Each client id without a quota of its own.
    #[arg(long, conflicts_with = "client_id")]
    default_client_id: bool,
}

impl From<EntityArgs> for QuotaEntity {
    fn from(entity: EntityArgs) -> Self {
        [
            ("user", entity.user, entity.default_user),
            ("client-id", entity.client_id, entity.default_client_id),
        ]
        .into_iter()
        .filter(|(_, name, is_default)| name.is_some() || *is_default)
        .map(|(kind, name, _)| (kind.to_owned(), name))
        .collect()
    }
}

fn limit(text: &str) -> Result<(String, f64), &'static str> {
    let (key, value) = text
        .split_once('=')
        .ok_or("write KEY=VALUE, such as consumer_byte_rate=50MB")?;
    let size = quantity::size(value)
        .ok()
        .filter(|_| key.ends_with("_byte_rate"));
    match value.parse().ok().or_else(|| Some(size?.as_u64() as f64)) {
        Some(value) if value > 0.0 && f64::is_finite(value) => Ok((key.to_owned(), value)),
        _ => Err(
            "a limit is a number above 0, or for bytes per second a size such as 50MB; `logferry quotas remove` lifts one",
        ),
    }
}

impl Quotas {
    pub(super) async fn run(self) -> Outcome {
        let client = &self.brokers.connect().await?;
        match self.what.unwrap_or(QuotasSubcommand::List) {
            QuotasSubcommand::List => list(client, self.json).await,
            QuotasSubcommand::Set {
                limits,
                entity,
                change,
            } => {
                let limits = limits.into_iter().map(|(key, value)| (key, Some(value)));
                alter(client, &entity.into(), limits.collect(), change, self.json).await
            }
            QuotasSubcommand::Remove {
                keys,
                entity,
                change,
            } => {
                let limits = keys.into_iter().map(|key| (key, None));
                alter(client, &entity.into(), limits.collect(), change, self.json).await
            }
        }
    }
}

async fn list(client: &Client, json: bool) -> Outcome {
    let quotas = client.quotas().await?;
    let rows = quotas.iter().flat_map(|quota| {
        quota
            .limits
            .iter()
            .map(|(key, value)| [in_words(&quota.entity), key.clone(), value.to_string()])
    });
    out::json_or(json, &json!({"quotas": quotas}), || {
        out::table(["ENTITY", "KEY", "LIMIT"], rows)
    })?;
    Ok(None)
}

/// Changes an entity's `limits`, or removes all if none is named.
async fn alter(
    client: &Client,
    entity: &QuotaEntity,
    mut limits: BTreeMap<String, Option<f64>>,
    change: ExecuteFlag,
    json: bool,
) -> Outcome {
    let known = client
        .quotas()
        .await?
        .into_iter()
        .find(|quota| quota.entity == *entity);
    let before = known.map(|quota| quota.limits).unwrap_or_default();
    let whose = in_words(entity);
    if limits.is_empty() {
        limits.extend(before.keys().map(|key| (key.clone(), None)));
    }
    let absent = limits
        .iter()
        .find(|(key, to)| to.is_none() && !before.contains_key(*key));
    if limits.is_empty() || absent.is_some() {
        let key = absent.map_or("quota", |(key, _)| key);
        return Err(Failure::usage(format!("{whose} has no {key}"))
            .try_this("`logferry quotas` lists the quotas"));
    }
    client
        .alter_quota(entity, &limits, !change.execute)
        .await
        .map_err(|error| match error.code() {
            Some(ErrorCode::InvalidRequest) => Failure::from(error)
                .try_this("correct the limit; `logferry quotas set --help` lists the keys"),
            _ => error.into(),
        })?;
    let shown =
        |limit: Option<f64>| limit.map_or_else(|| "none".to_owned(), |limit| limit.to_string());
    let (mut lines, mut changes) = (Vec::new(), Vec::new());
    for (key, to) in limits {
        let from = before.get(&key).copied();
        lines.push(format!(
            "{key} of {whose} from {} to {}",
            shown(from),
            shown(to)
        ));
        changes.push(json!({"key": key, "from": from, "to": to}));
    }
    change.report(
        json,
        json!({"entity": entity, "changes": changes}),
        ["change", "changed"],
        lines,
    )?;
    Ok(None)
}

fn in_words(entity: &QuotaEntity) -> String {
    let parts = entity.iter().rev().map(|(kind, name)| match name {
        Some(name) => format!("{kind} {name}"),
        None => format!("the default {kind}"),
    });
    parts.collect::<Vec<_>>().join(" with ")
}
