//! Transactions on a single broker, in both versions of the protocol.

use std::collections::HashSet;

use broker_protocol::{
    messages::{
        AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, DescribeTransactionsRequest,
        EndTxnRequest, FetchRequest, InitProducerIdRequest, ListTransactionsRequest,
        ProduceRequest, TxnOffsetCommitRequest,
        add_partitions_to_txn::AddPartitionsToTxnTopic,
        describe_transactions::TransactionState,
        txn_offset_commit::{TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic},
    },
    record::{BatchBuilder, Compression},
};

use crate::support::{
    TestBroker, Wire, batches_of, error_in, eventually, fetch_request, fill, only_partition,
    produce_request,
};

mod bad_input;
mod offsets;
mod outcomes;
mod restarts;

pub(crate) const ID: &str = "billing";
const ORDERS: &str = "orders";

/// A transactional producer that sends each request by itself.
#[derive(Debug, Clone)]
pub(crate) struct Producer {
    pub(crate) id: String,
    pub(crate) producer_id: i64,
    pub(crate) epoch: i16,
    /// True for version 2 of the protocol.
    pub(crate) is_new: bool,
    /// The topic and the partition of each record in this epoch.
    pub(crate) sent: Vec<(String, i32)>,
}

pub(crate) fn init_request(id: &str, transaction_timeout_ms: i32) -> InitProducerIdRequest {
    InitProducerIdRequest {
        transactional_id: Some(id.into()),
        transaction_timeout_ms,
        ..InitProducerIdRequest::default()
    }
}

impl Producer {
    pub(crate) async fn begin(wire: &mut Wire, is_new: bool) -> Self {
        Self::of(wire, &init_request(ID, 600_000), is_new).await
    }

    pub(crate) async fn of(wire: &mut Wire, request: &InitProducerIdRequest, is_new: bool) -> Self {
        let waits = ["COORDINATOR_LOAD_IN_PROGRESS", "CONCURRENT_TRANSACTIONS"];
        let response = eventually("a producer id", async || {
            Some(wire.call(request, 5).await)
                .filter(|response| !waits.contains(&error_in(response)))
        })
        .await;
        assert_eq!(error_in(&response), "NONE");
        let id = request.transactional_id.as_deref().unwrap().to_owned();
        Self {
            id,
            producer_id: response.producer_id,
            epoch: response.producer_epoch,
            is_new,
            sent: Vec::new(),
        }
    }

    /// Returns the request with which this producer asks for its next epoch.
    fn renewal(&self) -> InitProducerIdRequest {
        InitProducerIdRequest {
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            ..init_request(&self.id, 600_000)
        }
    }

    pub(crate) async fn add(&self, wire: &mut Wire, topic: &str, partition: i32) -> &'static str {
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.id.as_str().into(),
            v3_and_below_producer_id: self.producer_id,
            v3_and_below_producer_epoch: self.epoch,
            v3_and_below_topics: vec![AddPartitionsToTxnTopic {
                name: topic.into(),
                partitions: vec![partition],
            }],
            ..AddPartitionsToTxnRequest::default()
        };
        error_in(&wire.call(&request, 3).await)
    }

    /// Produces one record without adding its partition first.
    pub(crate) async fn produce(
        &mut self,
        wire: &mut Wire,
        topic: &str,
        partition: i32,
        value: &str,
    ) -> &'static str {
        let place = (topic.to_owned(), partition);
        let sequence =
            i32::try_from(self.sent.iter().filter(|sent| **sent == place).count()).unwrap();
        let builder = BatchBuilder::new(Compression::None)
            .with_producer(self.producer_id, self.epoch, sequence)
            .transactional(true);
        let request = ProduceRequest {
            transactional_id: Some(self.id.as_str().into()),
            acks: -1,
            timeout_ms: 15_000,
            ..produce_request(topic, partition, fill(builder, &[value]))
        };
        let error = error_in(&wire.call(&request, if self.is_new { 12 } else { 9 }).await);
        self.sent.extend((error == "NONE").then_some(place));
        error
    }

    /// Sends one record as a client does, and expects success.
    pub(crate) async fn send(&mut self, wire: &mut Wire, topic: &str, partition: i32, value: &str) {
        if !self.is_new {
            assert_eq!(self.add(wire, topic, partition).await, "NONE");
        }
        assert_eq!(self.produce(wire, topic, partition, value).await, "NONE");
    }

    /// Returns a commit of an offset of partition 0 of `orders` for the group `readers`.
    pub(crate) fn offset_request(&self, committed_offset: i64) -> TxnOffsetCommitRequest {
        let partition = TxnOffsetCommitRequestPartition {
            committed_offset,
            ..TxnOffsetCommitRequestPartition::default()
        };
        TxnOffsetCommitRequest {
            transactional_id: self.id.as_str().into(),
            group_id: "readers".into(),
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            topics: vec![TxnOffsetCommitRequestTopic {
                name: ORDERS.into(),
                partitions: vec![partition],
            }],
            ..TxnOffsetCommitRequest::default()
        }
    }

    pub(crate) async fn send_offset(
        &self,
        wire: &mut Wire,
        request: &TxnOffsetCommitRequest,
    ) -> &'static str {
        if !self.is_new {
            let add = AddOffsetsToTxnRequest {
                transactional_id: request.transactional_id.clone(),
                producer_id: self.producer_id,
                producer_epoch: self.epoch,
                group_id: request.group_id.clone(),
            };
            assert_eq!(error_in(&wire.call(&add, 3).await), "NONE");
        }
        error_in(&wire.call(request, if self.is_new { 5 } else { 3 }).await)
    }

    pub(crate) async fn end(&mut self, wire: &mut Wire, committed: bool) -> &'static str {
        let request = EndTxnRequest {
            transactional_id: self.id.as_str().into(),
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            committed,
        };
        let response = wire.call(&request, if self.is_new { 5 } else { 3 }).await;
        if self.is_new && response.error_code == 0 {
            (self.producer_id, self.epoch, self.sent) =
                (response.producer_id, response.producer_epoch, Vec::new());
        }
        error_in(&response)
    }
}

/// Starts a broker whose topic `orders` has two partitions.
async fn with_orders() -> (TestBroker, Wire) {
    let broker = TestBroker::start().await;
    let mut wire = loaded(&broker).await;
    wire.create_topic(ORDERS, 2).await;
    (broker, wire)
}

/// Connects once the broker has loaded its transactions.
pub(crate) async fn loaded(broker: &TestBroker) -> Wire {
    let mut wire = broker.connect().await;
    eventually("the transactions", async || {
        (wire
            .call(&ListTransactionsRequest::default(), 2)
            .await
            .error_code
            == 0)
            .then_some(())
    })
    .await;
    wire
}

pub(crate) async fn describe(wire: &mut Wire, id: &str) -> TransactionState {
    let request = DescribeTransactionsRequest {
        transactional_ids: vec![id.into()],
    };
    wire.call(&request, 0).await.transaction_states.remove(0)
}

/// Returns the values that a `read_committed` consumer gets, and true if an open transaction holds others back.
pub(crate) async fn committed(wire: &mut Wire, topic: &str, partition: i32) -> (String, bool) {
    let (mut offset, mut aborting, mut values) = (0, HashSet::new(), Vec::new());
    loop {
        let request = FetchRequest {
            isolation_level: 1,
            ..fetch_request(topic, partition, offset)
        };
        let data = only_partition(wire.call(&request, 12).await);
        let (listed, batches) = (
            data.aborted_transactions.clone().unwrap_or_default(),
            batches_of(&data),
        );
        if batches.is_empty() {
            return (
                values.join(" "),
                data.last_stable_offset < data.high_watermark,
            );
        }
        for batch in batches {
            let header = batch.header();
            offset = header.next_offset();
            aborting.extend(
                listed
                    .iter()
                    .filter(|aborted| aborted.first_offset == header.base_offset)
                    .map(|aborted| aborted.producer_id),
            );
            if header.is_control() {
                aborting.remove(&header.producer_id);
            } else if !aborting.contains(&header.producer_id) {
                let records = batch.records(1 << 20).unwrap();
                values.extend(records.iter().map(|record| {
                    String::from_utf8(record.unwrap().value.unwrap().to_vec()).unwrap()
                }));
            }
        }
    }
}

/// Returns the result of [`committed`] for a partition without an open transaction.
pub(crate) fn only(values: &str) -> (String, bool) {
    (values.to_owned(), false)
}
