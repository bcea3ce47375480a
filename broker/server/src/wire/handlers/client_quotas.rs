//! `DescribeClientQuotas` and `AlterClientQuotas` 0–1 (KIP-546).
//!
//! Deviation from Apache Kafka: there are no quotas by IP address, and no `controller_mutation_rate`.

use broker_protocol::{
    ByteString,
    messages::{
        AlterClientQuotasRequest, AlterClientQuotasResponse, DescribeClientQuotasRequest,
        DescribeClientQuotasResponse,
        alter_client_quotas::{self as altered, OpData, QuotaEntryResult},
        describe_client_quotas::{ComponentData, EntityData, EntryData, ValueData},
    },
};
use tracing::info;

use super::{
    Context, Operation, Resource,
    refusal::{Refusal, invalid, outcome},
};
use crate::access::{
    AccessDocument,
    quota::{QuotaEntity, QuotaKind, QuotaScope},
};

const USER: &str = "user";
const CLIENT_ID: &str = "client-id";
const IP: &str = "ip";

/// The ways in which a filter matches: by name, the default entity, or any entity of the type.
const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const SPECIFIED: i8 = 2;

/// A limit to set, or to remove.
type QuotaChange = (QuotaKind, Option<f64>);

fn parts((users, clients): &QuotaEntity) -> [(&'static str, &QuotaScope); 2] {
    [(USER, users), (CLIENT_ID, clients)]
}

pub(super) fn describe(
    context: &Context<'_>,
    request: DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    let DescribeClientQuotasRequest { components, strict } = request;
    let checked = context
        .require(Operation::DescribeConfigs, Resource::Cluster)
        .and_then(|()| check(&components));
    let rules = context.broker.access.rules();
    let entries = checked.is_ok().then(|| {
        let found = rules
            .document
            .quotas
            .0
            .iter()
            .filter(|(entity, _)| matches(&components, strict, entity));
        let entries = found.map(|(entity, limits)| EntryData {
            entity: parts(entity).into_iter().filter_map(entity_data).collect(),
            values: limits
                .iter()
                .map(|(measure, value)| ValueData {
                    key: measure.key().into(),
                    value: *value,
                })
                .collect(),
        });
        entries.collect()
    });
    let (error_code, error_message) = outcome(checked);
    DescribeClientQuotasResponse {
        throttle_time_ms: 0,
        error_code,
        error_message,
        entries,
    }
}

fn check(components: &[ComponentData]) -> Result<(), Refusal> {
    for (at, component) in components.iter().enumerate() {
        let is_repeated = components
            .iter()
            .take(at)
            .any(|earlier| earlier.entity_type == component.entity_type);
        if is_repeated || ![USER, CLIENT_ID, IP].contains(&&*component.entity_type) {
            return invalid("a filter may name each of user, client-id and ip once");
        }
        if !(EXACT..=SPECIFIED).contains(&component.match_type)
            || (component.match_type == EXACT) != component.name().is_some()
        {
            return invalid("a filter has a name if it matches exactly, and only then");
        }
    }
    Ok(())
}

fn matches(components: &[ComponentData], strict: bool, entity: &QuotaEntity) -> bool {
    let wanted = |kind: &str| {
        components
            .iter()
            .find(|component| component.entity_type == kind)
    };
    wanted(IP).is_none()
        && parts(entity)
            .into_iter()
            .all(|(kind, scope)| match (wanted(kind), scope) {
                (None, scope) => !strict || *scope == QuotaScope::All,
                (Some(_), QuotaScope::All) => false,
                (Some(component), QuotaScope::Each) => {
                    matches!(component.match_type, DEFAULT | SPECIFIED)
                }
                (Some(component), QuotaScope::Named(name)) => {
                    component.match_type == SPECIFIED || component.name() == Some(name)
                }
            })
}

fn entity_data((kind, scope): (&'static str, &QuotaScope)) -> Option<EntityData> {
    let entity_name = match scope {
        QuotaScope::Named(name) => Some(name.as_str().into()),
        QuotaScope::Each => None,
        QuotaScope::All => return None,
    };
    Some(EntityData {
        entity_type: ByteString::from_static(kind),
        entity_name,
    })
}

pub(super) async fn alter(
    context: &Context<'_>,
    request: AlterClientQuotasRequest,
) -> AlterClientQuotasResponse {
    let allowed = context.require(Operation::AlterConfigs, Resource::Cluster);
    let read = |entry: &altered::EntryData| -> Result<(QuotaEntity, Vec<QuotaChange>), Refusal> {
        allowed.clone()?;
        Ok((entity(&entry.entity)?, limits(&entry.ops)?))
    };
    let wanted: Vec<_> = request.entries.iter().map(read).collect();
    let valid: Vec<_> = wanted.iter().flatten().cloned().collect();
    let mut stored = Ok(());
    if !valid.is_empty() && !request.validate_only {
        stored = context
            .change_rules(move |document| apply(document, &valid))
            .await;
        info!(principal = ?context.principal.to_string(), stored = stored.is_ok(), "quotas changed");
    }
    let entries = request
        .entries
        .into_iter()
        .zip(wanted)
        .map(|(entry, wanted)| {
            let (error_code, error_message) = outcome(wanted.and_then(|_| stored.clone()));
            QuotaEntryResult {
                error_code,
                error_message,
                entity: entry.entity,
            }
        });
    AlterClientQuotasResponse {
        throttle_time_ms: 0,
        entries: entries.collect(),
    }
}

fn apply(document: &mut AccessDocument, changes: &[(QuotaEntity, Vec<QuotaChange>)]) {
    for (entity, limits) in changes {
        let known = document.quotas.0.entry(entity.clone()).or_default();
        for &(measure, value) in limits {
            match value {
                Some(value) => known.insert(measure, value),
                None => known.remove(&measure),
            };
        }
    }
    document.quotas.0.retain(|_, limits| !limits.is_empty());
}

fn entity(named: &[altered::EntityData]) -> Result<QuotaEntity, Refusal> {
    let scope = |kind: &str| match named
        .iter()
        .find(|part| part.entity_type == kind)
        .map(|part| &part.entity_name)
    {
        None => QuotaScope::All,
        Some(None) => QuotaScope::Each,
        Some(Some(name)) => QuotaScope::Named(name.to_string()),
    };
    let entity = (scope(USER), scope(CLIENT_ID));
    let given = parts(&entity)
        .iter()
        .filter(|(_, scope)| **scope != QuotaScope::All)
        .count();
    if given == 0 || given != named.len() {
        return invalid(
            "a quota is for a user, a client id, or both; this broker has none by IP address",
        );
    }
    Ok(entity)
}

fn limits(ops: &[OpData]) -> Result<Vec<QuotaChange>, Refusal> {
    let mut limits: Vec<QuotaChange> = Vec::new();
    for op in ops {
        let Some(measure) = QuotaKind::ALL
            .into_iter()
            .find(|measure| op.key == measure.key())
        else {
            return invalid(format!(
                "{} is not a quota of this broker; it has {}",
                op.key,
                QuotaKind::ALL.map(QuotaKind::key).join(", ")
            ));
        };
        if limits.iter().any(|(earlier, _)| *earlier == measure) {
            return invalid(format!("{} is named more than once", op.key));
        }
        let is_valid = op.value.is_finite()
            && op.value > 0.0
            && (measure == QuotaKind::RequestTime || op.value.fract() == 0.0);
        if !op.remove && !is_valid {
            return invalid(format!(
                "{} must be above 0, and a number of bytes must be whole",
                op.key
            ));
        }
        limits.push((measure, (!op.remove).then_some(op.value)));
    }
    Ok(limits)
}
