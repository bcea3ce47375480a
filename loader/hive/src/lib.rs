//! A client of the Hive Metastore: external tables and their partitions, and the pointers of Iceberg tables. It knows nothing of datasets.
//!
//! ```text
//! metastore (calls, connection pool) ─► table (Hive's structs) ─► thrift (values to bytes) ─► connection (TCP, SASL)
//! ```
//! The published Rust clients have no SASL, and their generated structs would drop the fields of newer Metastores
//! when a table is read, changed and written back. Here a struct keeps every field.

mod connection;
mod error;
mod iceberg;
mod metastore;
mod names;
mod released;
mod table;
mod thrift;

pub use connection::{Kerberos, Settings};
pub use error::Error;
pub use iceberg::{IcebergPointer, TableLock};
pub use metastore::Metastore;
pub use names::{TableName, addresses, escape, partition_values};
pub use table::{Column, Definition, Partition, Storage, Table, TableChange};
