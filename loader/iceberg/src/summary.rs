//! A snapshot's summary, which is parsed only once in a process.
//!
//! Summaries are most of a table's metadata file, and never change. A continuous load reads that file several times in each
//! turn, to notice the commits of other writers.

use std::collections::{BTreeMap, HashMap};
use std::ops::Deref;
use std::sync::{Arc, LazyLock};

use broker_common::sync::Mutex;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;

/// The JSON in each of the two generations of remembered summaries.
const MAX_GENERATION_BYTES: usize = 1 << 20;

static RECENT: LazyLock<Mutex<RecentSummaries>> = LazyLock::new(Mutex::default);

/// The counts and notes of a snapshot. A clone shares them.
#[derive(Debug, Clone, Default)]
pub struct Summary(Arc<Entries>);

#[derive(Debug, Default)]
struct Entries {
    parsed: BTreeMap<String, String>,
    /// Set if they were read from a file.
    json: Option<Box<RawValue>>,
}

/// Summaries by their JSON. Those that are not read during a whole generation are forgotten.
#[derive(Default)]
struct RecentSummaries {
    young: HashMap<String, Summary>,
    young_bytes: usize,
    old: HashMap<String, Summary>,
}

impl RecentSummaries {
    fn parse(&mut self, json: &RawValue) -> serde_json::Result<Summary> {
        if let Some(known) = self.young.get(json.get()) {
            return Ok(known.clone());
        }
        let summary = match self.old.remove(json.get()) {
            Some(known) => known,
            None => Summary(Arc::new(Entries {
                parsed: serde_json::from_str(json.get())?,
                json: Some(json.to_owned()),
            })),
        };

        if self.young_bytes > MAX_GENERATION_BYTES {
            self.old = std::mem::take(&mut self.young);
            self.young_bytes = 0;
        }
        self.young_bytes += json.get().len();
        self.young.insert(json.get().to_owned(), summary.clone());
        Ok(summary)
    }
}

impl Summary {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.parsed.is_empty()
    }
}

impl From<BTreeMap<String, String>> for Summary {
    fn from(parsed: BTreeMap<String, String>) -> Self {
        Self(Arc::new(Entries { parsed, json: None }))
    }
}

impl Deref for Summary {
    type Target = BTreeMap<String, String>;

    fn deref(&self) -> &Self::Target {
        &self.0.parsed
    }
}

impl Serialize for Summary {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match &self.0.json {
            Some(json) => json.serialize(to),
            None => self.0.parsed.serialize(to),
        }
    }
}

impl<'de> Deserialize<'de> for Summary {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let json = <&RawValue>::deserialize(from)?;
        RECENT.lock().parse(json).map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_summary_in_use_is_parsed_once_while_others_are_forgotten() {
        let mut recent = RecentSummaries::default();
        let mut parse = |run: usize| {
            let json = format!(r#"{{"run":"{run}","note":"{}"}}"#, "a".repeat(10_000));
            recent.parse(&RawValue::from_string(json).unwrap()).unwrap()
        };
        let in_use = parse(0);
        let unused = parse(1);
        for run in 2..300 {
            assert_eq!(parse(run)["run"], run.to_string());
            assert!(Arc::ptr_eq(&parse(0).0, &in_use.0));
        }
        assert_eq!(Arc::strong_count(&unused.0), 1);
    }
}
