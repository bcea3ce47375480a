//! The registry's state: the result of applying the topic's records in order.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

use broker_avro::budget::Budget;
use broker_avro::schema::MAX_SCHEMA_BYTES;
use broker_schema::SchemaBundle;
use serde_json::Value;
use uuid::Uuid;

use super::content::SchemaContent;
use super::records::RecordKey;
use crate::MAX_REFERENCES;
use crate::subject::{context_of, qualified, split};

/// One version of a subject.
#[derive(Debug, Clone)]
pub(super) struct Version {
    pub(super) subject: String,
    pub(super) number: i32,
    pub(super) id: i32,
    pub(super) content: Arc<SchemaContent>,
    /// True after a soft delete. The id still resolves.
    pub(super) is_deleted: bool,
}

/// The effect of a record on a live version that has another id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OnConflict {
    /// The record replaces the version, as an import does, and every record of Confluent's.
    Overwrite,
    /// The record has lost a race between two registries.
    Ignore,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Catalog {
    subjects: BTreeMap<String, BTreeMap<i32, Version>>,
    /// The ids of each context.
    contexts: BTreeMap<String, Ids>,
    /// The subject and number of each version, under the hash of each of its [`LookupKey`]s.
    index: BTreeSet<(u64, String, i32)>,
    hasher: RandomState,
    /// The newest value of each key, with the fields that this registry does not know.
    values: HashMap<RecordKey, Arc<Value>>,
    /// The number of records that were applied.
    pub(super) generation: u64,
}

#[derive(Debug, Clone, Default)]
struct Ids {
    /// The subjects and numbers of the versions that have each id.
    uses: HashMap<i32, BTreeSet<(String, i32)>>,
    /// The highest id ever given out.
    highest: i32,
}

/// A property by which versions are looked up.
#[derive(Debug, Hash)]
pub(super) enum LookupKey<'a> {
    /// The normal form of the schema.
    Text(&'a str),
    /// The GUID, with or without the contract.
    Guid(Uuid),
    /// The qualified subject and the number of a version that the schema refers to.
    Reference(String, i32),
}

impl Catalog {
    /// Applies a record, or returns the reason for ignoring it.
    pub(super) fn apply(
        &mut self,
        key: RecordKey,
        value: Option<Value>,
        on_conflict: OnConflict,
    ) -> Result<(), String> {
        self.generation += 1;
        let number = |name: &str| value.as_ref()?.get(name)?.as_i64()?.try_into().ok();
        match (&key, &value) {
            (RecordKey::Schema { subject, version }, Some(value)) => {
                let version = Version {
                    subject: subject.clone(),
                    number: *version,
                    id: number("id").ok_or("the schema has no id")?,
                    content: Arc::new(SchemaContent::of(value)?),
                    is_deleted: value.get("deleted") == Some(&Value::Bool(true)),
                };
                self.add(version, on_conflict)?;
            }
            (RecordKey::Schema { subject, version }, None) => self.remove(subject, *version),
            (RecordKey::DeleteSubject { subject }, Some(_)) => {
                let last = number("version").ok_or("the deletion has no version")?;
                let versions = self.subjects.get_mut(subject).into_iter();
                for (_, version) in versions.flat_map(|versions| versions.range_mut(..=last)) {
                    version.is_deleted = true;
                }
            }
            (RecordKey::ClearSubject { subject }, Some(_)) => {
                let is_cleared = |version: &&Version| {
                    version.is_deleted && version.is_within(subject.as_deref())
                };
                for version in self.all().filter(is_cleared).cloned().collect::<Vec<_>>() {
                    self.remove(&version.subject, version.number);
                }
            }
            (RecordKey::Noop { subject }, _) => {
                if let Some(highest) = number("highestId") {
                    self.raise_highest_id(
                        context_of(subject.as_deref().unwrap_or_default()),
                        highest,
                    );
                }
            }
            _ => {}
        }
        match value {
            Some(value) => self.values.insert(key, Arc::new(value)),
            None => self.values.remove(&key),
        };
        Ok(())
    }

    fn raise_highest_id(&mut self, context: &str, id: i32) -> &mut Ids {
        let ids = self.contexts.entry(context.to_owned()).or_default();
        ids.highest = ids.highest.max(id);
        ids
    }

    /// An id keeps its first meaning, so the later of two registries that write at once loses.
    fn add(&mut self, mut version: Version, on_conflict: OnConflict) -> Result<(), String> {
        let (id, context) = (version.id, context_of(&version.subject));
        self.raise_highest_id(context, id);
        if let Some(known) = self.uses(context, id).next().map(|known| &known.content) {
            // Earlier releases gave a schema the id of a twin with a contract, and stored it without.
            let is_plain =
                version.content.contract.is_empty() || on_conflict == OnConflict::Overwrite;
            if !(known.is_same(&version.content)
                || is_plain && known.has_same_schema(&version.content))
            {
                return Err(format!("id {id} already belongs to another schema"));
            }
            version.content = Arc::clone(known);
        }
        let replaced = self.version(&version.subject, version.number);
        if on_conflict == OnConflict::Ignore
            && replaced.is_some_and(|known| !known.is_deleted && known.id != id)
        {
            return Err(format!("version {} already has another id", version.number));
        }
        self.remove(&version.subject, version.number);
        let uses = self
            .raise_highest_id(context, id)
            .uses
            .entry(id)
            .or_default();
        uses.insert((version.subject.clone(), version.number));
        self.index.extend(self.index_entries(&version));
        let versions = self.subjects.entry(version.subject.clone()).or_default();
        versions.insert(version.number, version);
        Ok(())
    }

    fn remove(&mut self, subject: &str, number: i32) {
        let removed = self
            .subjects
            .get_mut(subject)
            .and_then(|versions| versions.remove(&number));
        if let Some(removed) = &removed {
            for entry in self.index_entries(removed) {
                self.index.remove(&entry);
            }
        }
        if let Some((removed, ids)) = removed.zip(self.contexts.get_mut(context_of(subject)))
            && let Some(uses) = ids.uses.get_mut(&removed.id)
        {
            uses.remove(&(removed.subject, number));
        }
    }

    fn index_entries(&self, version: &Version) -> Vec<(u64, String, i32)> {
        let (content, context) = (&version.content, context_of(&version.subject));
        let own = [
            LookupKey::Text(&content.normal),
            LookupKey::Guid(content.guid),
            LookupKey::Guid(content.plain_guid),
        ];
        let references = content
            .references
            .iter()
            .map(|to| LookupKey::Reference(qualified(&to.subject, context), to.version));
        references
            .chain(own)
            .map(|term| {
                (
                    self.hasher.hash_one(term),
                    version.subject.clone(),
                    version.number,
                )
            })
            .collect()
    }

    /// The part of [`Self::all`] that may have a property. Hashes can collide, so the caller checks each version.
    pub(super) fn candidates<'a>(
        &'a self,
        term: &LookupKey<'_>,
    ) -> impl Iterator<Item = &'a Version> + use<'a> {
        let wanted = self.hasher.hash_one(term);
        self.index
            .range((wanted, String::new(), i32::MIN)..)
            .take_while(move |(hash, ..)| *hash == wanted)
            .filter_map(|(_, subject, number)| self.version(subject, *number))
    }

    pub(super) fn value(&self, key: &RecordKey) -> Option<&Value> {
        self.values.get(key).map(Arc::as_ref)
    }

    /// The contexts other than the default one, in the order in which Confluent searches them.
    pub(super) fn named_contexts(&self) -> impl Iterator<Item = &str> {
        self.contexts
            .keys()
            .map(String::as_str)
            .filter(|context| !context.is_empty())
    }

    /// Leaves the next `count` ids of each context unused.
    pub(super) fn skip_ids(&mut self, count: i32) {
        self.contexts.entry(String::new()).or_default();
        for ids in self.contexts.values_mut() {
            ids.highest = ids.highest.saturating_add(count);
        }
    }

    pub(super) fn highest_id(&self, context: &str) -> i32 {
        self.contexts.get(context).map_or(0, |ids| ids.highest)
    }

    /// The versions that have an id, soft-deleted ones too.
    pub(super) fn uses(&self, context: &str, id: i32) -> impl Iterator<Item = &Version> + use<'_> {
        let uses = self.contexts.get(context).and_then(|ids| ids.uses.get(&id));
        uses.into_iter()
            .flatten()
            .filter_map(|(subject, number)| self.version(subject, *number))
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

    /// Collects a schema of `context` and everything that it refers to. Of all references with one name, the first counts.
    pub(super) fn bundle(
        &self,
        content: &SchemaContent,
        context: &str,
        budget: &mut Budget,
    ) -> Result<SchemaBundle, String> {
        let (mut seen, mut references, mut bytes) =
            (HashSet::new(), Vec::new(), content.schema.len());
        let mut open = vec![("", content, context, content.references.iter())];
        while let Some((.., context, next)) = open.last_mut() {
            budget.spend(1).map_err(|over| over.to_string())?;
            if bytes > MAX_SCHEMA_BYTES || seen.len() > MAX_REFERENCES {
                return Err(format!(
                    "with its references, the schema exceeds the limit of 4 MiB or of {MAX_REFERENCES} references"
                ));
            }
            let Some(reference) = next.next() else {
                references.extend(
                    open.pop()
                        .map(|(name, done, ..)| (name.to_owned(), done.schema.clone())),
                );
                continue;
            };
            if seen.insert(&reference.name) {
                let (subject, number) = (qualified(&reference.subject, context), reference.version);
                let found = self.version(&subject, number);
                let found =
                    found.ok_or_else(|| format!("subject `{subject}` has no version {number}"))?;
                bytes += found.content.schema.len();
                open.push((
                    &reference.name,
                    &found.content,
                    context_of(&found.subject),
                    found.content.references.iter(),
                ));
            }
        }
        budget.spend_bytes(bytes).map_err(|over| over.to_string())?;
        let (_, text) = references.pop().unwrap_or_default();
        Ok(SchemaBundle::new(content.language, text, references))
    }
}

/// The context whose settings apply to all others.
pub(super) const GLOBAL_CONTEXT: &str = ".__GLOBAL";

impl Version {
    /// Returns true if `scope` is its subject or its context. `None` is the default context.
    pub(super) fn is_within(&self, scope: Option<&str>) -> bool {
        match split(scope.unwrap_or_default()) {
            (context, "") => context == GLOBAL_CONTEXT || context == context_of(&self.subject),
            _ => scope == Some(&self.subject),
        }
    }
}
