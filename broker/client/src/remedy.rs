//! Advice for operators, by Kafka error code.

use broker_protocol::error_code::ErrorCode;

/// The codes that have specific advice. Only the broker's log can explain the others.
const REMEDIES: &[(&[ErrorCode], &str)] = &[
    (
        &[
            ErrorCode::TopicAuthorizationFailed,
            ErrorCode::GroupAuthorizationFailed,
            ErrorCode::TransactionalIdAuthorizationFailed,
        ],
        "grant this client's user the required permission: use `logferry acls` to list and change ACLs; \
         `logferry docs security` lists each command's rights, which may be more than the broker names",
    ),
    (
        &[ErrorCode::ClusterAuthorizationFailed],
        "have an administrator grant this client's user the permission on the cluster with `logferry acls`; a producer \
         gets this error if it may write to no topic, or before Kafka 2.8 without IdempotentWrite on the cluster; \
         `logferry docs security` lists each command's rights",
    ),
    (
        &[ErrorCode::SecurityDisabled],
        "turn ACLs on: `[broker.acls]` in logferry (`logferry docs security`), authorizer.class.name in Apache Kafka",
    ),
    (
        &[ErrorCode::InvalidConfig],
        "correct the name or value of the setting that the broker rejected",
    ),
    (
        &[ErrorCode::PolicyViolation],
        "comply with the policy in the broker's message, or change the policy on the broker",
    ),
    (
        &[
            ErrorCode::NotEnoughReplicas,
            ErrorCode::NotEnoughReplicasAfterAppend,
        ],
        "restart the brokers that hold the partition's other replicas, or lower the topic's min.insync.replicas",
    ),
    (
        &[
            ErrorCode::CoordinatorNotAvailable,
            ErrorCode::CoordinatorLoadInProgress,
            ErrorCode::NotCoordinator,
        ],
        "check that all brokers are running: group and transaction coordinators depend on internal topics, which need a leader",
    ),
    (
        &[ErrorCode::KafkaStorageError, ErrorCode::LogDirNotFound],
        "check the broker's disks, and look for storage errors in its log",
    ),
    (
        &[ErrorCode::UnsupportedVersion],
        "use a broker that supports this request",
    ),
    (
        &[ErrorCode::TopicAlreadyExists],
        "choose another name, or use the existing topic",
    ),
    (
        &[ErrorCode::InvalidTopicException],
        "choose a name of at most 249 letters, digits, `.`, `_` and `-`",
    ),
    (
        &[ErrorCode::InvalidPartitions],
        "request at least one partition, and more than the topic already has",
    ),
    (
        &[ErrorCode::InvalidReplicationFactor],
        "create the topic with a replication factor between 1 and the number of brokers (`logferry topics create \
         --replication-factor`)",
    ),
    (
        &[ErrorCode::TopicDeletionDisabled],
        "set delete.topic.enable on the brokers",
    ),
    (
        &[
            ErrorCode::NonEmptyGroup,
            ErrorCode::UnknownMemberId,
            ErrorCode::RebalanceInProgress,
        ],
        "stop the group's consumers first",
    ),
    (
        &[ErrorCode::InconsistentGroupProtocol],
        "choose another group, or add `range` to partition.assignment.strategy of the group's other consumers",
    ),
    (
        &[ErrorCode::InvalidSessionTimeout],
        "choose a session timeout within the broker's limits, by default from 6 seconds to 30 minutes",
    ),
    (
        &[ErrorCode::ProducerFenced, ErrorCode::InvalidProducerEpoch],
        "look for another process that writes under the same name, and stop one of them",
    ),
    (
        &[ErrorCode::InvalidTimestamp],
        "correct the record timestamps, or the topic's timestamp limits",
    ),
    (
        &[ErrorCode::InvalidRecord],
        "correct the records: a compacted topic requires a key in every record",
    ),
    (
        &[ErrorCode::ThrottlingQuotaExceeded],
        "wait, or raise this client's quota",
    ),
];

/// Returns the advice for an error code.
pub(crate) fn of(code: ErrorCode) -> &'static str {
    let known = REMEDIES.iter().find(|(codes, _)| codes.contains(&code));
    known.map_or("see the broker's log for this request", |(_, remedy)| {
        remedy
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_an_operator_can_fix_have_their_own_remedy() {
        let log = of(ErrorCode::UnknownServerError);
        let own = [
            ErrorCode::TopicAuthorizationFailed,
            ErrorCode::InvalidConfig,
            ErrorCode::NotEnoughReplicas,
            ErrorCode::PolicyViolation,
        ];
        let own: std::collections::BTreeSet<&str> = own.into_iter().map(of).collect();
        assert_eq!(own.len(), 4);
        assert!(!own.contains(log));
    }

    #[test]
    fn no_code_has_two_remedies() {
        let codes = REMEDIES.iter().flat_map(|(codes, _)| *codes);
        let mut codes: Vec<i16> = codes.map(|code| code.code()).collect();
        let all = codes.len();
        codes.sort_unstable();
        codes.dedup();
        assert_eq!(codes.len(), all);
    }
}
