//! The operations that read the values of one writer schema into one set of columns.

use std::sync::Arc;

use broker_avro::logical::AnyDecimal;
use broker_avro::schema::{Schema, TypeId};

/// Reads one datum into one row.
#[derive(Debug)]
pub(super) enum Program {
    Record(RecordOp),
    /// A union of record types. Rows of some may be refused, with the reason.
    Choice(Vec<Result<RecordOp, Arc<str>>>),
}

/// Reads one value into one column.
#[derive(Debug)]
pub(super) enum Op {
    Null,
    Boolean,
    Integer {
        is_int: bool,
        rescale: Rescale,
    },
    /// A date or a timestamp of a database, which may be infinite.
    DatabaseTime {
        is_int: bool,
        rescale: Rescale,
    },
    Float,
    Double,
    String,
    Bytes(FixedSize),
    Decimal(FixedSize, AnyDecimal),
    /// Debezium's record of a scale and an unscaled value.
    VariableDecimal(WriterType),
    /// An instant in ISO 8601.
    TimeText,
    Uuid,
    Duration,
    /// The text of each symbol, or the reason that it has none.
    Enum(Vec<Result<Box<str>, Arc<str>>>),
    Union(Vec<Self>),
    /// Fills one field of a union column.
    Member(Box<ColumnOp>),
    Array(Box<ItemsOp>),
    Map(Box<ItemsOp>),
    Record(RecordOp),
    Json(WriterType),
    /// The column cannot hold a value of this type, for this reason.
    Refuse(Arc<str>),
}

/// The conversion between two units of time.
#[derive(Debug, Clone, Copy)]
pub(super) enum Rescale {
    None,
    Multiply(i64),
    Divide(i64),
}

/// The size of a fixed; `None` for bytes, whose length precedes them.
pub(super) type FixedSize = Option<usize>;

/// A type whose values are skipped or printed as they were written.
#[derive(Debug)]
pub(super) struct WriterType {
    pub(super) schema: Arc<Schema>,
    pub(super) id: TypeId,
}

/// Reads the items of an array, or the values of a map.
#[derive(Debug)]
pub(super) struct ItemsOp {
    pub(super) op: Op,
    pub(super) written: WriterType,
}

/// Reads the fields of a record into the columns of a struct or a row.
#[derive(Debug, Default)]
pub(super) struct RecordOp {
    /// One step for each of the writer's fields.
    pub(super) steps: Vec<FieldStep>,
    /// The positions of the columns that no step fills, and their values.
    pub(super) absent: Vec<(usize, DefaultFill)>,
    /// The row's type as a JSON string and the number of its counter, if only the rest column can tell it.
    pub(super) type_name: Option<(Box<str>, usize)>,
}

#[derive(Debug)]
pub(super) struct FieldStep {
    /// The field's name as a JSON string, for the rest column.
    pub(super) quoted: Box<str>,
    pub(super) written: WriterType,
    pub(super) destination: Destination,
}

#[derive(Debug)]
pub(super) enum Destination {
    Column(ColumnOp),
    /// No column takes the field; the counter with this number counts it.
    Leftover(usize),
    /// The reader allows only null here, which needs no column.
    OnlyNull,
}

/// The position of a column, and the operation that fills it.
#[derive(Debug)]
pub(super) struct ColumnOp {
    pub(super) index: usize,
    pub(super) op: Op,
}

#[derive(Debug)]
pub(super) enum DefaultFill {
    Null,
    /// A value in the binary encoding, and the operation that reads it.
    Constant(Box<[u8]>, Op),
}
