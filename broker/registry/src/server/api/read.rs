//! Requests that read schemas and subjects.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::{Call, Refusal};
use crate::server::catalog::Version;
use crate::server::content::Content;

impl<'a> Call<'a> {
    /// The versions that the parameters `deleted` and `subjectPrefix` select.
    fn selected(self) -> impl Iterator<Item = &'a Version> {
        let with_deleted = self.request.flag("deleted") || self.request.flag("deletedOnly");
        let prefix = self.request.parameter("subjectPrefix").unwrap_or_default();
        // `:*:` stands for every context.
        let prefix = prefix.trim_start_matches(":*:");
        let all = self.catalog.all();
        all.filter(move |version| {
            (with_deleted || !version.is_deleted) && version.subject.starts_with(prefix)
        })
    }

    /// Applies the parameters `offset` and `limit`.
    fn page<T: Into<Value>>(self, all: impl IntoIterator<Item = T>) -> Value {
        let number = |name| self.request.parameter(name)?.parse::<usize>().ok();
        let from = all.into_iter().skip(number("offset").unwrap_or(0));
        from.take(number("limit").unwrap_or(usize::MAX)).collect()
    }

    pub(super) fn schemas(self) -> Value {
        let is_latest = |version: &Version| {
            let live = self.catalog.versions(&version.subject, false);
            live.last()
                .is_some_and(|last| last.number == version.number)
        };
        let latest_only = self.request.flag("latestOnly");
        self.page(
            self.selected()
                .filter(|version| !latest_only || is_latest(version))
                .map(described),
        )
    }

    pub(super) fn subjects(self) -> Value {
        let mut names: BTreeSet<_> = self
            .selected()
            .map(|version| version.subject.as_str())
            .collect();
        if self.request.flag("deletedOnly") {
            names.retain(|name| self.catalog.versions(name, false).is_empty());
        }
        self.page(names)
    }

    pub(super) fn numbers(self, subject: &str) -> Result<Value, Refusal> {
        let deleted_only = self.request.flag("deletedOnly");
        let mut versions = self.versions(subject, deleted_only || self.request.flag("deleted"))?;
        versions.retain(|version| version.is_deleted || !deleted_only);
        Ok(self.page(versions.iter().map(|version| version.number)))
    }

    pub(super) fn by_id(self, id: &str, part: &[&str]) -> Result<Value, Refusal> {
        let found = id
            .parse()
            .ok()
            .and_then(|id| Some((id, self.catalog.content(id)?)));
        let (id, content) = found.ok_or_else(|| no_schema(id))?;
        let uses = self.selected().filter(|version| version.id == id);
        match part {
            [] => Ok(with_guid(content, Map::new())),
            ["schema"] => Ok(bare(content)),
            ["subjects"] => Ok(self.page(
                uses.map(|version| version.subject.as_str())
                    .collect::<BTreeSet<_>>(),
            )),
            ["versions"] => Ok(self
                .page(uses.map(|used| json!({ "subject": used.subject, "version": used.number })))),
            _ => Err(Refusal::no_page()),
        }
    }

    pub(super) fn by_guid(self, guid: &str) -> Result<Value, Refusal> {
        let wanted = guid.parse().ok();
        let found = self
            .catalog
            .all()
            .find(|version| Some(version.content.guid) == wanted);
        Ok(with_guid(
            &found.ok_or_else(|| no_schema(guid))?.content,
            Map::new(),
        ))
    }

    pub(super) fn by_version(
        self,
        subject: &str,
        wanted: &str,
        part: &[&str],
    ) -> Result<Value, Refusal> {
        let version = self.version(subject, wanted, self.request.flag("deleted"))?;
        match part {
            [] => Ok(described(version)),
            ["schema"] => Ok(bare(&version.content)),
            ["referencedby"] => Ok(self.page(self.referring_ids(version, false))),
            _ => Err(Refusal::no_page()),
        }
    }

    pub(super) fn look_up(self, subject: &str) -> Result<Value, Refusal> {
        let versions = self.versions(subject, self.request.flag("deleted"))?;
        let wanted = self.content(&self.request.json()?)?;
        let found = versions
            .into_iter()
            .rfind(|version| version.content.is_same(&wanted));
        found
            .map(described)
            .ok_or_else(|| Refusal::new(40403, "Schema not found"))
    }

    /// The ids of the schemas that refer to a version.
    pub(super) fn referring_ids(self, target: &Version, with_deleted: bool) -> BTreeSet<i32> {
        let refers = |version: &&Version| {
            let mut references = version.content.references.iter();
            (with_deleted || !version.is_deleted)
                && references
                    .any(|to| (&to.subject, to.version) == (&target.subject, target.number))
        };
        self.catalog
            .all()
            .filter(refers)
            .map(|version| version.id)
            .collect()
    }
}

fn no_schema(id: &str) -> Refusal {
    Refusal::new(40403, format!("Schema {id} not found"))
}

/// The fields that identify a version, in Confluent's order.
pub(super) fn identity(subject: &str, number: i32, id: i32) -> Map<String, Value> {
    let fields = [
        ("subject", json!(subject)),
        ("version", json!(number)),
        ("id", json!(id)),
    ];
    fields
        .into_iter()
        .map(|(name, value)| (name.to_owned(), value))
        .collect()
}

pub(super) fn described(version: &Version) -> Value {
    with_guid(
        &version.content,
        identity(&version.subject, version.number, version.id),
    )
}

fn with_guid(content: &Content, mut object: Map<String, Value>) -> Value {
    object.insert("guid".to_owned(), content.guid.to_string().into());
    content.added_to(object)
}

fn bare(content: &Content) -> Value {
    serde_json::from_str(&content.schema).unwrap_or_else(|_| content.schema.as_str().into())
}
