//! Start offsets, and sources that are old or have changed.

mod changes;
mod old_formats;
mod old_kafka;
mod positions;
mod takeover;
