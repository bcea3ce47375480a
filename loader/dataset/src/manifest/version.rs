//! The version and the features that a stored manifest needs.

use loader_rows::columns::NumberUnit;
use loader_rows::untaken::Kind;

use super::{Drift, FileFormat, Manifest};
use crate::envelope::{self, Document, Feature};

impl Document for Manifest {
    const FORMAT: &'static str = "logferry-manifest";
    const VERSION: u32 = 6;

    fn features() -> Vec<Feature<Self>> {
        vec![
            ("packs", |run| run.packing.is_some()),
            ("data-in-location", |run| {
                run.table.as_ref().is_some_and(|pin| pin.data.is_some())
            }),
            ("owner-rules", |run| {
                run.table.as_ref().is_some_and(|pin| !pin.owner.is_empty())
            }),
            ("current", |run| {
                run.current.is_some() || run.schema.operation
            }),
            ("retry", |run| run.retry.is_some()),
            ("quarantine", |run| run.alert.is_some()),
            ("drift", |run| {
                run.drift.is_some()
                    || run
                        .schema
                        .units
                        .values()
                        .any(|unit| *unit == NumberUnit::Seconds)
                    || run.untaken.total(Kind::EmptyFields) > 0
                    || run.alert.is_some_and(|alert| alert.missed_values > 0)
            }),
            ("field-history", |run| {
                run.drift.as_ref().is_some_and(Drift::has_later_parts)
            }),
            ("reshape", |run| {
                run.converted.as_ref().is_some_and(|origin| origin.reshaped)
            }),
            ("rewrite", |run| {
                let origin = run.converted.as_ref();
                run.rewritten
                    || !run.rewrites.is_empty()
                    || origin.is_some_and(|origin| origin.last_rewrite.is_some())
            }),
            ("export", |run| run.exported),
            ("bad-times", |run| run.untaken.total(Kind::BadTimes) > 0),
            ("column-aliases", |run| run.schema.has_column_aliases()),
            ("source-table", |run| run.schema.source_table.is_some()),
            ("connect-types", |run| run.schema.connect_types),
            ("unopened-values", |run| {
                run.untaken.total(Kind::UnopenedValues) > 0
            }),
            ("contradicted-keys", |run| {
                run.untaken.total(Kind::ContradictedKeys) > 0
            }),
            ("unavailable-values", |run| {
                run.untaken.total(Kind::UnavailableValues) > 0
            }),
        ]
    }

    fn version(&self) -> u32 {
        let own = match self.file_format {
            _ if self.table.is_some() || self.given_up => 6,
            _ if self.untaken.total(Kind::RoundedTimes) > 0 => 5,
            _ if !self.compatibility.is_standard() => 4,
            FileFormat::Avro => 3,
            FileFormat::Parquet if self.untaken.is_empty() && self.rewind.is_none() => 1,
            FileFormat::Parquet => 2,
        };
        own.max(envelope::version_for(&self.schema, &self.grouping))
    }
}
