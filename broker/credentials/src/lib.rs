//! Reads Kafka's files of properties, and stores of certificates and keys, and verifies certificates as Java does. This crate is internal to logferry.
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

mod certificate;
mod client_tables;
mod decryption;
mod jaas;
mod jks;
mod key_file;
mod oauth;
mod pkcs12;
mod properties;
mod provider;
mod store;
mod subject;
pub mod trust;

pub use self::client_tables::{ClientTables, referenced_secret};
pub use self::key_file::{HostCheck, KeyFile, KeyUse};
pub use self::oauth::OAuthClient;
pub use self::properties::{Properties, split_reference};
pub use self::provider::{crypto_provider, install_crypto_provider};
pub use self::subject::subject_spellings;

/// Its error is a clause that follows the name of the file.
pub type Result<T> = std::result::Result<T, String>;
