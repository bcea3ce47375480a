//! The registry's state: the result of applying the topic's records in order.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use broker_avro::schema::{Schema, SchemaText};
use serde_json::Value;

use super::content::Content;
use super::records::{Key, is_in_context};
use crate::MAX_REFERENCES;

/// One version of a subject.
#[derive(Debug, Clone)]
pub(super) struct Version {
    pub(super) subject: String,
    pub(super) number: i32,
    pub(super) id: i32,
    pub(super) content: Arc<Content>,
    /// True after a soft delete. The id still resolves.
    pub(super) is_deleted: bool,
}

#[derive(Debug, Default)]
pub(super) struct Catalog {
    subjects: BTreeMap<String, BTreeMap<i32, Version>>,
    /// The content of each id, and the number of versions that have it.
    ids: HashMap<i32, (Arc<Content>, usize)>,
    /// The newest value of each key, with the fields that this registry does not know.
    values: HashMap<Key, Value>,
    /// The highest id ever given out.
    pub(super) highest_id: i32,
}

impl Catalog {
    /// Applies a record, or returns the reason for ignoring it.
    pub(super) fn apply(&mut self, key: Key, value: Option<Value>) -> Result<(), String> {
        let number = |name: &str| value.as_ref()?.get(name)?.as_i64()?.try_into().ok();
        match (&key, &value) {
            (Key::Schema { subject, .. }, _) if is_in_context(subject) => {
                return Err("contexts are not supported".to_owned());
            }
            (Key::Schema { subject, version }, Some(value)) => self.add(Version {
                subject: subject.clone(),
                number: *version,
                id: number("id").ok_or("the schema has no id")?,
                content: Arc::new(Content::of(value)?),
                is_deleted: value.get("deleted") == Some(&Value::Bool(true)),
            })?,
            (Key::Schema { subject, version }, None) => self.remove(subject, *version),
            (Key::DeleteSubject { subject }, Some(_)) => {
                let last = number("version").ok_or("the deletion has no version")?;
                let versions = self.subjects.get_mut(subject).into_iter();
                for (_, version) in versions.flat_map(|versions| versions.range_mut(..=last)) {
                    version.is_deleted = true;
                }
            }
            (Key::ClearSubject { subject }, Some(_)) => {
                let is_cleared = |version: &&Version| {
                    version.is_deleted
                        && subject.as_ref().is_none_or(|name| *name == version.subject)
                };
                for version in self.all().filter(is_cleared).cloned().collect::<Vec<_>>() {
                    self.remove(&version.subject, version.number);
                }
            }
            (Key::Noop { .. }, _) => {
                self.highest_id = self.highest_id.max(number("highestId").unwrap_or(0));
            }
            _ => {}
        }
        match value {
            Some(value) => self.values.insert(key, value),
            None => self.values.remove(&key),
        };
        Ok(())
    }

    /// An id and a version keep their first meaning, so the later of two registries that write at once loses.
    fn add(&mut self, mut version: Version) -> Result<(), String> {
        let id = version.id;
        self.highest_id = self.highest_id.max(id);
        if self
            .content(id)
            .is_some_and(|known| !known.is_same(&version.content))
        {
            return Err(format!("id {id} already belongs to another schema"));
        }
        if self
            .version(&version.subject, version.number)
            .is_some_and(|known| !known.is_deleted && known.id != id)
        {
            return Err(format!("version {} already has another id", version.number));
        }
        self.remove(&version.subject, version.number);
        let (content, uses) = self.ids.entry(id).or_insert((version.content, 0));
        (version.content, *uses) = (Arc::clone(content), *uses + 1);
        let versions = self.subjects.entry(version.subject.clone()).or_default();
        versions.insert(version.number, version);
        Ok(())
    }

    fn remove(&mut self, subject: &str, number: i32) {
        let versions = self.subjects.get_mut(subject);
        let Some(Version { id, .. }) = versions.and_then(|versions| versions.remove(&number))
        else {
            return;
        };
        if let Some((content, uses @ 2..)) = self.ids.remove(&id) {
            self.ids.insert(id, (content, uses - 1));
        }
    }

    pub(super) fn value(&self, key: &Key) -> Option<&Value> {
        self.values.get(key)
    }

    pub(super) fn content(&self, id: i32) -> Option<&Content> {
        self.ids.get(&id).map(|(content, _)| &**content)
    }

    pub(super) fn version(&self, subject: &str, number: i32) -> Option<&Version> {
        self.subjects.get(subject)?.get(&number)
    }

    /// The versions of a subject, oldest first.
    pub(super) fn versions(&self, subject: &str, with_deleted: bool) -> Vec<&Version> {
        let versions = self
            .subjects
            .get(subject)
            .into_iter()
            .flat_map(BTreeMap::values);
        versions
            .filter(|version| with_deleted || !version.is_deleted)
            .collect()
    }

    /// All versions, soft-deleted ones too, by subject and number.
    pub(super) fn all(&self) -> impl Iterator<Item = &Version> {
        self.subjects.values().flat_map(BTreeMap::values)
    }

    /// Parses an Avro schema together with everything that it refers to.
    pub(super) fn parse(&self, content: &Content) -> Result<Schema, String> {
        let (mut seen, mut references) = (HashSet::new(), Vec::new());
        let mut open = vec![(content, content.references.iter())];
        while let Some((_, next)) = open.last_mut() {
            let Some(reference) = next.next() else {
                references.extend(open.pop().map(|(done, _)| done.schema.clone()));
                continue;
            };
            let (subject, number) = (&reference.subject, reference.version);
            if seen.len() > MAX_REFERENCES {
                return Err(format!(
                    "the schema has more than {MAX_REFERENCES} references"
                ));
            }
            if seen.insert((subject, number)) {
                let found = self.version(subject, number);
                let found =
                    found.ok_or_else(|| format!("subject `{subject}` has no version {number}"))?;
                open.push((&found.content, found.content.references.iter()));
            }
        }
        let text = references.pop().unwrap_or_default();
        SchemaText { text, references }
            .parse()
            .map_err(|error| error.to_string())
    }
}
