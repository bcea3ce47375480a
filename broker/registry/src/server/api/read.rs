//! Requests that read schemas and subjects.

use std::collections::BTreeSet;

use broker_avro::schema::parse_json;
use broker_schema::ParsedSchema;
use broker_schema::protobuf::files::is_descriptor;
use serde_json::{Map, Value, json};

use super::{ApiCall, ApiError, ApiResponse, ApiResult};
use crate::server::catalog::{LookupKey, Version};
use crate::server::content::{Language, SchemaContent};
use crate::subject::{context_of, qualified, split};

impl<'a> ApiCall<'a> {
    /// The versions that the parameters `deleted` and `subjectPrefix` select.
    fn selected(self) -> impl Iterator<Item = &'a Version> {
        let with_deleted = self.request.flag("deleted") || self.request.flag("deletedOnly");
        let prefix = self.request.parameter("subjectPrefix").unwrap_or_default();
        // `:*:` stands for every context, and so does no prefix at all.
        let is_open = prefix.is_empty() && self.request.context.is_empty();
        let anywhere = prefix.strip_prefix(":*:").or_else(|| is_open.then_some(""));
        let prefix = qualified(prefix, &self.request.context);
        let has_prefix =
            move |version: &Version| match (split(&version.subject), split(&prefix), anywhere) {
                ((_, name), _, Some(start)) => name.starts_with(start),
                ((context, name), (wanted, start), None) => {
                    context == wanted && name.starts_with(start)
                }
            };
        let all = self.catalog.all();
        all.filter(move |version| (with_deleted || !version.is_deleted) && has_prefix(version))
    }

    pub(super) fn contexts(self) -> Value {
        self.page(["."].into_iter().chain(self.catalog.named_contexts()))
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

    pub(super) fn numbers(self, subject: &str) -> Result<Value, ApiError> {
        let deleted_only = self.request.flag("deletedOnly");
        let mut versions = self.versions(subject, deleted_only || self.request.flag("deleted"))?;
        versions.retain(|version| version.is_deleted || !deleted_only);
        Ok(self.page(versions.iter().map(|version| version.number)))
    }

    /// The parameter `subject` decides the context: the one that it names, or else the first in which the subject
    /// has this id, or else the default one.
    pub(super) fn by_id(self, wanted: &str, part: &[&str]) -> ApiResult {
        let id = wanted.parse().map_err(|_| no_schema(wanted))?;
        let subject = qualified(
            self.request.parameter("subject").unwrap_or_default(),
            &self.request.context,
        );
        let (context, name) = split(&subject);
        let under = |subject: &str| {
            let mut uses = self.catalog.uses(context_of(subject), id);
            uses.find(|version| version.subject == subject)
                .ok_or_else(|| no_schema(wanted))
        };
        let found = match self.in_any_context(&subject, under) {
            Err(missing) if context.is_empty() || name.is_empty() => {
                self.catalog.uses(context, id).next().ok_or(missing)?
            }
            found => found?,
        };
        let with_deleted = self.request.flag("deleted");
        let uses = self.catalog.uses(context_of(&found.subject), id);
        let uses = uses.filter(|version| with_deleted || !version.is_deleted);
        let place = |used: &Version| json!({ "subject": used.subject, "version": used.number });
        let body = match part {
            [] if subject.is_empty() => with_guid(&found.content, Map::new()),
            [] => described(found),
            ["schema"] => bare(&found.content),
            ["subjects"] => self.page(
                uses.map(|version| version.subject.as_str())
                    .collect::<BTreeSet<_>>(),
            ),
            ["versions"] => self.page(uses.map(place)),
            _ => return Err(ApiError::no_page()),
        };
        let body = self.formatted(found, body);
        Ok(if name.is_empty() {
            body.into()
        } else {
            ApiResponse::about(found, &subject, body)
        })
    }

    pub(super) fn by_guid(self, guid: &str) -> Result<Value, ApiError> {
        let wanted: uuid::Uuid = guid.parse().map_err(|_| no_schema(guid))?;
        let versions = || self.catalog.candidates(&LookupKey::Guid(wanted));
        let found = versions().find(|version| version.content.guid == wanted);
        let found =
            found.or_else(|| versions().find(|version| version.content.plain_guid == wanted));
        let found = found.ok_or_else(|| no_schema(guid))?;
        Ok(self.formatted(found, with_guid(&found.content, Map::new())))
    }

    pub(super) fn by_version(self, subject: &str, wanted: &str, part: &[&str]) -> ApiResult {
        let with_deleted = self.request.flag("deleted");
        let version = self.in_any_context(subject, |subject| {
            self.version(subject, wanted, with_deleted)
        })?;
        let body = match part {
            [] => described(version),
            ["schema"] => bare(&version.content),
            ["referencedby"] => self.page(
                self.referring(version, false)
                    .map(|user| user.id)
                    .collect::<BTreeSet<_>>(),
            ),
            _ => return Err(ApiError::no_page()),
        };
        Ok(ApiResponse::about(
            version,
            subject,
            self.formatted(version, body),
        ))
    }

    pub(super) fn look_up(self, subject: &str) -> ApiResult {
        let sent = self.sent_content(&self.request.json()?);
        let found = self.in_any_context(subject, |subject| {
            let versions = self.versions(subject, self.request.flag("deleted"))?;
            let wanted = self.with_pinned_references(sent.clone()?, subject)?;
            let same_schema = self.with_same_schema(&wanted, subject, &versions);
            let exact = same_schema.iter().rfind(|version| {
                version
                    .content
                    .contract
                    .eq_ignoring_version(&wanted.contract)
            });
            let found = exact.or_else(|| same_schema.last().filter(|_| wanted.contract.is_empty()));
            found
                .copied()
                .ok_or_else(|| ApiError::new(40403, "Schema not found"))
        })?;
        Ok(ApiResponse::about(
            found,
            subject,
            self.formatted(found, described(found)),
        ))
    }

    /// Returns the versions that have the wanted schema, or else another spelling of it.
    pub(super) fn with_same_schema(
        self,
        wanted: &SchemaContent,
        subject: &str,
        versions: &[&'a Version],
    ) -> Vec<&'a Version> {
        let all = || {
            versions
                .iter()
                .copied()
                .filter(|version| version.content.language == wanted.language)
        };
        let same: Vec<_> = all()
            .filter(|version| version.content.has_same_schema(wanted))
            .collect();
        match wanted.language {
            _ if !same.is_empty() => same,
            // Generated Java classes send the types of the references in the schema's own text.
            Language::Avro if wanted.references.is_empty() => {
                let inlined = |version: &Version| {
                    let bundle = self.catalog.bundle(
                        &version.content,
                        context_of(&version.subject),
                        &mut self.budget.borrow_mut(),
                    );
                    bundle.ok()?.into_avro().ok()?.inlined().ok()
                };
                all()
                    .filter(|version| {
                        !version.content.references.is_empty()
                            && inlined(version).as_ref() == Some(&wanted.normal)
                    })
                    .collect()
            }
            // Some clients send a file's text, and others its descriptor.
            Language::Protobuf if let Ok(parsed) = self.parse(wanted, subject) => {
                let is_sent_so = is_descriptor(&wanted.schema);
                let others =
                    all().filter(|version| is_descriptor(&version.content.schema) != is_sent_so);
                others
                    .filter(|version| {
                        self.parse(&version.content, &version.subject)
                            .is_ok_and(|own| own.decodes_like(&parsed))
                    })
                    .collect()
            }
            _ => same,
        }
    }

    /// Replaces the text of a Protobuf schema in an answer by its descriptor, if the request asks for that.
    fn formatted(self, version: &Version, mut body: Value) -> Value {
        let is_wanted = self.request.parameter("format") == Some("serialized");
        if is_wanted
            && version.content.language == Language::Protobuf
            && let Ok(ParsedSchema::Protobuf(schema)) =
                self.parse(&version.content, &version.subject)
        {
            let text = match &mut body {
                Value::Object(fields) => fields.get_mut("schema"),
                bare => Some(bare).filter(|bare| bare.is_string()),
            };
            if let Some(text) = text {
                *text = schema.serialized().into();
            }
        }
        body
    }

    /// The versions that refer to a version.
    pub(super) fn referring(
        self,
        target: &Version,
        with_deleted: bool,
    ) -> impl Iterator<Item = &'a Version> {
        let term = LookupKey::Reference(target.subject.clone(), target.number);
        self.catalog.candidates(&term).filter(move |version| {
            let (mut references, context) = (
                version.content.references.iter(),
                context_of(&version.subject),
            );
            (with_deleted || !version.is_deleted)
                && references.any(|to| {
                    to.version == target.number && qualified(&to.subject, context) == target.subject
                })
        })
    }
}

fn no_schema(id: &str) -> ApiError {
    ApiError::new(40403, format!("Schema {id} not found"))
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

fn with_guid(content: &SchemaContent, mut object: Map<String, Value>) -> Value {
    object.insert("guid".to_owned(), content.guid.to_string().into());
    content.added_to(object)
}

fn bare(content: &SchemaContent) -> Value {
    parse_json(&content.schema).unwrap_or_else(|_| content.schema.as_str().into())
}
