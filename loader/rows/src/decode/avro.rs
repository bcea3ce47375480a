//! Decodes Avro datums into columns, in one pass.
//!
//! ```text
//! writer schema ┐
//! reader schema ├─► compile ─► program, once per schema ─► run: datum ─► builders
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
use broker_avro::schema::Schema;

use self::compile::Compiler;
use self::program::Program;
use self::run::DatumError;
use super::content::AvroDatum;
use super::expansion::BEYOND_LIMIT;
use super::json::path_text;
use super::rows::RowBuilder;
use super::{MAX_KEPT_OPS, Reject};
use crate::columns::TableSchema;

/// The programs for the writer schemas that a task has met.
#[derive(Debug, Default)]
pub(super) struct AvroDecoder {
    pub(super) reader: Option<Arc<Schema>>,
    /// By the address of the schema, which the entry keeps alive.
    programs: BTreeMap<usize, (Arc<Schema>, Result<Program, String>)>,
    pub(super) ops: usize,
}

impl AvroDecoder {
    pub(super) fn forget(&mut self) {
        self.programs.clear();
        self.ops = 0;
    }

    #[inline]
    pub(super) fn decode(
        &mut self,
        datum: AvroDatum<'_>,
        table: &TableSchema,
        rows: &mut RowBuilder,
        record_bytes: usize,
    ) -> Result<u64, Reject> {
        let address = Arc::as_ptr(datum.schema).addr();
        if self.ops > MAX_KEPT_OPS && !self.programs.contains_key(&address) {
            self.forget();
        }
        let (_, program) = self.programs.entry(address).or_insert_with(|| {
            let mut compiler = Compiler::new(
                Arc::clone(datum.schema),
                self.reader.clone(),
                &mut rows.scratch,
            );
            let program = compiler.program(table);
            self.ops += 4 + compiler.ops();
            (Arc::clone(datum.schema), program)
        });
        let program = program.as_ref().map_err(|why| Reject {
            reason: format!("{}: {why}", datum.label()),
        })?;
        rows.append(record_bytes, |columns, scratch| {
            let mut from = Reader::new(datum.bytes);
            run::row(program, columns, &mut from, scratch).map_err(|problem| {
                let at = record_bytes.saturating_sub(from.rest().len());
                describe(&datum.label(), &problem, at, &scratch.path)
            })
        })
    }
}

#[cold]
fn describe(id: &str, problem: &DatumError, at: usize, path: &[String]) -> String {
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
