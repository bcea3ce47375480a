//! Pairs the fields of a message type with columns, by their names. The walk follows the columns, so it ends even if
//! the type is recursive.

use std::collections::HashMap;

use broker_avro::to_json::quote;
use broker_schema::protobuf::{MessageId, Schema};

use crate::columns::avro::{TYPE_FIELD, check_type};
use crate::columns::protobuf::item_kind;
use crate::columns::{Column, ColumnType, TableSchema};
use crate::decode::leftovers::leftover_kind;
use crate::decode::object::Scratch;

/// The limit on the work for one program.
const MAX_OPS: usize = 1_000_000;

/// Reads a message into the columns of a struct or a row.
#[derive(Debug)]
pub(super) struct MessageOp {
    pub(super) id: MessageId,
    /// One for each field, in the order of their numbers, with the field's name as a JSON string.
    pub(super) steps: Vec<(Destination, Box<str>)>,
    /// The positions of the columns that no field fills.
    pub(super) absent: Vec<usize>,
    /// The position of the column for the name of the message type.
    pub(super) type_column: Option<usize>,
    /// The path under which unknown fields are counted.
    pub(super) prefix: String,
}

#[derive(Debug)]
pub(super) enum Destination {
    /// The position of the column, and the operation for its structs if the field's values are messages.
    Column(usize, Option<Box<MessageOp>>),
    /// No column takes the field; the counter with this number counts it.
    Leftover(usize),
}

/// Returns the program, or the reason that no such message can become a row; and its size.
pub(super) fn compile(
    schema: &Schema,
    id: MessageId,
    table: &TableSchema,
    scratch: &mut Scratch,
) -> (Result<MessageOp, String>, usize) {
    let mut compiler = Compiler {
        schema,
        scratch,
        ops: 0,
    };
    let program = check_type(&schema.message(id).name, table)
        .and_then(|()| compiler.message(id, &table.columns, String::new()));
    (program, compiler.ops + schema.field_count())
}

struct Compiler<'a> {
    schema: &'a Schema,
    scratch: &'a mut Scratch,
    ops: usize,
}

impl Compiler<'_> {
    fn message(
        &mut self,
        id: MessageId,
        columns: &[Column],
        prefix: String,
    ) -> Result<MessageOp, String> {
        let message = self.schema.message(id);
        self.ops += 4 + message.fields.len() + columns.len();
        if self.ops > MAX_OPS {
            return Err(format!("the message `{}` is too complex", message.name));
        }
        let by_key = columns
            .iter()
            .enumerate()
            .map(|(index, column)| (column.json_key(), (index, column)));
        let (mut unfilled, mut steps): (HashMap<_, _>, _) = (by_key.collect(), Vec::new());
        for field in &message.fields {
            let path = format!("{prefix}{}", field.name);
            let destination = match unfilled.remove(field.name.as_str()) {
                Some((index, column)) => {
                    let (item, path) = match &column.column_type {
                        ColumnType::List(item) | ColumnType::Map(item) => {
                            (&item.column_type, path + "[]")
                        }
                        single => (single, path),
                    };
                    let inner = match (item, item_kind(self.schema, field).message()) {
                        (ColumnType::Struct(fields), Some(id)) => {
                            Some(Box::new(self.message(id, fields, path + ".")?))
                        }
                        _ => None,
                    };
                    Destination::Column(index, inner)
                }
                None => Destination::Leftover(self.scratch.counters.of_field(
                    leftover_kind(self.scratch.rest.is_kept),
                    &prefix,
                    &field.name,
                )),
            };
            let mut quoted = String::new();
            quote(&field.name, &mut quoted);
            steps.push((destination, quoted.into()));
        }
        let type_column = unfilled.remove(TYPE_FIELD).map(|(index, _)| index);
        let required = unfilled.iter().filter(|(_, (_, column))| !column.nullable);
        if let Some(key) = required.map(|(key, _)| key).min() {
            return Err(format!(
                "column `{prefix}{key}` is required, but the message `{}` lacks it",
                message.name
            ));
        }
        let absent = unfilled.into_values().map(|(index, _)| index).collect();
        Ok(MessageOp {
            id,
            steps,
            absent,
            type_column,
            prefix,
        })
    }
}
