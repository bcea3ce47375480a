//! The way from a socket to a response: listeners, connections and one handler per API.

pub(crate) mod admission;
pub(crate) mod connection;
pub(crate) mod handlers;
pub(crate) mod listener;
pub(crate) mod stream;
