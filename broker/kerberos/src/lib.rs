//! Kerberos log-in and the SASL mechanism GSSAPI, through MIT's `libgssapi_krb5.so.2`.
//!
//! ```text
//! Login ──► keytab (chooses the principal) ──► gss (the library) ──► Ticket, SaslClient
//! ```
//!
//! The library is loaded on first use, so the program starts without it. With a keytab, tickets stay in this
//! process's memory and the library renews them. Every call of a client may wait for the KDC: make it on a blocking thread.
//!
//! The modules:
//! - `login`, `keytab`, `sasl`, `server`, `gss`: tickets; both sides of SASL GSSAPI; the calls into the library.

mod error;
mod gss;
mod keytab;
mod login;
mod sasl;
mod server;

pub use error::{Error, Status};
pub use login::{Identity, Login, Ticket};
pub use sasl::SaslClient;
pub use server::{SaslServer, ServiceKeys};
