//! Column types and `create table` statements in the dialects of Hive, Spark and Trino.

use arrow_schema::{DataType, Field, TimeUnit};
use loader_hive::Storage;

use super::{Shape, avro_schema, hive3};

/// A way to spell types.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// Hive's SQL.
    Hive,
    /// Spark SQL.
    Spark,
    /// Trino with its Hive connector.
    Trino,
    /// The Metastore's own spelling: Hive's, without quotes.
    Metastore,
}

impl Dialect {
    fn quoted(self, name: &str) -> String {
        match self {
            Self::Hive | Self::Spark => format!("`{}`", name.replace('`', "``")),
            Self::Trino => format!("\"{}\"", name.replace('"', "\"\"")),
            Self::Metastore => name.to_lowercase(),
        }
    }

    fn literal(self, text: &str) -> String {
        match self {
            Self::Trino => format!("'{}'", text.replace('\'', "''")),
            _ => format!("'{}'", text.replace('\\', r"\\").replace('\'', r"\'")),
        }
    }
}

/// Spells the type of a column.
pub(super) fn type_name(data_type: &DataType, dialect: Dialect) -> String {
    let is_trino = dialect == Dialect::Trino;
    let inner = |field: &Field| type_name(field.data_type(), dialect);
    let nested = |hive: &str, trino: &str, parts: Vec<String>| match is_trino {
        true => format!("{trino}({})", parts.join(", ")),
        false => format!("{hive}<{}>", parts.join(",")),
    };
    let (hive, trino) = match data_type {
        DataType::Boolean => ("boolean", "boolean"),
        // None of the three has a time of day in Hive tables, so it shows as the stored number.
        DataType::Int32 | DataType::Time32(_) => ("int", "integer"),
        DataType::Int64 | DataType::Time64(_) => ("bigint", "bigint"),
        DataType::Float32 => ("float", "real"),
        DataType::Float64 => ("double", "double"),
        DataType::Binary => ("binary", "varbinary"),
        DataType::Date32 => ("date", "date"),
        DataType::Timestamp(TimeUnit::Nanosecond, _) if dialect == Dialect::Spark => {
            return "bigint".to_owned();
        }
        DataType::Timestamp(_, None) if dialect == Dialect::Spark => {
            return "timestamp_ntz".to_owned();
        }
        DataType::Timestamp(..) => ("timestamp", "timestamp"),
        DataType::Decimal128(precision, scale) => return format!("decimal({precision},{scale})"),
        DataType::List(element) => return nested("array", "array", vec![inner(element)]),
        DataType::Map(entries, _) => {
            return nested(
                "map",
                "map",
                children(entries.data_type()).map(inner).collect(),
            );
        }
        DataType::Struct(_) => {
            let separator = if is_trino { " " } else { ":" };
            let named = |field: &Field| {
                format!(
                    "{}{separator}{}",
                    dialect.quoted(field.name()),
                    inner(field)
                )
            };
            return nested("struct", "row", children(data_type).map(named).collect());
        }
        _ => ("string", "varchar"),
    };
    if is_trino { trino } else { hive }.to_owned()
}

pub(super) fn children(data_type: &DataType) -> impl Iterator<Item = &Field> {
    let fields = match data_type {
        DataType::Struct(fields) => &fields[..],
        _ => &[],
    };
    fields.iter().map(AsRef::as_ref)
}

/// Returns the statements that create the table and register the partitions that exist.
#[must_use]
pub fn statements(shape: &Shape, dialect: Dialect) -> String {
    let shown = shape.columns(dialect, None);
    shape.warn_of_differences(&shown);
    let column = |name: &str, data_type: &DataType| {
        format!("{} {}", dialect.quoted(name), type_name(data_type, dialect))
    };
    let compatibility = shape.output.parquet.compatibility;
    let columns: Vec<String> = shown
        .iter()
        .map(|found| hive3::as_stored(&found.shown, compatibility))
        .map(|field| column(field.name(), field.data_type()))
        .collect();
    let keys: Vec<String> = shape
        .keys
        .iter()
        .map(|key| column(key, &DataType::Utf8))
        .collect();
    let (database, table) = (&shape.name.database, &shape.name.table);
    let name = format!("{}.{}", dialect.quoted(database), dialect.quoted(table));
    let location = dialect.literal(&shape.location);
    let format = match shape.storage {
        Storage::Parquet => "parquet",
        Storage::Avro => "avro",
    };
    if dialect == Dialect::Trino {
        let names: Vec<String> = shape.keys.iter().map(|key| dialect.literal(key)).collect();
        return format!(
            "create table {name} (\n  {}\n) with (\n  format = '{}',\n  external_location = {location},\n  \
             partitioned_by = array[{}]\n);\ncall system.sync_partition_metadata('{database}', '{table}', 'FULL');",
            [columns, keys].concat().join(",\n  "),
            format.to_ascii_uppercase(),
            names.join(", "),
        );
    }
    let (columns, keys) = (columns.join(",\n  "), keys.join(", "));
    let body = match dialect {
        Dialect::Spark => {
            format!("table {name} (\n  {columns}\n)\nusing {format}\npartitioned by ({keys})")
        }
        _ => format!(
            "external table {name} (\n  {columns}\n)\npartitioned by ({keys})\nstored as {format}"
        ),
    };
    let properties = match avro_schema::for_new_table(&shown) {
        Some(schema) if shape.storage == Storage::Avro && dialect != Dialect::Spark => format!(
            "\ntblproperties ('{}' = {})",
            avro_schema::LITERAL,
            dialect.literal(&schema)
        ),
        _ => String::new(),
    };
    format!(
        "create {body}\nlocation {location}{properties};\nmsck repair table {name} sync partitions;"
    )
}
