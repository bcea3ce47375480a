//! Finds the units of the columns whose type has none.

use broker_avro::framing::WireFormat;
use broker_avro::schema::Schema;

use super::writers::{SampledIds, WriterSchemas};
use super::{InferenceInput, PinnedSchema, RowFormat, SampleSource, sample};
use crate::columns::NumberUnit;
use crate::decode::{RecordPart, ValueFormat};
use crate::error::Error;

/// The offsets before a run's start in which it looks for the last records that were loaded.
const LAST_OFFSETS: i64 = 10;

impl InferenceInput<'_> {
    /// Gives a unit to each column that needs one for the values of these schemas.
    pub(super) async fn add_units(
        &self,
        found: &mut RowFormat,
        reader: Option<&Schema>,
        writers: &WriterSchemas,
    ) -> Result<(), Error> {
        let all = || writers.iter().chain(reader);
        if let Some(pinned) = self.pinned {
            let earlier = pinned.schema;
            found.schema.adopt_units(&earlier.units);
            let mut unknown = earlier.units_in(all());
            unknown.retain(|path, _| {
                !earlier.units.contains_key(path) && !found.schema.units.contains_key(path)
            });
            if !unknown.is_empty() {
                // Earlier runs have filled these columns, so the schemas nearest to them decide.
                let loaded = self.last_writers(pinned, &found.format).await?;
                let proven = earlier.units_in(loaded.iter());
                found.schema.adopt_units(&proven);
                for schema in all() {
                    found.schema.adopt_units(&earlier.units_in([schema]));
                }
                let adopted = found
                    .schema
                    .units
                    .iter()
                    .filter(|(path, _)| unknown.contains_key(*path));
                let warnings =
                    adopted.map(|(path, unit)| warning(path, *unit, !proven.contains_key(path)));
                found.warnings.extend(warnings);
            }
        }
        let units = found.schema.units_in(all());
        found.schema.adopt_units(&units);
        Ok(())
    }

    /// Returns the schemas of the last records that earlier runs loaded, as far as the source still has them.
    async fn last_writers(
        &self,
        pinned: PinnedSchema<'_>,
        format: &ValueFormat,
    ) -> Result<WriterSchemas, Error> {
        let SampleSource::Logs(client) = self.samples else {
            return Ok(WriterSchemas::default());
        };
        let logs = self.source.logs();
        let earliest: std::collections::HashMap<_, _> = logs
            .map(|(topic, partition, log)| ((&topic.topic, partition), log.earliest))
            .collect();
        let loaded = pinned
            .partitions
            .iter()
            .filter(|planned| planned.previous.is_some());
        let stretches = loaded.filter_map(|planned| {
            let earliest = *earliest.get(&(&planned.topic, planned.partition))?;
            let offsets = earliest.max(planned.start - LAST_OFFSETS)..planned.start;
            Some((&planned.topic, planned.partition, offsets))
        });
        let stretches: Vec<_> = stretches.collect();
        let mut ids = SampledIds::new(
            format.framing().unwrap_or(WireFormat::Bare),
            RecordPart::Value,
        );
        sample::sample(client, self.job, stretches, &mut |topic, record| {
            ids.add(topic, record);
        })
        .await?;
        ids.look_up(&self.schemas, format).await
    }
}

/// Describes the unit that a column of earlier runs gets.
fn warning(path: &str, unit: NumberUnit, is_guess: bool) -> String {
    let mut text = format!(
        "column `{path}` keeps its type and holds {unit}, also if the schema changes; to load its field as a time or a \
         decimal, declare a column with another name and the same `field`"
    );
    if is_guess {
        let example = match unit {
            NumberUnit::Scale(_) => "{ scale = 2 }",
            NumberUnit::Millis => "\"us\"",
            _ => "\"ms\"",
        };
        text += &format!(
            ". This unit is a guess from the new schemas: the source no longer has the last records that were loaded, \
             or they name no unit. If earlier runs hold another one, take this run back with `logferry rewind` and state \
             theirs in `[schema]`, as in `units = {{ {path:?} = {example} }}`"
        );
    }
    text
}
