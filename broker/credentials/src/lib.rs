//! Reads Kafka's files of properties, and stores of certificates and keys. This crate is internal to logferry.
//!
//! ```text
//! client.properties ─► client_tables ─► `tls`, `sasl` and `registry`, whose files are references
//! client.properties#ssl ─► KeyFile ─► JKS, PKCS#12 or encrypted PEM ─► plain PEM
//! ```
//! A *reference*, `FILE#PART`, stands where a setting takes a file. So jobs and plans hold no secret, and a changed file
//! counts for the next connection. No error shows a value that may be secret. All functions block.

#![expect(
    clippy::missing_errors_doc,
    reason = "each error is the cause for a message"
)]

mod client_tables;
mod common_name;
mod decryption;
mod jaas;
mod jks;
mod key_file;
mod oauth;
mod pkcs12;
mod properties;
mod store;

pub use self::client_tables::{ClientTables, referenced_secret};
pub use self::common_name::has_only_common_name;
pub use self::key_file::{HostCheck, KeyFile, KeyUse};
pub use self::oauth::OAuthClient;
pub use self::properties::{Properties, split_reference};

/// Its error is a clause that follows the name of the file.
pub type Result<T> = std::result::Result<T, String>;
