//! Columns for Protobuf messages. All are nullable, because another version may lack the field.

use broker_schema::protobuf::{Cardinality, Field, Kind, MessageId, Schema, WellKnown};

use super::avro::{NoColumns, or_json};
use super::check::MAX_COLUMNS;
use super::text::MAX_TYPE_DEPTH;
use super::{Column, ColumnType, ELEMENT, VALUE};

/// Returns a column for each field of a message.
///
/// # Errors
/// The message has too many fields, all levels counted.
pub fn columns(schema: &Schema, id: MessageId) -> Result<Vec<Column>, NoColumns> {
    TypeMapper {
        schema,
        open: Vec::new(),
        room: MAX_COLUMNS,
    }
    .fields(id, 0)
}

/// Returns the type of a field's values; for a map, that of the values of its entries.
pub(crate) fn item_kind(schema: &Schema, field: &Field) -> Kind {
    let entry = field
        .kind
        .message()
        .filter(|_| field.cardinality == Cardinality::Map);
    entry
        .and_then(|id| schema.message(id).fields.last())
        .map_or(field.kind, |value| value.kind)
}

struct TypeMapper<'a> {
    schema: &'a Schema,
    /// The messages around the current field.
    open: Vec<MessageId>,
    room: usize,
}

impl TypeMapper<'_> {
    fn fields(&mut self, id: MessageId, depth: usize) -> Result<Vec<Column>, NoColumns> {
        self.open.push(id);
        let mut columns = Vec::new();
        for field in &self.schema.message(id).fields {
            self.room = self.room.checked_sub(1).ok_or(NoColumns::TooWide)?;
            let item = self.item(
                item_kind(self.schema, field),
                depth + 1 + usize::from(!field.is_single()),
            )?;
            let column_type = match field.cardinality {
                Cardinality::Repeated => ColumnType::List(Box::new(Column::new(ELEMENT, item))),
                Cardinality::Map => ColumnType::Map(Box::new(Column::new(VALUE, item))),
                _ => item,
            };
            columns.push(Column::new(&field.name, column_type));
        }
        self.open.pop();
        Ok(columns)
    }

    fn item(&mut self, kind: Kind, depth: usize) -> Result<ColumnType, NoColumns> {
        Ok(match kind {
            Kind::Bool => ColumnType::Boolean,
            Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => ColumnType::Int32,
            Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 | Kind::Uint32 | Kind::Fixed32 => {
                ColumnType::Int64
            }
            Kind::Uint64 | Kind::Fixed64 => ColumnType::Decimal {
                precision: 20,
                scale: 0,
            },
            Kind::Float => ColumnType::Float32,
            Kind::Double => ColumnType::Float64,
            Kind::String | Kind::Enum(_) => ColumnType::String,
            Kind::Bytes => ColumnType::Binary,
            Kind::Message(id) | Kind::Group(id) => {
                let message = self.schema.message(id);
                match (message.meaning, message.fields.as_slice()) {
                    (Some(WellKnown::Timestamp), _) => ColumnType::TimestampUs,
                    (Some(WellKnown::Duration), _) => ColumnType::Decimal {
                        precision: 21,
                        scale: 9,
                    },
                    (Some(WellKnown::Wrapper), [only]) if only.is_single() => {
                        self.item(only.kind, depth)?
                    }
                    (Some(_), _) => ColumnType::Json,
                    _ if self.open.contains(&id) || depth + 3 >= MAX_TYPE_DEPTH => ColumnType::Json,
                    _ => or_json(ColumnType::Struct(self.fields(id, depth)?)),
                }
            }
        })
    }
}
