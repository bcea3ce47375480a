//! The calls to a Metastore, on a pool of connections.

use std::sync::{Arc, OnceLock};

use broker_common::sync::Mutex;

use crate::connection::{Connection, Settings};
use crate::error::Error;
use crate::names::TableName;
use crate::table::{Definition, Partition, Table, TableChange};
use crate::thrift::{self, Reply, Struct, Value};

/// The partitions that one call reads. Each comes with all of its columns.
const PARTITIONS_PER_READ: usize = 100;
/// The size limit of the columns in one request. A Metastore accepts 100 MiB by default.
const MAX_REQUEST: usize = 64 << 20;

/// The setting that lets a Metastore refuse a change of type. Each connection may set its own value.
const TYPE_CHECK: &str = "hive.metastore.disallow.incompatible.col.type.changes";

/// A client for one command. Clones share connections.
///
/// After a failure to connect, all later calls fail at once with the same error, so that hundreds of
/// tables do not wait one after another. Every method is cancel safe, but its change may still happen.
#[derive(Debug, Clone)]
pub struct Metastore(Arc<ConnectionPool>);

#[derive(Debug)]
struct ConnectionPool {
    settings: Settings,
    idle: Mutex<Vec<Connection>>,
    given_up: OnceLock<Error>,
}

impl ConnectionPool {
    fn call(&self, method: &'static str, request: &[u8]) -> Result<Reply, Error> {
        let idle = || self.idle.lock();
        let give_up = |error: Error| self.given_up.get_or_init(|| error).clone();
        loop {
            if let Some(error) = self.given_up.get() {
                return Err(error.clone());
            }
            let pooled = idle().pop();
            let is_new = pooled.is_none();
            let mut connection = pooled
                .map_or_else(|| Connection::open(&self.settings), Ok)
                .map_err(give_up)?;
            match connection.call(method, request, self.settings.timeout) {
                Ok(reply) => {
                    idle().push(connection);
                    return Ok(reply);
                }
                Err(error) if is_new || connection.is_overdue() => return Err(error),
                // The Metastore may have closed the connection while it was idle.
                Err(_) => {}
            }
        }
    }
}

/// Returns the two fields with which most arguments begin.
pub(crate) fn named(name: &TableName) -> Struct {
    Struct::default()
        .with(1, &*name.database)
        .with(2, &*name.table)
}

pub(crate) fn only(argument: impl Into<Value>) -> Struct {
    Struct::default().with(1, argument)
}

/// Turns the declared exception at this position into `None`.
pub(crate) fn unless(
    exception: i16,
    result: Result<Struct, Error>,
) -> Result<Option<Struct>, Error> {
    match result {
        Err(Error::Refused {
            exception: thrown, ..
        }) if thrown == exception => Ok(None),
        result => result.map(Some),
    }
}

#[expect(
    clippy::missing_errors_doc,
    reason = "every call can fail with every error"
)]
impl Metastore {
    /// Creates a client, which connects on the first call.
    #[must_use]
    pub fn new(settings: Settings) -> Self {
        Self(Arc::new(ConnectionPool {
            settings,
            idle: Mutex::default(),
            given_up: OnceLock::new(),
        }))
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.0.settings
    }

    pub(crate) async fn call(
        &self,
        call: &'static str,
        arguments: Struct,
    ) -> Result<Struct, Error> {
        let pool = Arc::clone(&self.0);
        let reply =
            tokio::task::spawn_blocking(move || pool.call(call, &thrift::request(call, arguments)))
                .await;
        let reply = reply.unwrap_or_else(|panicked| Ok(Err((0, panicked.to_string()))))?;
        reply.map_err(|(exception, message)| {
            let message = message.lines().next().unwrap_or_default().to_owned();
            Error::Refused {
                call,
                exception,
                message,
            }
        })
    }

    /// Returns true if the database exists.
    pub async fn has_database(&self, database: &str) -> Result<bool, Error> {
        Ok(unless(1, self.call("get_database", only(database)).await)?.is_some())
    }

    /// Returns the version that the Metastore reports, which is `3.0` for every Hive before 4. Returns `None` if it
    /// reports none.
    pub async fn version(&self) -> Result<Option<String>, Error> {
        let reply = unless(0, self.call("getVersion", Struct::default()).await)?;
        Ok(reply.map(|reply| reply.text(0)))
    }

    /// Reads a table. Returns `None` if it does not exist.
    pub async fn table(&self, name: &TableName) -> Result<Option<Table>, Error> {
        let reply = unless(2, self.call("get_table_req", only(named(name))).await)?;
        Ok(reply.map(|reply| Table {
            name: name.clone(),
            fields: reply.child(0).child(1),
        }))
    }

    /// Creates a table, unless it exists.
    pub async fn create_table(
        &self,
        name: &TableName,
        definition: &Definition,
    ) -> Result<(), Error> {
        let table = definition.to_thrift(name, &self.0.settings.user);
        unless(1, self.call("create_table", only(table)).await).map(drop)
    }

    /// Applies a change to the table and its partitions, in one transaction.
    pub async fn alter(&self, table: &mut Table, change: &TableChange) -> Result<(), Error> {
        let mut client = self.clone();
        if change.corrects_types {
            // A client of its own has one connection, so that the setting applies to this change and to no other.
            client = Self::new(self.0.settings.clone());
            client
                .call("setMetaConf", only(TYPE_CHECK).with(2, "false"))
                .await?;
        }
        let changed = table.changed(change);
        let arguments = named(&table.name)
            .with(3, changed.fields.clone())
            .with(4, true);
        client.call("alter_table_with_cascade", arguments).await?;
        *table = changed;
        Ok(())
    }

    /// Lists the names of all partitions, such as `run=000042/dt=2026-11-30`.
    pub async fn partition_names(&self, table: &Table) -> Result<Vec<String>, Error> {
        let reply = self
            .call("get_partition_names", named(&table.name).with(3, -1_i16))
            .await?;
        Ok(reply.list(0).iter().map(Value::text).collect())
    }

    /// Reads the partitions with these names.
    pub async fn partitions(
        &self,
        table: &Table,
        names: &[String],
    ) -> Result<Vec<Partition>, Error> {
        let mut all = Vec::new();
        for names in names.chunks(PARTITIONS_PER_READ) {
            let reply = self
                .call("get_partitions_by_names", named(&table.name).with(3, names))
                .await?;
            all.extend(reply.list(0).iter().map(Partition::read));
        }
        Ok(all)
    }

    /// Adds those of the partitions that are missing, in one transaction. **The Metastore creates their
    /// directories if they do not exist.**
    pub async fn add_partitions(
        &self,
        table: &Table,
        partitions: &[Partition],
    ) -> Result<(), Error> {
        let (storage, bytes) = table.storage();
        if bytes.saturating_mul(partitions.len()) > MAX_REQUEST {
            return Err(Error::TooLarge {
                partitions: partitions.len(),
            });
        }
        let partitions: Vec<Struct> = partitions
            .iter()
            .map(|partition| partition.to_thrift(table, storage.clone()))
            .collect();
        let (if_not_exists, need_result) = (true, false);
        let request = named(&table.name)
            .with(3, partitions)
            .with(4, if_not_exists)
            .with(5, need_result);
        self.call("add_partitions_req", only(request))
            .await
            .map(drop)
    }

    /// Drops those of the partitions that exist, in one transaction, and leaves their files.
    pub async fn drop_partitions(&self, table: &Table, names: &[String]) -> Result<(), Error> {
        let (delete_data, if_exists, need_result) = (false, true, false);
        let request = named(&table.name)
            .with(3, only(names))
            .with(4, delete_data)
            .with(5, if_exists)
            .with(8, need_result);
        self.call("drop_partitions_req", only(request))
            .await
            .map(drop)
    }
}
