//! Decodes Avro datums into columns, in one pass.
//!
//! ```text
//! writer schema ┐
//! reader schema ├─► compile ─► program, once per schema id ─► run: datum ─► builders
//! columns       ┘
//! ```
//! The writer schema alone says how to read the bytes. The reader schema, if there is one, renames fields, supplies
//! defaults and refuses values. All programs fill the same builders, so a change of schema between two records costs
//! one lookup.

mod compile;
mod program;
mod run;
mod scalar;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use broker_avro::binary::Reader;
use broker_avro::framing::{SchemaId, WireFormat};
use broker_avro::schema::Schema;
use broker_protocol::record::Headers;

use self::compile::Compiler;
use self::program::Program;
use self::run::DatumError;
use super::expansion::BEYOND_LIMIT;
use super::json::path_text;
use super::object::Scratch;
use super::rows::RowBuilder;
use super::{Refusal, Reject, WriterSchema};
use crate::columns::TableSchema;

/// The operations that all programs of a decoder may have together, at about 64 bytes each.
const MAX_KEPT_OPS: usize = 250_000;

/// The programs for the writer schemas that a task has met.
#[derive(Debug)]
pub(super) struct AvroDecoder {
    framing: WireFormat,
    reader: Option<Arc<Schema>>,
    table: TableSchema,
    programs: BTreeMap<SchemaId, Result<Program, String>>,
    ops: usize,
}

impl AvroDecoder {
    pub(super) fn new(framing: WireFormat, reader: Option<Schema>, table: &TableSchema) -> Self {
        Self {
            framing,
            reader: reader.map(Arc::new),
            table: table.clone(),
            programs: BTreeMap::new(),
            ops: 0,
        }
    }

    pub(super) fn forget(&mut self) {
        self.programs.clear();
        self.ops = 0;
    }

    pub(super) fn learn(&mut self, id: SchemaId, writer: WriterSchema, scratch: &mut Scratch) {
        if self.ops > MAX_KEPT_OPS {
            self.forget();
        }
        let program = writer.and_then(|writer| {
            let mut compiler = Compiler::new(writer, self.reader.clone(), scratch);
            let program = compiler.program(&self.table);
            self.ops += compiler.ops();
            program.map_err(|why| format!("{id}: {why}"))
        });
        self.ops += 4;
        self.programs.insert(id, program);
    }

    pub(super) fn decode(
        &self,
        rows: &mut RowBuilder,
        value: &[u8],
        headers: Headers<'_>,
    ) -> Result<u64, Refusal> {
        let bad = |reason| Refusal::Bad(Reject { reason });
        let (id, datum) = self.framing.split(value, headers).map_err(bad)?;
        let program = self.programs.get(&id).ok_or(Refusal::Needs(id))?;
        let program = program.as_ref().map_err(|reason| bad(reason.clone()))?;
        rows.append(value.len(), |columns, scratch| {
            let mut from = Reader::new(datum);
            run::row(program, columns, &mut from, scratch).map_err(|problem| {
                let at = value.len() - from.rest().len();
                describe(id, &problem, at, &scratch.path)
            })
        })
        .map_err(Refusal::Bad)
    }
}

#[cold]
fn describe(id: SchemaId, problem: &DatumError, at: usize, path: &[String]) -> String {
    match (problem, path_text(path).trim_end()) {
        (DatumError::Malformed(why), "") => format!("not a datum of {id} at byte {at}: {why}"),
        (DatumError::Malformed(why), field) => {
            format!("not a datum of {id} at byte {at}, in field {field}: {why}")
        }
        (DatumError::Misfit(why), "") => format!("{id}: {why}"),
        (DatumError::Misfit(why), field) => format!("{id}, field {field}: {why}"),
        (DatumError::RowTooLarge, field) => format!("{id}: field {field} {BEYOND_LIMIT}"),
    }
}
