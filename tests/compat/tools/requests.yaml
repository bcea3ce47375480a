# The requests that AclCases.java makes as a plain user. A case takes them in turn.
#
#   api, versions  The case picks a version in this range that all brokers speak. Default: any.
#   rights         The operations that may matter, by resource type. Most generated ACLs name one of them.
#   before         Requests from this file that the super user makes first.
#   topic          "present" or "absent". By default, the case's topic is absent one time in six.
#   lists          The verdict says whether the response names this resource.
#   coarse         The verdict holds only errors of authorization, each once. The brokers may differ in the rest.
#   body           The fields by their names in the protocol. Fields that the version lacks are left out.
#
# The topic "other" always exists, and only wildcard ACLs name it.

produce:
  api: PRODUCE
  rights: {TOPIC: [WRITE]}
  body: {acks: -1, timeout_ms: 30000, topic_data: [{name: $topic, topic_id: $topicId, partition_data: [{records: $batch}]}]}
produce-two-topics:
  api: PRODUCE
  versions: [3, 12]
  rights: {TOPIC: [WRITE]}
  body:
    acks: 1
    timeout_ms: 30000
    topic_data: [{name: $topic, partition_data: [{records: $batch}]}, {name: other, partition_data: [{records: $batch}]}]
produce-transactional:
  api: PRODUCE
  rights: {TOPIC: [WRITE], TRANSACTIONAL_ID: [WRITE]}
  topic: present
  before: [init-transactional, add-partitions]
  body:
    transactional_id: $transaction
    acks: -1
    timeout_ms: 30000
    topic_data: [{name: $topic, topic_id: $topicId, partition_data: [{records: $transactionalBatch}]}]
fetch:
  api: FETCH
  rights: {TOPIC: [READ]}
  body: {topics: [{topic: $topic, topic_id: $topicId, partitions: [{partition_max_bytes: 1000}]}]}
fetch-as-follower:
  api: FETCH
  versions: [4, 14]
  rights: {CLUSTER: [CLUSTER_ACTION], TOPIC: [READ]}
  topic: present
  coarse: true
  body: {replica_id: 2, topics: [{topic: $topic, topic_id: $topicId, partitions: [{partition_max_bytes: 1000}]}]}
list-offsets:
  api: LIST_OFFSETS
  rights: {TOPIC: [DESCRIBE, READ, WRITE, DELETE, ALTER]}
  body: {replica_id: -1, topics: [{name: $topic, partitions: [{timestamp: -1}]}]}
offset-for-leader-epoch:
  api: OFFSET_FOR_LEADER_EPOCH
  rights: {TOPIC: [DESCRIBE, READ], CLUSTER: [CLUSTER_ACTION]}
  body: {replica_id: -1, topics: [{topic: $topic, partitions: [{leader_epoch: 0}]}]}
metadata:
  api: METADATA
  versions: [4, 99]
  rights: {TOPIC: [DESCRIBE, READ, WRITE, ALTER_CONFIGS], CLUSTER: [DESCRIBE, ALTER]}
  body:
    topics: [{name: $topic}]
    allow_auto_topic_creation: false
    include_cluster_authorized_operations: true
    include_topic_authorized_operations: true
metadata-by-id:
  api: METADATA
  versions: [12, 99]
  rights: {TOPIC: [DESCRIBE, READ]}
  lists: $topic
  body: {topics: [{name: null, topic_id: $topicId}], allow_auto_topic_creation: false}
metadata-of-all:
  api: METADATA
  versions: [1, 99]
  rights: {TOPIC: [DESCRIBE, WRITE]}
  lists: $topic
  coarse: true
  body: {topics: null}
metadata-that-creates:
  api: METADATA
  rights: {TOPIC: [CREATE, DESCRIBE], CLUSTER: [CREATE]}
  topic: absent
  coarse: true
  body: {topics: [{name: $topic}], allow_auto_topic_creation: true}
describe-topic-partitions:
  api: DESCRIBE_TOPIC_PARTITIONS
  rights: {TOPIC: [DESCRIBE, READ, DELETE]}
  body: {topics: [{name: $topic}]}
create-topics:
  api: CREATE_TOPICS
  rights: {TOPIC: [CREATE, DESCRIBE_CONFIGS], CLUSTER: [CREATE]}
  topic: absent
  body: {topics: [{name: $topic, num_partitions: 1, replication_factor: 1}], timeout_ms: 30000}
create-existing-topic:
  api: CREATE_TOPICS
  rights: {TOPIC: [CREATE], CLUSTER: [CREATE]}
  topic: present
  body: {topics: [{name: $topic, num_partitions: 1, replication_factor: 1}], timeout_ms: 30000}
delete-topics:
  api: DELETE_TOPICS
  rights: {TOPIC: [DELETE, DESCRIBE], CLUSTER: [DELETE]}
  body: {topic_names: [$topic], topics: [{name: $topic}], timeout_ms: 30000}
delete-topics-by-id:
  api: DELETE_TOPICS
  versions: [6, 99]
  rights: {TOPIC: [DELETE, DESCRIBE]}
  lists: $topic
  body: {topics: [{topic_id: $topicId}], timeout_ms: 30000}
create-partitions:
  api: CREATE_PARTITIONS
  rights: {TOPIC: [ALTER]}
  body: {topics: [{name: $topic, count: 2, assignments: null}], timeout_ms: 30000}
delete-records:
  api: DELETE_RECORDS
  rights: {TOPIC: [DELETE]}
  body: {topics: [{name: $topic, partitions: [{offset: 0}]}], timeout_ms: 30000}
describe-topic-configs:
  api: DESCRIBE_CONFIGS
  rights: {TOPIC: [DESCRIBE_CONFIGS, ALTER_CONFIGS]}
  body: {resources: [{resource_type: 2, resource_name: $topic, configuration_keys: [retention.ms]}]}
describe-broker-configs:
  api: DESCRIBE_CONFIGS
  rights: {CLUSTER: [DESCRIBE_CONFIGS, ALTER_CONFIGS]}
  body: {resources: [{resource_type: 4, resource_name: "1", configuration_keys: [num.partitions]}]}
describe-group-configs:
  api: DESCRIBE_CONFIGS
  rights: {GROUP: [DESCRIBE_CONFIGS, ALTER_CONFIGS]}
  body: {resources: [{resource_type: 32, resource_name: $group, configuration_keys: null}]}
alter-topic-configs:
  api: ALTER_CONFIGS
  rights: {TOPIC: [ALTER_CONFIGS]}
  body: {resources: [{resource_type: 2, resource_name: $topic, configs: [{name: retention.ms, value: "3600000"}]}]}
alter-topic-configs-incrementally:
  api: INCREMENTAL_ALTER_CONFIGS
  rights: {TOPIC: [ALTER_CONFIGS]}
  body: {resources: [{resource_type: 2, resource_name: $topic, configs: [{name: retention.ms, value: "3600000"}]}]}
alter-broker-configs:
  api: INCREMENTAL_ALTER_CONFIGS
  rights: {CLUSTER: [ALTER_CONFIGS]}
  coarse: true
  body:
    resources: [{resource_type: 4, resource_name: "1", configs: [{name: log.retention.ms, value: "3600000"}]}]
    validate_only: true

find-group-coordinator:
  api: FIND_COORDINATOR
  rights: {GROUP: [DESCRIBE, READ, DELETE]}
  body: {key: $group, coordinator_keys: [$group]}
join-group:
  api: JOIN_GROUP
  versions: [4, 99]
  rights: {GROUP: [READ]}
  body:
    group_id: $group
    session_timeout_ms: 10000
    rebalance_timeout_ms: 10000
    protocol_type: workers
    protocols: [{name: any}]
sync-group:
  api: SYNC_GROUP
  rights: {GROUP: [READ]}
  body: {group_id: $group, member_id: stranger, generation_id: 1, protocol_type: workers, protocol_name: any}
heartbeat:
  api: HEARTBEAT
  rights: {GROUP: [READ]}
  body: {group_id: $group, member_id: stranger, generation_id: 1}
leave-group:
  api: LEAVE_GROUP
  rights: {GROUP: [READ]}
  topic: present
  before: [commit-offset]
  body: {group_id: $group, member_id: stranger, members: [{member_id: stranger}]}
describe-groups:
  api: DESCRIBE_GROUPS
  rights: {GROUP: [DESCRIBE, READ, DELETE]}
  topic: present
  before: [commit-offset]
  body: {groups: [$group], include_authorized_operations: true}
list-groups:
  api: LIST_GROUPS
  rights: {GROUP: [DESCRIBE, READ], CLUSTER: [DESCRIBE]}
  topic: present
  before: [commit-offset]
  lists: $group
  body: {}
delete-groups:
  api: DELETE_GROUPS
  rights: {GROUP: [DELETE]}
  topic: present
  before: [commit-offset]
  body: {groups_names: [$group]}
commit-offset:
  api: OFFSET_COMMIT
  rights: {GROUP: [READ], TOPIC: [READ]}
  body: {group_id: $group, topics: [{name: $topic, topic_id: $topicId, partitions: [{committed_offset: 4711}]}]}
commit-offsets-of-two-topics:
  api: OFFSET_COMMIT
  versions: [2, 9]
  rights: {GROUP: [READ], TOPIC: [READ]}
  body: {group_id: $group, topics: [{name: $topic, partitions: [{}]}, {name: other, partitions: [{}]}]}
fetch-offset:
  api: OFFSET_FETCH
  rights: {GROUP: [DESCRIBE, READ], TOPIC: [DESCRIBE, READ]}
  topic: present
  before: [commit-offset]
  lists: committedOffset=4711
  body:
    group_id: $group
    topics: [{name: $topic, partition_indexes: [0]}]
    groups: [{group_id: $group, topics: [{name: $topic, topic_id: $topicId, partition_indexes: [0]}]}]
fetch-all-offsets:
  api: OFFSET_FETCH
  versions: [2, 99]
  rights: {GROUP: [DESCRIBE, READ], TOPIC: [DESCRIBE, READ]}
  topic: present
  before: [commit-offset]
  lists: committedOffset=4711
  body: {group_id: $group, topics: null, groups: [{group_id: $group, topics: null}]}
delete-offset:
  api: OFFSET_DELETE
  rights: {GROUP: [DELETE], TOPIC: [READ]}
  topic: present
  before: [commit-offset]
  body: {group_id: $group, topics: [{name: $topic, partitions: [{}]}]}
consumer-heartbeat:
  api: CONSUMER_GROUP_HEARTBEAT
  rights: {GROUP: [READ], TOPIC: [DESCRIBE, READ]}
  body:
    group_id: $group
    member_id: member
    rebalance_timeout_ms: 10000
    subscribed_topic_names: [$topic]
    topic_partitions: []
describe-consumer-group:
  api: CONSUMER_GROUP_DESCRIBE
  rights: {GROUP: [DESCRIBE, READ]}
  topic: absent
  before: [consumer-heartbeat]
  body: {group_ids: [$group], include_authorized_operations: true}

find-transaction-coordinator:
  api: FIND_COORDINATOR
  versions: [1, 99]
  rights: {TRANSACTIONAL_ID: [DESCRIBE, WRITE]}
  body: {key_type: 1, key: $transaction, coordinator_keys: [$transaction]}
init-idempotent:
  api: INIT_PRODUCER_ID
  rights: {CLUSTER: [IDEMPOTENT_WRITE], TOPIC: [WRITE]}
  topic: absent
  body: {transactional_id: null}
init-transactional:
  api: INIT_PRODUCER_ID
  rights: {TRANSACTIONAL_ID: [WRITE]}
  body: {transactional_id: $transaction, transaction_timeout_ms: 60000}
add-partitions:
  api: ADD_PARTITIONS_TO_TXN
  versions: [0, 3]
  rights: {TRANSACTIONAL_ID: [WRITE], TOPIC: [WRITE]}
  before: [init-transactional]
  body:
    v3_and_below_transactional_id: $transaction
    v3_and_below_producer_id: $producerId
    v3_and_below_producer_epoch: $epoch
    v3_and_below_topics: [{name: $topic, partitions: [0]}]
add-partitions-of-two-topics:
  api: ADD_PARTITIONS_TO_TXN
  versions: [0, 3]
  rights: {TRANSACTIONAL_ID: [WRITE], TOPIC: [WRITE]}
  before: [init-transactional]
  body:
    v3_and_below_transactional_id: $transaction
    v3_and_below_producer_id: $producerId
    v3_and_below_producer_epoch: $epoch
    v3_and_below_topics: [{name: $topic, partitions: [0]}, {name: other, partitions: [0]}]
add-partitions-as-broker:
  api: ADD_PARTITIONS_TO_TXN
  versions: [4, 99]
  rights: {CLUSTER: [CLUSTER_ACTION], TRANSACTIONAL_ID: [WRITE]}
  topic: present
  before: [init-transactional]
  body:
    transactions:
      - {transactional_id: $transaction, producer_id: $producerId, producer_epoch: $epoch, topics: [{name: $topic, partitions: [0]}]}
add-offsets:
  api: ADD_OFFSETS_TO_TXN
  rights: {TRANSACTIONAL_ID: [WRITE], GROUP: [READ]}
  before: [init-transactional]
  body: {transactional_id: $transaction, producer_id: $producerId, producer_epoch: $epoch, group_id: $group}
commit-offset-in-transaction:
  api: TXN_OFFSET_COMMIT
  rights: {TRANSACTIONAL_ID: [WRITE], GROUP: [READ], TOPIC: [READ]}
  before: [init-transactional, add-offsets]
  body:
    transactional_id: $transaction
    producer_id: $producerId
    producer_epoch: $epoch
    group_id: $group
    topics: [{name: $topic, partitions: [{}]}]
end-transaction:
  api: END_TXN
  rights: {TRANSACTIONAL_ID: [WRITE]}
  topic: present
  before: [init-transactional, add-partitions]
  body: {transactional_id: $transaction, producer_id: $producerId, producer_epoch: $epoch, committed: true}
write-markers:
  api: WRITE_TXN_MARKERS
  rights: {CLUSTER: [ALTER, CLUSTER_ACTION]}
  topic: present
  before: [init-transactional, add-partitions, produce-transactional]
  body: {markers: [{producer_id: $producerId, producer_epoch: $epoch, topics: [{name: $topic, partition_indexes: [0]}]}]}
describe-producers:
  api: DESCRIBE_PRODUCERS
  rights: {TOPIC: [READ]}
  body: {topics: [{name: $topic, partition_indexes: [0]}]}
describe-transactions:
  api: DESCRIBE_TRANSACTIONS
  rights: {TRANSACTIONAL_ID: [DESCRIBE, WRITE], TOPIC: [DESCRIBE, WRITE]}
  topic: present
  before: [init-transactional, add-partitions]
  lists: $topic
  body: {transactional_ids: [$transaction]}
list-transactions:
  api: LIST_TRANSACTIONS
  rights: {TRANSACTIONAL_ID: [DESCRIBE, WRITE]}
  before: [init-transactional]
  lists: $transaction
  body: {}

describe-cluster:
  api: DESCRIBE_CLUSTER
  rights: {CLUSTER: [DESCRIBE, ALTER, ALTER_CONFIGS, CREATE]}
  body: {include_cluster_authorized_operations: true}
describe-acls:
  api: DESCRIBE_ACLS
  rights: {CLUSTER: [DESCRIBE, ALTER]}
  lists: barrier
  body: {resource_type_filter: 1, resource_name_filter: null, pattern_type_filter: 1, principal_filter: null, host_filter: null, operation: 1, permission_type: 1}
create-acls:
  api: CREATE_ACLS
  rights: {CLUSTER: [ALTER]}
  body:
    creations:
      - {resource_type: 2, resource_name: made, resource_pattern_type: 3, principal: "User:carol", host: "*", operation: 3, permission_type: 3}
delete-acls:
  api: DELETE_ACLS
  rights: {CLUSTER: [ALTER]}
  lists: barrier
  body:
    filters:
      - {resource_type_filter: 1, resource_name_filter: null, pattern_type_filter: 1, principal_filter: "User:nobody", host_filter: null, operation: 1, permission_type: 1}
describe-quotas:
  api: DESCRIBE_CLIENT_QUOTAS
  rights: {CLUSTER: [DESCRIBE_CONFIGS, ALTER_CONFIGS]}
  body: {}
alter-quotas:
  api: ALTER_CLIENT_QUOTAS
  rights: {CLUSTER: [ALTER_CONFIGS]}
  body: {entries: [{entity: [{entity_type: user, entity_name: carol}], ops: [{key: producer_byte_rate, value: 1000000}]}]}
describe-scram-users:
  api: DESCRIBE_USER_SCRAM_CREDENTIALS
  rights: {CLUSTER: [DESCRIBE, ALTER]}
  coarse: true
  body: {users: [{name: stranger}]}
alter-scram-users:
  api: ALTER_USER_SCRAM_CREDENTIALS
  rights: {CLUSTER: [ALTER]}
  body: {upsertions: [{name: carol, mechanism: 1, iterations: 4096, salt: salt, salted_password: thirty-two bytes of salted hash.}]}
describe-log-dirs:
  api: DESCRIBE_LOG_DIRS
  rights: {CLUSTER: [DESCRIBE, ALTER], TOPIC: [DESCRIBE]}
  topic: present
  lists: $topic
  body: {topics: [{topic: $topic, partitions: [0]}]}
reassign:
  api: ALTER_PARTITION_REASSIGNMENTS
  rights: {CLUSTER: [ALTER], TOPIC: [ALTER]}
  topic: present
  coarse: true
  body: {topics: [{name: $topic, partitions: [{replicas: [1]}]}]}
list-reassignments:
  api: LIST_PARTITION_REASSIGNMENTS
  rights: {CLUSTER: [DESCRIBE, ALTER]}
  body: {topics: null}
elect-leaders:
  api: ELECT_LEADERS
  rights: {CLUSTER: [ALTER], TOPIC: [ALTER]}
  topic: present
  body: {topic_partitions: [{topic: $topic, partitions: [0]}]}
