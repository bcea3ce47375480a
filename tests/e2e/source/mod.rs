//! Start offsets, and sources that are old or have changed.

mod changes;
mod client_files;
mod key_stores;
mod managed;
mod old_formats;
mod old_kafka;
mod positions;
mod takeover;
