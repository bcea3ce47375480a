//! Tables and partitions, and their fields in `hive_metastore.thrift`.

use std::collections::BTreeMap;

use crate::names::TableName;
use crate::thrift::{Struct, Value};

// Fields of `Table`.
const OWNER: i16 = 3;
pub(crate) const STORAGE: i16 = 7;
const PARTITION_KEYS: i16 = 8;
pub(crate) const PARAMETERS: i16 = 9;
const TABLE_TYPE: i16 = 12;
// Fields of `StorageDescriptor`.
pub(crate) const COLUMNS: i16 = 1;
pub(crate) const LOCATION: i16 = 2;
const INPUT_FORMAT: i16 = 3;
const OUTPUT_FORMAT: i16 = 4;
const BUCKETS: i16 = 6;
const SERDE: i16 = 7;
// Fields of `Partition`.
const VALUES: i16 = 1;
const PARTITION_STORAGE: i16 = 6;

const EXTERNAL_TABLE: &str = "EXTERNAL_TABLE";
const CREATED_BY: &str = "created_by";
const LOGFERRY: &str = "logferry";

/// A column or a partition key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Column {
    /// Its name, in lower case.
    pub name: String,
    /// Its type in Hive's spelling, such as `array<bigint>`.
    pub hive_type: String,
}

impl Column {
    fn read(value: &Value) -> Self {
        let fields = value.fields();
        Self {
            name: fields.text(1),
            hive_type: fields.text(2),
        }
    }

    pub(crate) fn write_into(&self, fields: Struct) -> Struct {
        fields.with(1, &*self.name).with(2, &*self.hive_type)
    }
}

/// The format of a table's files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Storage {
    /// Parquet.
    Parquet,
    /// Avro container files.
    Avro,
}

impl Storage {
    /// The Java classes that read files, write files and convert rows.
    const fn classes(self) -> [&'static str; 3] {
        match self {
            Self::Parquet => [
                "org.apache.hadoop.hive.ql.io.parquet.MapredParquetInputFormat",
                "org.apache.hadoop.hive.ql.io.parquet.MapredParquetOutputFormat",
                "org.apache.hadoop.hive.ql.io.parquet.serde.ParquetHiveSerDe",
            ],
            Self::Avro => [
                "org.apache.hadoop.hive.ql.io.avro.AvroContainerInputFormat",
                "org.apache.hadoop.hive.ql.io.avro.AvroContainerOutputFormat",
                "org.apache.hadoop.hive.serde2.avro.AvroSerDe",
            ],
        }
    }
}

/// An external table to create.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Definition {
    /// The columns of its files.
    pub columns: Vec<Column>,
    /// The keys in its paths.
    pub partition_keys: Vec<Column>,
    /// The URI of its directory.
    pub location: String,
    /// The format of its files.
    pub storage: Storage,
}

impl Definition {
    pub(crate) fn to_thrift(&self, name: &TableName, owner: &str) -> Struct {
        self.with_classes(name, owner, self.storage.classes())
    }

    /// Takes the Java classes that read files, write files and convert rows.
    pub(crate) fn with_classes(
        &self,
        name: &TableName,
        owner: &str,
        [input, output, serde]: [&str; 3],
    ) -> Struct {
        let list = |columns: &[Column]| -> Vec<Struct> {
            columns
                .iter()
                .map(|c| c.write_into(Struct::default()))
                .collect()
        };
        let storage = Struct::default()
            .with(COLUMNS, list(&self.columns))
            .with(LOCATION, &*self.location)
            .with(INPUT_FORMAT, input)
            .with(OUTPUT_FORMAT, output)
            .with(BUCKETS, -1_i32)
            .with(
                SERDE,
                Struct::default().with(2, serde).with(3, BTreeMap::new()),
            );
        // Hive's own partition discovery would add a run one directory at a time.
        let parameters = [
            ("EXTERNAL", "TRUE"),
            ("discover.partitions", "false"),
            (CREATED_BY, LOGFERRY),
        ];
        Struct::default()
            .with(1, &*name.table)
            .with(2, &*name.database)
            .with(OWNER, owner)
            .with(STORAGE, storage)
            .with(PARTITION_KEYS, list(&self.partition_keys))
            .with(
                PARAMETERS,
                BTreeMap::from(parameters.map(|(key, value)| (key.to_owned(), value.to_owned()))),
            )
            .with(TABLE_TYPE, EXTERNAL_TABLE)
    }
}

/// A change to a table and its partitions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TableChange {
    /// The new names of columns, by their old ones.
    pub renamed: BTreeMap<String, String>,
    /// The columns to append or to give another type, under their new names.
    pub columns: Vec<Column>,
    /// The names of the columns to remove.
    pub removed: Vec<String>,
    /// The table properties to set.
    pub properties: BTreeMap<String, String>,
    /// True if a new type corrects a wrong one. A Metastore otherwise only widens types.
    pub corrects_types: bool,
}

/// A table as the Metastore holds it.
#[derive(Debug, Clone)]
pub struct Table {
    pub(crate) name: TableName,
    pub(crate) fields: Struct,
}

impl Table {
    /// Its name.
    #[must_use]
    pub const fn name(&self) -> &TableName {
        &self.name
    }

    /// Its columns.
    #[must_use]
    pub fn columns(&self) -> Vec<Column> {
        self.fields
            .child(STORAGE)
            .list(COLUMNS)
            .iter()
            .map(Column::read)
            .collect()
    }

    /// Its partition keys.
    #[must_use]
    pub fn partition_keys(&self) -> Vec<Column> {
        self.fields
            .list(PARTITION_KEYS)
            .iter()
            .map(Column::read)
            .collect()
    }

    /// The URI of its directory.
    #[must_use]
    pub fn location(&self) -> String {
        self.fields.child(STORAGE).text(LOCATION)
    }

    /// Returns true if it reads files of this format.
    #[must_use]
    pub fn is_stored_as(&self, storage: Storage) -> bool {
        let [input, ..] = storage.classes();
        self.fields.child(STORAGE).text(INPUT_FORMAT) == input
    }

    /// Returns true if dropping it or one of its partitions leaves the files alone.
    #[must_use]
    pub fn keeps_files(&self) -> bool {
        let purge = self.fields.map(PARAMETERS).remove("external.table.purge");
        self.fields.text(TABLE_TYPE) == EXTERNAL_TABLE
            && !purge.is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Returns true if this client created it.
    #[must_use]
    pub fn is_ours(&self) -> bool {
        self.fields
            .map(PARAMETERS)
            .get(CREATED_BY)
            .is_some_and(|creator| creator == LOGFERRY)
    }

    /// Returns a property of the table, or else of its `SerDe`, as Hive's readers see it.
    #[must_use]
    pub fn property(&self, key: &str) -> Option<String> {
        let of_serde = || self.fields.child(STORAGE).child(SERDE).map(3).remove(key);
        self.fields.map(PARAMETERS).remove(key).or_else(of_serde)
    }

    /// Returns the columns and formats that each partition repeats, and their size in bytes.
    pub(crate) fn storage(&self) -> (Struct, usize) {
        self.fields.child(STORAGE).encoded()
    }

    /// Returns the table after a change. Positions and comments stay.
    #[must_use]
    pub fn changed(&self, change: &TableChange) -> Self {
        let storage = self.fields.child(STORAGE);
        let mut columns: Vec<Struct> = storage.list(COLUMNS).iter().map(Value::fields).collect();
        columns.retain(|fields| !change.removed.contains(&fields.text(1)));
        for fields in &mut columns {
            if let Some(name) = change.renamed.get(&fields.text(1)) {
                *fields = fields.clone().with(1, &**name);
            }
        }
        for column in &change.columns {
            match columns
                .iter_mut()
                .find(|fields| fields.text(1) == column.name)
            {
                Some(fields) => *fields = column.write_into(fields.clone()),
                None => columns.push(column.write_into(Struct::default())),
            }
        }
        // Spark prefers its own copy of the columns, which would hide the change.
        let mut parameters = self.fields.map(PARAMETERS);
        parameters.retain(|key, _| !key.starts_with("spark.sql.sources.schema"));
        parameters.extend(change.properties.clone());
        let fields = self
            .fields
            .clone()
            .with(STORAGE, storage.with(COLUMNS, columns))
            .with(PARAMETERS, parameters);
        Self {
            name: self.name.clone(),
            fields,
        }
    }
}

/// One directory of a table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Partition {
    /// The value of each partition key.
    pub values: Vec<String>,
    /// The URI of the directory.
    pub location: String,
}

impl Partition {
    pub(crate) fn read(value: &Value) -> Self {
        let fields = value.fields();
        Self {
            values: fields.list(VALUES).iter().map(Value::text).collect(),
            location: fields.child(PARTITION_STORAGE).text(LOCATION),
        }
    }

    pub(crate) fn to_thrift(&self, table: &Table, storage: Struct) -> Struct {
        Struct::default()
            .with(VALUES, &*self.values)
            .with(2, &*table.name.database)
            .with(3, &*table.name.table)
            .with(PARTITION_STORAGE, storage.with(LOCATION, &*self.location))
            .with(7, BTreeMap::new())
    }
}
