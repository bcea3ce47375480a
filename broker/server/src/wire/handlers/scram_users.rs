//! `DescribeUserScramCredentials` and `AlterUserScramCredentials` 0 (KIP-554). Each user changes whole or not at all.
//!
//! Deviations from Apache Kafka: the users of the configuration are neither shown nor changed; a deleted user's
//! connections close; without ACLs, only super users and unauthenticated local clients may change users.

use std::collections::BTreeMap;

use broker_protocol::{
    ByteString, ErrorCode,
    messages::{
        AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
        DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
        alter_user_scram_credentials::{AlterUserScramCredentialsResult, ScramCredentialUpsertion},
        describe_user_scram_credentials::{CredentialInfo, DescribeUserScramCredentialsResult},
    },
    sasl::scram::{Credential, Hash, MIN_ITERATIONS},
};
use tracing::info;

use super::{
    Context, Operation, Resource,
    refusal::{Refusal, outcome, refuse},
};
use crate::{
    access::AccessDocument,
    security::{Principal, stored_user::StoredUser},
};

/// The mechanisms by Kafka's codes.
const HASHES: [(i8, Hash); 2] = [(1, Hash::Sha256), (2, Hash::Sha512)];
/// Kafka's limit for a stored credential.
const MAX_ITERATIONS: u32 = 16_384;

/// The credentials of one user to set, or to delete.
type CredentialChanges = Vec<(Hash, Option<Credential>)>;

pub(super) fn describe(
    context: &Context<'_>,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let allowed = context.require(Operation::Describe, Resource::Cluster);
    let rules = context.broker.access.rules();
    let mut times: BTreeMap<ByteString, usize> = BTreeMap::new();
    for user in request.users.unwrap_or_default() {
        *times.entry(user.name).or_default() += 1;
    }
    if times.is_empty() {
        times.extend(
            rules
                .document
                .users
                .keys()
                .map(|name| (name.as_str().into(), 1)),
        );
    }
    let results = times
        .into_iter()
        .filter(|_| allowed.is_ok())
        .map(|(user, times)| {
            let found = match rules.document.users.get(&*user) {
                _ if times > 1 => refuse(
                    ErrorCode::DuplicateResource,
                    "the request names the user more than once",
                ),
                None => refuse(
                    ErrorCode::ResourceNotFound,
                    "no such user was created through this API",
                ),
                Some(stored) => Ok(stored),
            };
            let credential_infos = found.iter().flat_map(|stored| infos(stored)).collect();
            let (error_code, error_message) = outcome(found.map(drop));
            DescribeUserScramCredentialsResult {
                user,
                error_code,
                error_message,
                credential_infos,
            }
        });
    let results = results.collect();
    let (error_code, error_message) = outcome(allowed);
    DescribeUserScramCredentialsResponse {
        throttle_time_ms: 0,
        error_code,
        error_message,
        results,
    }
}

fn infos(stored: &StoredUser) -> impl Iterator<Item = CredentialInfo> {
    HASHES.into_iter().filter_map(|(mechanism, hash)| {
        Some(CredentialInfo {
            mechanism,
            iterations: i32::try_from(stored.credential(hash)?.iterations()).ok()?,
        })
    })
}

pub(super) async fn alter(
    context: &Context<'_>,
    request: AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    let deletions = request.deletions.iter().map(|deletion| {
        (
            &deletion.name,
            hash(deletion.mechanism).map(|hash| (hash, None)),
        )
    });
    let upsertions = request
        .upsertions
        .iter()
        .map(|upsertion| (&upsertion.name, credential(context, upsertion)));
    let mut wanted: BTreeMap<String, Result<CredentialChanges, Refusal>> = BTreeMap::new();
    for (name, one) in deletions.chain(upsertions) {
        let changes = wanted
            .entry(name.to_string())
            .or_insert_with(|| check(context, name).map(|()| CredentialChanges::new()));
        match (&mut *changes, one) {
            (Err(_), _) => {}
            (Ok(earlier), Ok((hash, _))) if earlier.iter().any(|(known, _)| *known == hash) => {
                *changes = refuse(
                    ErrorCode::DuplicateResource,
                    "the request changes one credential twice",
                );
            }
            (Ok(earlier), Ok(one)) => earlier.push(one),
            (Ok(_), Err(refusal)) => *changes = Err(refusal),
        }
    }
    let valid: Vec<_> = wanted
        .iter()
        .filter_map(|(name, changes)| Some((name.clone(), changes.clone().ok()?)))
        .collect();
    let mut applied = Ok(BTreeMap::new());
    if !valid.is_empty() {
        let edit = move |document: &mut AccessDocument| {
            valid
                .iter()
                .map(|(name, changes)| (name.clone(), apply(document, name, changes)))
                .collect()
        };
        applied = context.change_rules(edit).await;
    }
    let results = wanted.into_iter().map(|(user, changes)| {
        let applied = applied
            .as_ref()
            .map_err(Clone::clone)
            .and_then(|applied| applied.get(&user).cloned().unwrap_or(Ok(())));
        let done = changes.and(applied).inspect(
            |()| info!(principal = ?context.principal.to_string(), ?user, "credentials changed"),
        );
        let (error_code, error_message) = outcome(done);
        AlterUserScramCredentialsResult {
            user: user.into(),
            error_code,
            error_message,
        }
    });
    AlterUserScramCredentialsResponse {
        throttle_time_ms: 0,
        results: results.collect(),
    }
}

fn check(context: &Context<'_>, name: &str) -> Result<(), Refusal> {
    context.require(Operation::Alter, Resource::Cluster)?;
    let acls = &context.broker.config.acls;
    if !acls.enabled
        && !acls.is_super_user(context.principal.spellings())
        && !context.caller().is_local()
    {
        return refuse(
            ErrorCode::ClusterAuthorizationFailed,
            format!(
                "without ACLs, {} must be among acls.super_users to change users",
                context.principal
            ),
        );
    }
    if name.is_empty() || Principal::user(name).is_anonymous() {
        return refuse(
            ErrorCode::UnacceptableCredential,
            "the name is empty, or stands for clients without a login",
        );
    }
    Ok(())
}

fn hash(mechanism: i8) -> Result<Hash, Refusal> {
    let known = HASHES.into_iter().find(|(code, _)| *code == mechanism);
    known.map_or_else(
        || {
            refuse(
                ErrorCode::UnsupportedSaslMechanism,
                "the mechanisms are SCRAM-SHA-256 and SCRAM-SHA-512",
            )
        },
        |(_, hash)| Ok(hash),
    )
}

fn credential(
    context: &Context<'_>,
    upsertion: &ScramCredentialUpsertion,
) -> Result<(Hash, Option<Credential>), Refusal> {
    if context
        .broker
        .security
        .users()
        .is_some_and(|users| users.is_configured(&upsertion.name))
    {
        return refuse(
            ErrorCode::PolicyViolation,
            "the user comes from [broker.sasl] or its users_file; change it there",
        );
    }
    let hash = hash(upsertion.mechanism)?;
    let iterations = u32::try_from(upsertion.iterations).unwrap_or(0);
    if !(MIN_ITERATIONS..=MAX_ITERATIONS).contains(&iterations) {
        return refuse(
            ErrorCode::UnacceptableCredential,
            format!("the iterations must be within {MIN_ITERATIONS}..={MAX_ITERATIONS}"),
        );
    }
    match Credential::of_salted_password(
        hash,
        &upsertion.salted_password,
        &upsertion.salt,
        iterations,
    ) {
        Ok(credential) => Ok((hash, Some(credential))),
        Err(bad) => refuse(ErrorCode::UnacceptableCredential, bad.to_string()),
    }
}

fn apply(
    document: &mut AccessDocument,
    name: &str,
    changes: &CredentialChanges,
) -> Result<(), Refusal> {
    let mut user = document.users.get(name).cloned().unwrap_or_default();
    for (hash, credential) in changes {
        if !user.replace(*hash, credential.as_ref()) && credential.is_none() {
            return refuse(
                ErrorCode::ResourceNotFound,
                "no such credential was created through this API",
            );
        }
    }
    if user == StoredUser::default() {
        document.users.remove(name);
    } else {
        document.users.insert(name.to_owned(), user);
    }
    Ok(())
}
