//! Decodes Protobuf messages into columns.
//!
//! A value of its column's own type goes straight into the builder. Any other is printed as JSON and read by the rules
//! for JSON, which convert it, keep it in the rest column or refuse it.

mod program;
mod run;

use std::collections::BTreeMap;
use std::sync::Arc;

use broker_schema::protobuf::wire::{Occurrence, Reader};
use broker_schema::protobuf::{MessageId, Schema};

use self::program::MessageOp;
use self::run::MessageError;
use super::content::ProtobufMessage;
use super::rows::RowBuilder;
use super::{MAX_KEPT_OPS, Reject, json};
use crate::columns::TableSchema;

/// The occurrences for which a decoder keeps room after a large record.
const KEPT_OCCURRENCES: usize = 1 << 16;

/// The way to read a message type, or the reason that it cannot become a row.
type Program = Result<MessageOp, String>;

/// The programs for the message types that a task has met.
#[derive(Debug, Default)]
pub(super) struct ProtobufDecoder {
    /// By the address of the schema, which the entry keeps alive.
    programs: BTreeMap<(usize, MessageId), (Arc<Schema>, Program)>,
    pub(super) ops: usize,
    buffer: Vec<Occurrence>,
}

impl ProtobufDecoder {
    pub(super) fn forget(&mut self) {
        self.programs.clear();
        self.ops = 0;
    }

    pub(super) fn decode(
        &mut self,
        found: ProtobufMessage<'_>,
        table: &TableSchema,
        rows: &mut RowBuilder,
    ) -> Result<u64, Reject> {
        let key = (Arc::as_ptr(found.schema).addr(), found.message);
        if self.ops > MAX_KEPT_OPS && !self.programs.contains_key(&key) {
            self.forget();
        }
        let (_, program) = self.programs.entry(key).or_insert_with(|| {
            let (program, ops) =
                program::compile(found.schema, found.message, table, &mut rows.scratch);
            self.ops += ops;
            (Arc::clone(found.schema), program)
        });
        let program = program.as_ref().map_err(|reason| Reject {
            reason: reason.clone(),
        })?;
        let appended = rows.append(found.bytes.len(), |columns, scratch| {
            let opened = Reader::new(found.schema, found.bytes, &mut self.buffer)
                .map_err(MessageError::from);
            let read = opened.and_then(|(mut from, parts)| {
                run::message(program, parts, columns, &mut from, scratch)
            });
            read.map_err(
                |problem| match (problem, json::path_text(&scratch.path).trim_end()) {
                    (MessageError::Malformed(why), "") => found.malformed(&why),
                    (MessageError::Malformed(why), field) => {
                        format!("{}, in field {field}", found.malformed(&why))
                    }
                    (MessageError::Misfit(fault, text), _) => {
                        json::describe(fault, text.as_bytes(), &scratch.path)
                    }
                },
            )
        });
        if self.buffer.capacity() > KEPT_OCCURRENCES {
            self.buffer = Vec::new();
        }
        appended
    }
}
