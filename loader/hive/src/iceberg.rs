//! The calls with which an Iceberg table is created and committed to.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::error::Error;
use crate::metastore::{Metastore, named, only, unless};
use crate::names::TableName;
use crate::table::{COLUMNS, Column, Definition, LOCATION, PARAMETERS, STORAGE, Storage, Table};
use crate::thrift::{Struct, Value};

/// The `agentInfo` of this client's locks.
const AGENT: &str = "logferry";
/// The age at which a lock of this client counts as abandoned. It is Hive's default `hive.txn.timeout`.
const LOCK_TIMEOUT_MS: i64 = 300_000;
const LOCK_POLL: Duration = Duration::from_millis(200);
const EXCLUSIVE: i32 = 3;
const TABLE_LEVEL: i32 = 2;
const UNSET_OPERATION: i32 = 5;
const ACQUIRED: i64 = 1;

/// All that a Metastore knows of an Iceberg table.
#[derive(Debug, Clone)]
pub struct IcebergPointer {
    location: String,
    columns: Vec<Column>,
    properties: BTreeMap<String, Option<String>>,
    is_for_hive: bool,
}

/// The exclusive lock on a table, until [`Metastore::unlock`].
#[derive(Debug)]
#[must_use]
pub struct TableLock(i64);

impl IcebergPointer {
    /// A property without a value is removed. With `is_for_hive`, a new table names the classes with which Hive reads it.
    #[must_use]
    pub const fn new(
        location: String,
        columns: Vec<Column>,
        properties: BTreeMap<String, Option<String>>,
        is_for_hive: bool,
    ) -> Self {
        Self {
            location,
            columns,
            properties,
            is_for_hive,
        }
    }

    fn write_into(&self, table: Struct) -> Struct {
        let mut parameters = table.map(PARAMETERS);
        for (key, value) in &self.properties {
            parameters.remove(key);
            parameters.extend(value.clone().map(|value| (key.clone(), value)));
        }
        if self.is_for_hive {
            let handler = "org.apache.iceberg.mr.hive.HiveIcebergStorageHandler";
            parameters.insert("storage_handler".to_owned(), handler.to_owned());
        }
        parameters.insert("DO_NOT_UPDATE_STATS".to_owned(), "true".to_owned());
        let columns: Vec<_> = self
            .columns
            .iter()
            .map(|column| column.write_into(Struct::default()))
            .collect();
        let storage = table
            .child(STORAGE)
            .with(COLUMNS, columns)
            .with(LOCATION, &*self.location);
        table.with(STORAGE, storage).with(PARAMETERS, parameters)
    }
}

#[expect(
    clippy::missing_errors_doc,
    reason = "every call can fail with every error"
)]
impl Metastore {
    /// Creates an Iceberg table. Returns false if the name is taken.
    pub async fn create_iceberg_table(
        &self,
        name: &TableName,
        pointer: &IcebergPointer,
    ) -> Result<bool, Error> {
        let classes = match pointer.is_for_hive {
            true => [
                "org.apache.iceberg.mr.hive.HiveIcebergInputFormat",
                "org.apache.iceberg.mr.hive.HiveIcebergOutputFormat",
                "org.apache.iceberg.mr.hive.HiveIcebergSerDe",
            ],
            false => [
                "org.apache.hadoop.mapred.FileInputFormat",
                "org.apache.hadoop.mapred.FileOutputFormat",
                "org.apache.hadoop.hive.serde2.lazy.LazySimpleSerDe",
            ],
        };
        let external = Definition {
            columns: Vec::new(),
            partition_keys: Vec::new(),
            location: String::new(),
            storage: Storage::Parquet,
        };
        let table = pointer.write_into(external.with_classes(name, &self.settings().user, classes));
        Ok(unless(1, self.call("create_table", only(table)).await)?.is_some())
    }

    /// Points a table at other metadata. Hive 4 refuses unless the property `expected` has that value; Hive 3 does not look.
    pub async fn alter_iceberg_table(
        &self,
        table: &Table,
        pointer: &IcebergPointer,
        expected: (&str, &str),
    ) -> Result<(), Error> {
        let context = [
            ("DO_NOT_UPDATE_STATS", "true"),
            ("expected_parameter_key", expected.0),
            ("expected_parameter_value", expected.1),
        ];
        let context =
            BTreeMap::from(context.map(|(key, value)| (key.to_owned(), value.to_owned())));
        let arguments = named(&table.name)
            .with(3, pointer.write_into(table.fields.clone()))
            .with(4, only(context));
        self.call("alter_table_with_environment_context", arguments)
            .await
            .map(drop)
    }

    /// Takes a table's exclusive lock, and waits for it up to the timeout.
    pub async fn lock(&self, name: &TableName) -> Result<TableLock, Error> {
        let component = only(EXCLUSIVE)
            .with(2, TABLE_LEVEL)
            .with(3, &*name.database)
            .with(4, &*name.table)
            .with(6, UNSET_OPERATION);
        let request = only(vec![component])
            .with(3, &*self.settings().user)
            .with(4, "unknown")
            .with(5, AGENT);
        let mut response = self.call("lock", only(request)).await?.child(0);
        let (lock, deadline) = (
            response.number(1),
            tokio::time::Instant::now() + self.settings().timeout,
        );
        let acquired = async {
            while response.number(2) != ACQUIRED {
                if tokio::time::Instant::now() >= deadline {
                    return Err(Error::Locked {
                        table: name.to_string(),
                    });
                }
                self.remove_abandoned_locks(name, lock).await?;
                tokio::time::sleep(LOCK_POLL).await;
                response = self.call("check_lock", only(only(lock))).await?.child(0);
            }
            Ok(TableLock(lock))
        };
        let acquired = acquired.await;
        if acquired.is_err() {
            drop(self.unlock(TableLock(lock)).await);
        }
        acquired
    }

    /// Removes the locks of killed clients, which a Metastore without its housekeeper keeps for ever. The heartbeat of
    /// the waiting lock `own` gives the Metastore's time.
    async fn remove_abandoned_locks(&self, name: &TableName, own: i64) -> Result<(), Error> {
        let listed = self.call("show_locks", only(named(name))).await?.child(0);
        let locks: Vec<_> = listed.list(1).iter().map(Value::fields).collect();
        let now_ms = locks
            .iter()
            .find(|lock| lock.number(1) == own)
            .map_or(0, |lock| lock.number(8));
        for lock in locks {
            if lock.text(13) == AGENT && now_ms.saturating_sub(lock.number(8)) > LOCK_TIMEOUT_MS {
                // Another client may have removed it first.
                drop(self.unlock(TableLock(lock.number(1))).await);
            }
        }
        Ok(())
    }

    /// Releases a lock.
    pub async fn unlock(&self, lock: TableLock) -> Result<(), Error> {
        self.call("unlock", only(only(lock.0))).await.map(drop)
    }
}
