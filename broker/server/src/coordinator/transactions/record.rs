//! The records of `__transaction_state`, in Apache Kafka's format (`TransactionLogKey`, `TransactionLogValue`).
//!
//! ```text
//! key:   version 0: transactional id
//! value: version 0, 1: producer id, epoch, timeout, phase, partitions, time of the change, time of the start;
//!        tags (1): 0 earlier producer id, 1 next producer id, 2 protocol version, 10000 earlier epoch
//! ```
//! The broker writes version 1. Tag 10000 is logferry's, and Kafka's readers skip it: with it, a new coordinator too
//! recognises a repeated request.

use broker_protocol::{
    ByteString,
    primitives::{LengthForm, get_i8, get_i16, get_i32, get_i64},
};
use bytes::{BufMut, Bytes, BytesMut};

use super::state::{Transaction, TxnPhase};
use crate::{
    coordinator::{
        flexible::{array, put_array, put_tags, put_text, tags, text},
        records::{RecordError, put_string, string, version},
    },
    replica::partition::ProducerEpoch,
};

const EARLIER_ID: u32 = 0;
const NEXT_ID: u32 = 1;
const PROTOCOL: u32 = 2;
const EARLIER_EPOCH: u32 = 10_000;

/// The maximum number of bytes that tags add to a transaction's record when it is decided.
pub(super) const MAX_TAG_BYTES: usize = 32;

pub(super) fn key(id: &ByteString) -> Bytes {
    let mut out = BytesMut::new();
    out.put_i16(0);
    put_string(&mut out, Some(id));
    out.freeze()
}

pub(super) fn value(transaction: &Transaction) -> Bytes {
    let mut out = BytesMut::with_capacity(128);
    out.put_i16(1);
    out.put_i64(transaction.producer.id);
    out.put_i16(transaction.producer.epoch);
    out.put_i32(transaction.timeout_ms);
    let code = (0..)
        .zip(TxnPhase::NAMED)
        .find(|(_, (phase, _))| *phase == transaction.phase);
    out.put_i8(code.map_or(0, |(code, _)| code));
    put_array(
        &mut out,
        transaction.partitions.iter(),
        |out, (topic, indexes)| {
            put_text(out, Some(topic));
            put_array(out, indexes.iter().copied(), BytesMut::put_i32);
            put_tags(out, &[]);
        },
    );
    out.put_i64(transaction.updated_ms);
    out.put_i64(transaction.started_ms);
    let earlier = transaction
        .earlier
        .map(|earlier| (earlier.id.to_be_bytes(), earlier.epoch.to_be_bytes()));
    let next_id = transaction.next_id.map(i64::to_be_bytes);
    let fields: [Option<(u32, &[u8])>; 4] = [
        earlier
            .as_ref()
            .filter(|(id, _)| *id != transaction.producer.id.to_be_bytes())
            .map(|(id, _)| (EARLIER_ID, &id[..])),
        next_id.as_ref().map(|id| (NEXT_ID, &id[..])),
        transaction.raised.then_some((PROTOCOL, &[0, 2])),
        earlier
            .as_ref()
            .map(|(_, epoch)| (EARLIER_EPOCH, &epoch[..])),
    ];
    put_tags(&mut out, &fields.into_iter().flatten().collect::<Vec<_>>());
    out.freeze()
}

/// Reads a record; the state is `None` for a tombstone.
pub(super) fn decode(
    key: Option<&[u8]>,
    value: Option<&[u8]>,
) -> Result<(ByteString, Option<Transaction>), RecordError> {
    let mut key = Bytes::copy_from_slice(key.ok_or(RecordError::NoKey)?);
    version(&mut key, "key", 0)?;
    let transaction = value.map(|value| decode_value(&mut Bytes::copy_from_slice(value)));
    Ok((
        string(&mut key, "transactional id")?,
        transaction.transpose()?,
    ))
}

fn decode_value(value: &mut Bytes) -> Result<Transaction, RecordError> {
    let is_flexible = version(value, "transaction", 1)? == 1;
    let form = if is_flexible {
        LengthForm::Compact
    } else {
        LengthForm::Int32
    };
    let end = |value: &mut Bytes| {
        if is_flexible {
            tags(value)
        } else {
            Ok(Vec::new())
        }
    };
    let mut transaction = Transaction {
        producer: ProducerEpoch {
            id: get_i64(value)?,
            epoch: get_i16(value)?,
        },
        timeout_ms: get_i32(value)?,
        phase: phase(get_i8(value)?)?,
        partitions: array(value, form, |value| {
            let topic = if is_flexible {
                text(value, "topic")?
            } else {
                string(value, "topic")?
            };
            let indexes = array(value, form, |value| Ok(get_i32(value)?))?;
            end(value).map(|_| (topic, indexes))
        })?,
        updated_ms: get_i64(value)?,
        started_ms: get_i64(value)?,
        next_id: None,
        earlier: None,
        raised: false,
    };
    let mut earlier_id = transaction.producer.id;
    for (tag, mut field) in end(value)? {
        match tag {
            EARLIER_ID => earlier_id = get_i64(&mut field)?,
            NEXT_ID => transaction.next_id = Some(get_i64(&mut field)?).filter(|id| *id >= 0),
            PROTOCOL => transaction.raised = get_i16(&mut field)? >= 2,
            EARLIER_EPOCH => {
                transaction.earlier = Some(ProducerEpoch {
                    id: earlier_id,
                    epoch: get_i16(&mut field)?,
                });
            }
            _ => {}
        }
    }
    Ok(transaction)
}

fn phase(code: i8) -> Result<TxnPhase, RecordError> {
    let named = usize::try_from(code)
        .ok()
        .and_then(|code| TxnPhase::NAMED.get(code));
    named
        .map(|(phase, _)| *phase)
        .ok_or_else(|| RecordError::Version {
            what: "phase",
            version: code.into(),
        })
}
