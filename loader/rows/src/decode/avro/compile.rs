//! Compiles a writer schema, an optional reader schema and the columns into a [`Program`].
//!
//! The walk follows the columns, so it ends even if a schema is recursive. A mismatch becomes [`Op::Refuse`], which
//! affects only the records that take that branch.

use std::collections::HashMap;
use std::sync::Arc;

use broker_avro::binary::put_bytes;
use broker_avro::compatibility::{choose, pair_fields};
use broker_avro::logical::{Extension, Logical};
use broker_avro::schema::{Field, Kind, Schema, Symbols, Type, TypeId};
use broker_avro::to_json::quote;

use super::program::{
    ColumnOp, DefaultFill, Destination, FieldStep, ItemsOp, Op, Program, RecordOp, WriterType,
};
use super::scalar::{LogicalKind, scalar};
use crate::columns::avro::{TYPE_FIELD, check_type, member_names, root_records};
use crate::columns::{Column, ColumnType, NumberUnit, TableSchema, VALUE};
use crate::decode::is_variable_decimal;
use crate::decode::leftovers::leftover_kind;
use crate::decode::object::Scratch;

/// The limit on the work for one program. Unions inside unions' records multiply it.
const MAX_OPS: usize = 1_000_000;

pub(super) struct Compiler<'a> {
    writer: Arc<Schema>,
    reader: Option<Arc<Schema>>,
    scratch: &'a mut Scratch,
    ops: usize,
    /// The units of the columns that have one, by the path of their field.
    units: HashMap<String, NumberUnit>,
}

/// The writer's type of a value, and the reader's if there is a reader.
#[derive(Clone, Copy)]
struct TypePair {
    written: TypeId,
    read: Option<TypeId>,
}

impl<'a> Compiler<'a> {
    pub(super) fn new(
        writer: Arc<Schema>,
        reader: Option<Arc<Schema>>,
        scratch: &'a mut Scratch,
    ) -> Self {
        Self {
            writer,
            reader,
            scratch,
            ops: 0,
            units: HashMap::new(),
        }
    }

    /// The size of everything compiled so far.
    pub(super) const fn ops(&self) -> usize {
        self.ops
    }

    /// Returns the program, or the reason that no record of the writer schema can become a row.
    pub(super) fn program(&mut self, table: &TableSchema) -> Result<Program, String> {
        let writer = Arc::clone(&self.writer);
        let root = writer.root();
        self.units = table.units_by_field();
        let program = match (root_records(&writer), &writer.get(root).kind) {
            (None, _) => Program::Record(self.whole_value(table)?),
            (Some(_), Kind::Union(branches)) => {
                let row = |branch: &TypeId| self.row(*branch, table).map_err(Arc::from);
                Program::Choice(branches.iter().map(row).collect())
            }
            (Some(_), _) => Program::Record(self.row(root, table)?),
        };
        if self.ops > MAX_OPS {
            return Err("the schema is too complex".to_owned());
        }
        Ok(program)
    }

    fn row(&mut self, written: TypeId, table: &TableSchema) -> Result<RecordOp, String> {
        let read = self.reader.as_ref().map(|reader| reader.root());
        let pair = self.resolve(TypePair { written, read })?;
        let label = self.seen(pair).kind.label().to_owned();
        check_type(&label, table)?;
        let op = self.record(pair, &table.columns, "")?;
        Ok(self.with_type_name(op, &label, table))
    }

    /// Gives the rest column the type of a row if neither a column nor the dataset's only type tells it.
    fn with_type_name(&mut self, mut op: RecordOp, label: &str, table: &TableSchema) -> RecordOp {
        let is_evident = match table.record_types.as_slice() {
            [] => true,
            [only] => only == label || self.reader.is_some(),
            _ => false,
        };
        let has_column = || {
            table
                .columns
                .iter()
                .any(|column| column.json_key() == TYPE_FIELD)
        };
        if self.scratch.rest.is_kept && !is_evident && !has_column() {
            let mut quoted = String::new();
            quote(label, &mut quoted);
            let counter = self
                .scratch
                .counters
                .number(leftover_kind(true), TYPE_FIELD.to_owned());
            op.type_name = Some((quoted.into(), counter));
        }
        op
    }

    /// Treats a value that is not a record as a record with the one field `value`.
    fn whole_value(&mut self, table: &TableSchema) -> Result<RecordOp, String> {
        let only = |schema: &Schema| {
            [Field {
                name: VALUE.to_owned(),
                aliases: Vec::new(),
                type_id: schema.root(),
                default: None,
            }]
        };
        let read = self.reader.as_deref().map(only);
        if self.reader.as_deref().and_then(root_records).is_some() {
            return Err("the reader schema is a record, and this schema is not".to_owned());
        }
        check_type(VALUE, table)?;
        let read = read.as_ref().map(<[Field; 1]>::as_slice);
        let op = self.fields(VALUE, &only(&self.writer), read, &table.columns, "")?;
        Ok(self.with_type_name(op, VALUE, table))
    }

    /// Narrows the reader's type to the branch that takes the writer's, which is not a union.
    fn resolve(&mut self, pair: TypePair) -> Result<TypePair, String> {
        let (Some(reader), Some(read)) = (&self.reader, pair.read) else {
            return Ok(pair);
        };
        let (written, branches) = (self.writer.get(pair.written), reader.branches(&read));
        self.ops += branches.len() / 16;
        match choose(reader, branches, &written.kind) {
            None => Err(format!(
                "the reader's {} cannot read {written}",
                reader.get(read)
            )),
            read => Ok(TypePair { read, ..pair }),
        }
    }

    /// The type as the columns see it: the reader's, or else the writer's.
    fn seen(&self, pair: TypePair) -> &Type {
        self.read(pair)
            .unwrap_or_else(|| self.writer.get(pair.written))
    }

    fn read(&self, pair: TypePair) -> Option<&Type> {
        Some(self.reader.as_ref()?.get(pair.read?))
    }

    fn written(&self, id: TypeId) -> WriterType {
        let schema = Arc::clone(&self.writer);
        WriterType { schema, id }
    }

    fn value(&mut self, pair: TypePair, column: &Column, path: &str) -> Op {
        self.try_value(pair, column, path)
            .unwrap_or_else(|why| Op::Refuse(why.into()))
    }

    fn try_value(&mut self, pair: TypePair, column: &Column, path: &str) -> Result<Op, String> {
        self.ops += 1;
        if self.ops > MAX_OPS {
            return Err(String::new());
        }
        let writer = Arc::clone(&self.writer);
        let written = writer.get(pair.written);
        if matches!(column.column_type, ColumnType::Struct(_)) && self.has_several_records(pair) {
            return Ok(self.only_nulls(pair, column));
        }
        if let Kind::Union(branches) = &written.kind {
            // JSON names the branch only if it prints the whole union.
            let is_whole = column.column_type == ColumnType::Json
                && column.nullable
                && writer.value_branches(pair.written).len() > 1;
            if is_whole {
                return Ok(Op::Json(self.written(pair.written)));
            }
            let branch = |id: &TypeId| {
                self.value(
                    TypePair {
                        written: *id,
                        ..pair
                    },
                    column,
                    path,
                )
            };
            return Ok(Op::Union(branches.iter().map(branch).collect()));
        }
        let pair = self.resolve(pair)?;
        let inner = |written: &TypeId, read: Option<&Type>| TypePair {
            written: *written,
            read: read.and_then(|read| match read.kind {
                Kind::Array(inner) | Kind::Map(inner) => Some(inner),
                _ => None,
            }),
        };
        Ok(match (&written.kind, &column.column_type) {
            (Kind::Null, _) if column.nullable => Op::Null,
            (Kind::Null, _) => {
                return Err("the column is required, but the value is null".to_owned());
            }
            (_, ColumnType::Json) => Op::Json(self.written(pair.written)),
            (_, ColumnType::Union(members)) => self.member(pair, members, path)?,
            (Kind::Array(items), ColumnType::List(element)) => {
                let items = inner(items, self.read(pair));
                Op::Array(self.items(items, element, path))
            }
            (Kind::Map(values), ColumnType::Map(value)) => {
                let values = inner(values, self.read(pair));
                Op::Map(self.items(values, value, path))
            }
            (Kind::Record(..), ColumnType::Struct(fields)) => {
                Op::Record(self.record(pair, fields, &format!("{path}."))?)
            }
            (_, ColumnType::Binary)
                if matches!(self.seen(pair).logical, Some(Logical::Decimal(_))) =>
            {
                return Err("a binary column would lose the scale of a decimal".to_owned());
            }
            (_, ColumnType::String | ColumnType::Decimal { .. })
                if is_variable_decimal(&writer, pair.written) =>
            {
                Op::VariableDecimal(self.written(pair.written))
            }
            (Kind::Enum(_, symbols), ColumnType::String) => self.symbols(symbols, pair),
            (_, ColumnType::TimestampMs | ColumnType::TimestampUs | ColumnType::TimestampNs)
                if writer.extension(pair.written) == Some(&Extension::ZonedTimestamp) =>
            {
                Op::TimeText
            }
            (_, wanted) => self.scalar(pair, wanted, path)?,
        })
    }

    /// Compiles a type without types inside it. A time may be infinite if it has Connect's name, or comes in an envelope.
    fn scalar(&self, pair: TypePair, wanted: &ColumnType, path: &str) -> Result<Op, String> {
        let (meaning, unit) = (self.meaning(pair), self.units.get(path).copied());
        let is_of_database = match meaning {
            Some(LogicalKind::ConnectTime(_)) => true,
            Some(LogicalKind::Logical(_)) => self.scratch.reads_infinity,
            Some(LogicalKind::Decimal(_)) | None => false,
        };
        Ok(
            match scalar(self.writer.get(pair.written), meaning, wanted, unit)? {
                Op::Integer { is_int, rescale } if is_of_database => {
                    Op::DatabaseTime { is_int, rescale }
                }
                op => op,
            },
        )
    }

    /// The meaning of a value as its writer states it, or else as its reader does.
    fn meaning(&self, pair: TypePair) -> Option<LogicalKind> {
        LogicalKind::of(&self.writer, pair.written)
            .or_else(|| LogicalKind::of(self.reader.as_ref()?, pair.read?))
    }

    fn items(&mut self, pair: TypePair, column: &Column, path: &str) -> Box<ItemsOp> {
        Box::new(ItemsOp {
            op: self.value(pair, column, &format!("{path}[]")),
            written: self.written(pair.written),
        })
    }

    /// Refuses the records of a union for a struct column, which could not tell them apart.
    fn only_nulls(&self, pair: TypePair, column: &Column) -> Op {
        let why: Arc<str> =
            "a struct column cannot tell the records of a union apart; declare a union<…>".into();
        let branch = |id: &TypeId| match self.writer.get(*id).kind {
            Kind::Null if column.nullable => Op::Null,
            _ => Op::Refuse(Arc::clone(&why)),
        };
        match &self.writer.get(pair.written).kind {
            Kind::Union(branches) => Op::Union(branches.iter().map(branch).collect()),
            _ => branch(&pair.written),
        }
    }

    /// Compiles a value into the field of a union column that is named after its type.
    fn member(&mut self, pair: TypePair, members: &[Column], path: &str) -> Result<Op, String> {
        self.ops += members.len() / 16;
        let (short, long) = member_names(&self.seen(pair).kind);
        let named = |name: &str| {
            members
                .iter()
                .enumerate()
                .find(|(_, member)| member.name == name)
        };
        let found = named(&long).or_else(|| named(short));
        let (index, member) =
            found.ok_or_else(|| format!("the union column has no field `{short}`"))?;
        if members
            .iter()
            .any(|other| !other.nullable && other.name != member.name)
        {
            return Err("the union column requires another field".to_owned());
        }
        let op = self.value(pair, member, &format!("{path}.{}", member.name));
        Ok(Op::Member(Box::new(ColumnOp { index, op })))
    }

    /// Returns true if the value, as the columns see it, may be one of several records.
    fn has_several_records(&self, pair: TypePair) -> bool {
        let (schema, id) = self
            .reader
            .as_ref()
            .zip(pair.read)
            .unwrap_or((&self.writer, pair.written));
        let is_record = |id: &&TypeId| matches!(schema.get(**id).kind, Kind::Record(..));
        schema
            .branches(&id)
            .iter()
            .filter(is_record)
            .nth(1)
            .is_some()
    }

    fn symbols(&mut self, written: &Symbols, pair: TypePair) -> Op {
        self.ops += written
            .all
            .iter()
            .map(|symbol| weight(symbol))
            .sum::<usize>();
        let Some(Kind::Enum(name, read)) = self.read(pair).map(|read| &read.kind) else {
            return Op::Enum(
                written
                    .all
                    .iter()
                    .map(|symbol| Ok(symbol.as_str().into()))
                    .collect(),
            );
        };
        let known: std::collections::HashSet<_> = read.all.iter().collect();
        let text = |symbol: &String| match known.get(symbol).copied().or(read.default.as_ref()) {
            Some(symbol) => Ok(symbol.as_str().into()),
            None => {
                let name = &name.full;
                Err(format!(
                    "the reader's enum {name} has neither the symbol `{symbol}` nor a default"
                )
                .into())
            }
        };
        Op::Enum(written.all.iter().map(text).collect())
    }

    fn record(
        &mut self,
        pair: TypePair,
        columns: &[Column],
        prefix: &str,
    ) -> Result<RecordOp, String> {
        let (writer, reader) = (Arc::clone(&self.writer), self.reader.clone());
        let written = writer.get(pair.written);
        let read = reader
            .as_ref()
            .zip(pair.read)
            .map(|(reader, id)| reader.get(id));
        let label = read.unwrap_or(written).kind.label();
        self.fields(
            label,
            written.kind.fields(),
            read.map(|read| read.kind.fields()),
            columns,
            prefix,
        )
    }

    /// Compiles the fields of the record type `label`.
    fn fields(
        &mut self,
        label: &str,
        written: &[Field],
        read: Option<&[Field]>,
        columns: &[Column],
        prefix: &str,
    ) -> Result<RecordOp, String> {
        self.ops += columns.len()
            + written
                .iter()
                .map(|field| weight(&field.name))
                .sum::<usize>();
        let seen = read.unwrap_or(written);
        let (mut sources, mut destinations) = (HashMap::new(), HashMap::new());
        for (field, position) in seen.iter().zip(pair_fields(seen, written)) {
            if position.is_none() && field.default.is_none() {
                let name = &field.name;
                return Err(format!(
                    "the record lacks `{name}`, and the reader has no default for it"
                ));
            }
            let is_null = |reader: &Schema| reader.value_branches(field.type_id).is_empty();
            if read.is_some() && self.reader.as_deref().is_some_and(is_null) {
                destinations.extend(position.map(|position| (position, Destination::OnlyNull)));
            }
            sources.insert(field.name.as_str(), (field, position));
        }
        let mut absent = Vec::new();
        for (index, column) in columns.iter().enumerate() {
            let key = column.json_key();
            let path = format!("{prefix}{key}");
            match sources.get(key) {
                Some((field, Some(position))) => {
                    let read = read.map(|_| field.type_id);
                    if let Some(written) = written.get(*position).map(|field| field.type_id) {
                        let op = self.value(TypePair { written, read }, column, &path);
                        destinations.insert(*position, Destination::Column(ColumnOp { index, op }));
                    }
                }
                Some((field, None)) => absent.push((index, self.default(field, column, &path)?)),
                None if key == TYPE_FIELD && column.column_type == ColumnType::String => {
                    let mut name = Vec::new();
                    put_bytes(&mut name, label.as_bytes());
                    absent.push((index, DefaultFill::Constant(name.into(), Op::String)));
                }
                None if column.nullable => absent.push((index, DefaultFill::Null)),
                None => {
                    return Err(format!(
                        "column `{path}` is required, but the record lacks it"
                    ));
                }
            }
        }
        let step = |(position, field)| self.step(field, destinations.remove(&position), prefix);
        let steps = written.iter().enumerate().map(step).collect();
        Ok(RecordOp {
            steps,
            absent,
            type_name: None,
        })
    }

    fn step(&mut self, field: &Field, destination: Option<Destination>, prefix: &str) -> FieldStep {
        let mut quoted = String::new();
        quote(&field.name, &mut quoted);
        let (counters, kind) = (
            &mut self.scratch.counters,
            leftover_kind(self.scratch.rest.is_kept),
        );
        let destination = destination
            .unwrap_or_else(|| Destination::Leftover(counters.of_field(kind, prefix, &field.name)));
        FieldStep {
            quoted: quoted.into(),
            written: self.written(field.type_id),
            destination,
        }
    }

    /// Compiles the default of a reader's field, which is a value that the reader's own schema wrote.
    fn default(
        &mut self,
        field: &Field,
        column: &Column,
        path: &str,
    ) -> Result<DefaultFill, String> {
        let Some(reader) = self.reader.clone() else {
            return Ok(DefaultFill::Null);
        };
        let bytes = reader
            .default_of(field)
            .map_err(|invalid| invalid.to_string())?;
        let mut compiler = Compiler::new(reader, None, self.scratch);
        compiler.ops = self.ops + bytes.as_ref().map_or(0, Vec::len) / 64;
        compiler.units = std::mem::take(&mut self.units);
        let (written, read) = (field.type_id, None);
        let op = compiler.value(TypePair { written, read }, column, path);
        (self.ops, self.units) = (compiler.ops, compiler.units);
        Ok(DefaultFill::Constant(bytes.unwrap_or_default().into(), op))
    }
}

/// The number of operations that take as much memory as a copy of `name`.
const fn weight(name: &str) -> usize {
    1 + name.len() / 64
}
