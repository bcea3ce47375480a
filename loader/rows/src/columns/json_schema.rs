//! Columns for a JSON Schema. All are nullable, because another version may lack the property.

use std::collections::HashSet;

use broker_schema::json_schema::{JsonSchema, Subschema};

use super::avro::{NoColumns, or_json};
use super::check::MAX_COLUMNS;
use super::text::MAX_TYPE_DEPTH;
use super::{Column, ColumnType, ELEMENT, VALUE};

/// Returns a column for each property of the outermost object, or of its alternatives.
///
/// # Errors
/// The schema has too many properties, all levels counted.
pub fn columns(schema: &JsonSchema) -> Result<Vec<Column>, NoColumns> {
    let (root, mut mapper) = (
        schema.root(),
        TypeMapper {
            open: Vec::new(),
            room: MAX_COLUMNS,
        },
    );
    mapper.open.push(root.identity());
    mapper.properties([root].into_iter().chain(root.alternatives()).collect())
}

struct TypeMapper {
    /// The subschemas around the current one.
    open: Vec<usize>,
    room: usize,
}

impl TypeMapper {
    fn spend(&mut self) -> Result<(), NoColumns> {
        self.room = self.room.checked_sub(1).ok_or(NoColumns::TooWide)?;
        Ok(())
    }

    /// Unites the properties of some objects and of their `allOf`. The first of each name counts.
    fn properties(&mut self, mut objects: Vec<Subschema<'_>>) -> Result<Vec<Column>, NoColumns> {
        let (mut columns, mut names, mut seen, mut next) =
            (Vec::new(), HashSet::new(), HashSet::new(), 0);
        while let Some(object) = objects.get(next).copied() {
            next += 1;
            self.spend()?;
            objects.extend(
                object
                    .children("allOf")
                    .filter(|part| seen.insert(part.identity())),
            );
            for (name, property) in object.properties().filter(|(name, _)| names.insert(*name)) {
                columns.push(Column::new(name, self.column_type(property)?));
            }
        }
        Ok(columns)
    }

    fn column_type(&mut self, schema: Subschema<'_>) -> Result<ColumnType, NoColumns> {
        self.spend()?;
        if self.open.contains(&schema.identity()) || self.open.len() + 2 >= MAX_TYPE_DEPTH {
            return Ok(ColumnType::Json);
        }
        self.open.push(schema.identity());
        let found = self.plain(schema);
        self.open.pop();
        found
    }

    fn plain(&mut self, schema: Subschema<'_>) -> Result<ColumnType, NoColumns> {
        let mut types = schema.types().unwrap_or_default();
        types.retain(|found| *found != "null");
        let parts = schema.alternatives().chain(schema.children("allOf"));
        let parts: Vec<_> = parts
            .filter(|part| part.types().is_none_or(|types| types != ["null"]))
            .collect();
        let has_properties = schema.get("properties").is_some();
        let mut inner = |name, keyword| match schema.child(keyword) {
            Some(item) => Ok(Box::new(Column::new(name, self.column_type(item)?))),
            None => Ok(Box::new(Column::new(name, ColumnType::Json))),
        };
        Ok(
            match (
                types.as_slice(),
                schema.text("format"),
                schema.text("title"),
            ) {
                (["boolean"], ..) => ColumnType::Boolean,
                (["integer"], _, Some("org.apache.kafka.connect.data.Timestamp")) => {
                    ColumnType::TimestampMs
                }
                (["integer"], ..) => ColumnType::Int64,
                (["number"], _, Some("org.apache.kafka.connect.data.Decimal")) => {
                    connect_decimal(schema).unwrap_or(ColumnType::Json)
                }
                (["number"] | ["integer", "number"], ..) => ColumnType::Float64,
                (["string"], Some("date-time"), _) => ColumnType::TimestampUs,
                (["string"], Some("date"), _) => ColumnType::Date,
                (["string"], ..) => ColumnType::String,
                (["array"], ..) => ColumnType::List(inner(ELEMENT, "items")?),
                (["object"], ..)
                    if !has_properties
                        && parts.is_empty()
                        && schema
                            .get("additionalProperties")
                            .is_some_and(|others| others.is_object()) =>
                {
                    ColumnType::Map(inner(VALUE, "additionalProperties")?)
                }
                ([], ..) if let ([only], false) = (parts.as_slice(), has_properties) => {
                    self.column_type(*only)?
                }
                (["object"] | [], ..) => {
                    or_json(ColumnType::Struct(self.properties(vec![schema])?))
                }
                _ => ColumnType::Json,
            },
        )
    }
}

fn connect_decimal(schema: Subschema<'_>) -> Option<ColumnType> {
    let scale = schema
        .get("connect.parameters")?
        .get("scale")?
        .as_str()?
        .parse()
        .ok();
    Some(ColumnType::Decimal {
        precision: 38,
        scale: scale.filter(|scale| *scale <= 38)?,
    })
}
