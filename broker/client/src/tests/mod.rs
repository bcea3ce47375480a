//! Tests connections, ranges and producers against a scripted, misbehaving peer.

mod connection;
mod fingerprint;
mod outage;
mod peer;
mod producer;
mod range;
