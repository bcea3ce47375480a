//! The items of release 0.7.0 that have successors. The product itself uses none of them.

#![deprecated(
    since = "0.8.0",
    note = "see \"Rust interface\" in docs/compatibility.md for the successor"
)]
#![expect(
    missing_docs,
    clippy::missing_errors_doc,
    clippy::needless_pass_by_value,
    reason = "the successors document these items, whose signatures cannot change"
)]
#![expect(deprecated, reason = "the released framing")]

use std::io::Write;
use std::sync::Arc;

use arrow_array::{ArrayRef, RecordBatch};
use arrow_schema::SchemaRef;
use broker_avro::container::{Codec, Marker};
use broker_avro::framing::Framing;
use broker_avro::schema::{Schema, SchemaText};
use broker_protocol::successor::Released;
use broker_protocol::{delegate_to_successor, released_struct};
use bytes::Bytes;
use bytesize::ByteSize;

use self::schema::{Column, TableSchema};
use crate::decode::{Decoder, Reject, UnusableFormat, ValueFormat};
use crate::encode::avro::{AvroEncoder, AvroSettings};
use crate::encode::parquet::{Compression, DictionaryRule, ParquetEncoder, ParquetSettings};
use crate::encode::{EncodeError, RowGroupCut};
use crate::partitioner::{Grouping, GroupingProblems};
use crate::transform::{
    PolicyProblem, RecordPolicy, RecordTransform, TransformError, TransformSettings,
};

/// Succeeded by [`crate::columns`].
pub mod schema {
    use std::fmt;
    use std::str::FromStr;

    use arrow_schema::{DataType, SchemaRef};
    use broker_protocol::successor::Released;
    use broker_protocol::{delegate_to_successor, released_struct};

    use crate::columns;
    pub use crate::columns::{
        COORDINATES, HEADERS, InvalidColumnType, KEY, MAX_INFERRED_COLUMNS, OFFSET, PARTITION,
        REST, SchemaChange, SchemaProblem, SchemaProblems, TIMESTAMP, TOPIC, VALUE,
    };

    released_struct! {
        #[derive(Debug, Clone, PartialEq, Eq)]
        TableSchema => columns::TableSchema: [Default, Serialize, Deserialize] {
            same { rest_column: Option<String>, coordinates: bool, headers: bool, record_types: Vec<String> }
            converted { columns: Vec<Column> }
            blank |_| Default::default();
            optional |schema| (schema.file_order, schema.inferred_despite_table, schema.cluster) = (Vec::new(), false, false);
        }

        #[derive(Debug, Clone, PartialEq, Eq)]
        Column => columns::Column: [Serialize, Deserialize] {
            same { name: String, field: Option<String>, nullable: bool }
            converted { column_type: ColumnType }
            blank |_| columns::Column::new("", columns::ColumnType::Json);
        }

        #[derive(Debug, Clone, PartialEq, Eq)]
        Inferred => columns::Inferred: [] {
            same { used: u64, unusable: u64 }
            converted { columns: Vec<Column> }
            blank |_| columns::infer([]);
        }
    }

    macro_rules! column_type {
        ($($plain:ident),*) => {
            /// The released form of [`columns::ColumnType`].
            #[derive(Debug, Clone, PartialEq, Eq)]
            pub enum ColumnType {
                $($plain,)*
                Decimal { precision: u8, scale: u8 },
                List(Box<Column>),
                Struct(Vec<Column>),
                Map(Box<Column>),
                Union(Vec<Column>),
            }

            impl Released for ColumnType {
                type Successor = columns::ColumnType;

                fn successor(&self) -> columns::ColumnType {
                    use columns::ColumnType as New;
                    match self {
                        $(Self::$plain => New::$plain,)*
                        &Self::Decimal { precision, scale } => New::Decimal { precision, scale },
                        Self::List(element) => New::List(Box::new(element.successor())),
                        Self::Struct(fields) => New::Struct(fields.successor()),
                        Self::Map(value) => New::Map(Box::new(value.successor())),
                        Self::Union(fields) => New::Union(fields.successor()),
                    }
                }

                fn approximate(successor: &columns::ColumnType) -> Self {
                    use columns::ColumnType as New;
                    match successor {
                        $(New::$plain => Self::$plain,)*
                        &New::Decimal { precision, scale } => Self::Decimal { precision, scale },
                        New::List(element) => Self::List(Box::new(Column::approximate(element))),
                        New::Struct(fields) => Self::Struct(Released::approximate(fields)),
                        New::Map(value) => Self::Map(Box::new(Column::approximate(value))),
                        New::Union(fields) => Self::Union(Released::approximate(fields)),
                    }
                }
            }
        };
    }

    column_type! {
        Boolean, Int32, Int64, Float64, String, Binary, Date, TimestampMs, TimestampUs, TimestampNs, Json, Float32,
        TimeMs, TimeUs, LocalTimestampMs, LocalTimestampUs, LocalTimestampNs
    }
    delegate_to_successor!(ColumnType: From, Serialize, Deserialize);

    impl From<&columns::ColumnType> for ColumnType {
        fn from(successor: &columns::ColumnType) -> Self {
            Self::approximate(successor)
        }
    }

    impl FromStr for ColumnType {
        type Err = InvalidColumnType;

        fn from_str(text: &str) -> Result<Self, InvalidColumnType> {
            text.parse().map(|parsed| Self::approximate(&parsed))
        }
    }

    impl fmt::Display for ColumnType {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            self.successor().fmt(f)
        }
    }

    impl ColumnType {
        #[must_use]
        pub fn leaves(&self) -> Vec<&Self> {
            static MAP_KEY: ColumnType = ColumnType::String;
            match self {
                Self::Map(value) => [vec![&MAP_KEY], value.column_type.leaves()].concat(),
                Self::List(_) | Self::Struct(_) | Self::Union(_) => {
                    self.children().flat_map(Self::leaves).collect()
                }
                primitive => vec![primitive],
            }
        }

        #[must_use]
        pub fn contains(&self, wanted: &dyn Fn(&Self) -> bool) -> bool {
            wanted(self) || self.children().any(|child| child.contains(wanted))
        }

        #[must_use]
        pub fn to_arrow(&self) -> DataType {
            self.successor().to_arrow()
        }

        fn children(&self) -> impl Iterator<Item = &Self> {
            let children: &[Column] = match self {
                Self::List(inner) | Self::Map(inner) => std::slice::from_ref(inner),
                Self::Struct(fields) | Self::Union(fields) => fields,
                _ => &[],
            };
            children.iter().map(|child| &child.column_type)
        }
    }

    impl Column {
        #[must_use]
        pub fn new(name: impl Into<String>, column_type: ColumnType) -> Self {
            Self::approximate(&columns::Column::new(name, column_type.successor()))
        }

        #[must_use]
        pub fn required(self) -> Self {
            Self::approximate(&self.successor().required())
        }

        #[must_use]
        pub fn json_key(&self) -> &str {
            self.field.as_deref().unwrap_or(&self.name)
        }
    }

    impl TableSchema {
        #[must_use]
        pub fn to_arrow(&self) -> SchemaRef {
            self.successor().to_arrow()
        }

        pub fn validate<'k>(
            &self,
            partition_keys: impl IntoIterator<Item = &'k str>,
        ) -> Result<(), SchemaProblems> {
            self.successor().validate(partition_keys)
        }

        #[must_use]
        pub fn grown<'k>(
            &self,
            sampler: &Sampler,
            partition_keys: impl IntoIterator<Item = &'k str>,
        ) -> Self {
            Self::approximate(&self.successor().grown(&sampler.0, partition_keys))
        }
    }

    pub fn check_change(
        old: &TableSchema,
        new: &TableSchema,
    ) -> Result<Vec<SchemaChange>, SchemaProblems> {
        columns::check_change(&old.successor(), &new.successor())
    }

    pub fn infer<'s>(samples: impl IntoIterator<Item = &'s [u8]>) -> Inferred {
        Inferred::approximate(&columns::infer(samples))
    }

    #[derive(Debug, Default)]
    pub struct Sampler(columns::Sampler);

    impl Sampler {
        #[must_use]
        pub fn beside(columns: &[Column]) -> Self {
            Self(columns::Sampler::beside(&columns.to_vec().successor()))
        }

        pub fn add(&mut self, record: &[u8]) -> bool {
            self.0.add(record)
        }

        #[must_use]
        pub const fn used(&self) -> u64 {
            self.0.used()
        }
    }

    pub mod avro {
        use broker_avro::schema::Schema;
        use broker_protocol::successor::Released as _;

        use super::TableSchema;
        pub use crate::columns::avro::{NoColumns, TYPE, TYPE_FIELD, is_among, record_types};

        #[derive(Debug, Default)]
        pub struct AvroColumns(crate::columns::avro::AvroColumns);

        impl AvroColumns {
            pub fn add(&mut self, schema: &Schema, types: &[String]) -> Result<(), NoColumns> {
                self.0.add(schema, types)
            }

            #[must_use]
            pub fn conflict(&self) -> Option<&str> {
                self.0.conflict()
            }

            #[must_use]
            pub fn replacing<'k>(
                self,
                base: &TableSchema,
                partition_keys: impl IntoIterator<Item = &'k str>,
            ) -> TableSchema {
                TableSchema::approximate(&self.0.replacing(&base.successor(), partition_keys))
            }

            #[must_use]
            pub fn growing<'k>(
                self,
                pinned: &TableSchema,
                partition_keys: impl IntoIterator<Item = &'k str>,
            ) -> TableSchema {
                TableSchema::approximate(&self.0.growing(&pinned.successor(), partition_keys))
            }
        }
    }
}

released_struct! {
    #[derive(Debug, Clone, PartialEq, Eq)]
    TransformSpec => TransformSettings: [Serialize, Deserialize] {
        same { grouping: Grouping, policy: RecordPolicy, plan_time_ms: i64 }
        converted { schema: TableSchema }
        blank |_| TransformSettings::new(Default::default(), Grouping::none(), 0);
    }

    #[derive(Debug, Clone, PartialEq, Eq)]
    ParquetOptions => ParquetSettings: [Default, Serialize, Deserialize] {
        same {
            compression: Compression, row_group_rows: usize, row_group_bytes: ByteSize, data_page_bytes: ByteSize,
            dictionary: DictionaryRule, delta: bool,
        }
        blank |_| Default::default();
    }

    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    AvroOptions => AvroSettings: [Default, Serialize, Deserialize] {
        same { compression: Codec }
        blank |_| Default::default();
    }
}

/// The released form of [`ValueFormat`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Format {
    Json,
    Avro {
        framing: Framing,
        reader: Option<SchemaText>,
    },
    Text,
    Raw,
}

impl Released for Format {
    type Successor = ValueFormat;

    fn successor(&self) -> ValueFormat {
        match self.clone() {
            Self::Json => ValueFormat::Json,
            Self::Avro { framing, reader } => ValueFormat::Avro {
                framing: framing.into(),
                reader,
            },
            Self::Text => ValueFormat::Text,
            Self::Raw => ValueFormat::Raw,
        }
    }

    fn approximate(successor: &ValueFormat) -> Self {
        match successor.clone() {
            ValueFormat::Json => Self::Json,
            ValueFormat::Avro { framing, reader } => Self::Avro {
                framing: Framing::of(framing).unwrap_or(Framing::Bare),
                reader,
            },
            ValueFormat::Text => Self::Text,
            _ => Self::Raw,
        }
    }
}

delegate_to_successor!(Format: From, Default, Serialize, Deserialize);

impl Format {
    #[must_use]
    pub const fn is_json(&self) -> bool {
        matches!(self, Self::Json)
    }

    #[must_use]
    pub fn only_column(&self) -> Option<Column> {
        Released::approximate(&self.successor().only_column())
    }

    pub fn reader(&self) -> Result<Option<Schema>, UnusableFormat> {
        self.successor().reader()
    }

    pub fn check(&self, schema: &TableSchema) -> Result<(), UnusableFormat> {
        self.successor().check(&schema.successor())
    }
}

impl Decoder {
    pub fn new(format: &Format, schema: &TableSchema) -> Result<Self, UnusableFormat> {
        Self::for_format(&format.successor(), &schema.successor())
    }
}

impl RecordTransform {
    pub fn new(spec: Arc<TransformSpec>) -> Result<Self, TransformError> {
        Self::for_format(spec, &Format::Json)
    }

    pub fn for_format(spec: Arc<TransformSpec>, format: &Format) -> Result<Self, TransformError> {
        Self::with_settings(Arc::new(spec.successor()), &format.successor())
    }
}

impl RecordPolicy {
    pub fn validate(&self, schema: &TableSchema) -> Result<(), PolicyProblem> {
        self.check(&schema.successor())
    }
}

impl Grouping {
    pub fn validate(&self, schema: &TableSchema) -> Result<(), GroupingProblems> {
        self.check(&schema.successor())
    }
}

impl ParquetOptions {
    pub fn validate(&self) -> Result<(), EncodeError> {
        self.successor().validate()
    }

    #[must_use]
    pub fn row_group_cut(&self) -> RowGroupCut {
        self.successor().row_group_cut()
    }
}

impl ParquetEncoder {
    pub fn new(schema: SchemaRef, options: &ParquetOptions) -> Result<Self, EncodeError> {
        Self::with_output(schema, options)
    }
}

impl<W: Write + Send + Default> ParquetEncoder<W> {
    pub fn with_output(schema: SchemaRef, options: &ParquetOptions) -> Result<Self, EncodeError> {
        Self::with_settings(schema, &options.successor())
    }
}

impl AvroEncoder {
    #[must_use]
    pub fn new(schema: &arrow_schema::Schema, options: AvroOptions, marker: Marker) -> Self {
        Self::with_settings(schema, options.successor(), marker)
    }
}

pub trait FileEncoder: Send + std::fmt::Debug {
    fn write_row_group(&mut self, rows: &[RecordBatch]) -> Result<Bytes, EncodeError>;

    fn close(self: Box<Self>) -> Result<EncodedTail, EncodeError>;
}

#[derive(Debug, Clone)]
pub struct EncodedTail {
    pub bytes: Bytes,
    pub rows: u64,
}

impl FileEncoder for ParquetEncoder {
    fn write_row_group(&mut self, rows: &[RecordBatch]) -> Result<Bytes, EncodeError> {
        Ok(self.write_batches(rows)?.into())
    }

    fn close(self: Box<Self>) -> Result<EncodedTail, EncodeError> {
        let (bytes, rows) = self.finish()?;
        let bytes = bytes.into();
        Ok(EncodedTail { bytes, rows })
    }
}

#[derive(Debug)]
pub struct JsonDecoder(Decoder);

impl JsonDecoder {
    #[must_use]
    pub fn new(schema: &TableSchema) -> Self {
        Self(Decoder::for_json(&schema.successor()))
    }

    pub fn decode(&mut self, value: &[u8]) -> Result<u64, Reject> {
        self.0.decode_json(value)
    }

    pub fn push_nulls(&mut self) {
        self.0.push_nulls();
    }

    #[must_use]
    pub const fn rows(&self) -> usize {
        self.0.rows()
    }

    #[must_use]
    pub fn bytes(&self) -> usize {
        self.0.bytes()
    }

    pub fn finish(&mut self) -> Result<Vec<ArrayRef>, arrow_schema::ArrowError> {
        self.0.finish()
    }
}
