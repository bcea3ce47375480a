//! Requests that add a schema, or test whether it could be added.

use std::sync::Arc;

use broker_avro::schema::MAX_SCHEMA_BYTES;
use broker_schema::ParsedSchema;
use broker_schema::protobuf::files::uses_editions;
use serde_json::{Value, json};

use super::read::{described, identity};
use super::settings::{Level, Mode};
use super::{ApiCall, ApiError, ApiResponse, ApiResult};
use crate::server::catalog::{GLOBAL_CONTEXT, LookupKey, OnConflict, Version};
use crate::server::content::{Language, SchemaContent};
use crate::server::records::RecordKey;
use crate::subject::{context_of, qualified, split};
use crate::{MAX_REFERENCES, defined_twice};

impl ApiCall<'_> {
    /// Reads the schema of a request.
    pub(super) fn sent_content(self, body: &Value) -> Result<SchemaContent, ApiError> {
        let text = body
            .get("schema")
            .and_then(Value::as_str)
            .unwrap_or_default();
        if text.len() > MAX_SCHEMA_BYTES {
            return Err(ApiError::new(
                42209,
                "the schema is larger than the limit of 4 MiB",
            ));
        }
        let content = SchemaContent::of(body).map_err(invalid)?;
        if content.references.len() > MAX_REFERENCES {
            return Err(invalid(format!(
                "it exceeds the limit of {MAX_REFERENCES} references"
            )));
        }
        self.budget
            .borrow_mut()
            .spend_bytes(text.len())
            .map_err(invalid)?;
        Ok(content)
    }

    /// Checks that the references of a subject's schema exist, and replaces the latest version by its number.
    pub(super) fn with_pinned_references(
        self,
        mut content: SchemaContent,
        subject: &str,
    ) -> Result<SchemaContent, ApiError> {
        for reference in &mut content.references {
            let target = qualified(&reference.subject, context_of(subject));
            let found = self.version(&target, &reference.version.to_string(), false);
            let problem = |refusal: ApiError| {
                invalid(format!(
                    "the reference `{}`: {}",
                    reference.name, refusal.message
                ))
            };
            reference.version = found.map_err(problem)?.number;
        }
        Ok(content)
    }

    pub(super) fn parse(
        self,
        content: &SchemaContent,
        subject: &str,
    ) -> Result<ParsedSchema, String> {
        let bundle =
            self.catalog
                .bundle(content, context_of(subject), &mut self.budget.borrow_mut())?;
        bundle.parse()
    }

    fn is_normalizing(self, subject: &str) -> bool {
        self.request.flag("normalize") || self.normalizes(subject)
    }

    /// Returns the parsed schema, unless it is Protobuf that is only stored. Like Confluent, it checks defaults only for normalising.
    fn validate(
        self,
        content: &SchemaContent,
        subject: &str,
        is_import: bool,
    ) -> Result<Option<ParsedSchema>, ApiError> {
        if content.normal.is_empty() {
            return Err(invalid("it is empty"));
        }
        if content.language == Language::Protobuf && (is_import || uses_editions(&content.schema)) {
            return Ok(None);
        }
        let parsed = self.parse(content, subject).map_err(invalid)?;
        let ParsedSchema::Avro(schema) = &parsed else {
            return Ok(Some(parsed));
        };
        if let Some(name) = schema.ambiguous_name() {
            return Err(invalid(defined_twice(name)));
        }
        if !is_import {
            schema.validate_names().map_err(invalid)?;
            if self.is_normalizing(subject) {
                schema
                    .validate_defaults(&mut self.budget.borrow_mut())
                    .map_err(invalid)?;
            }
        }
        Ok(Some(parsed))
    }

    pub(super) fn register(self, subject: &str) -> ApiResult {
        let (context, name) = split(subject);
        if name.is_empty() || context == GLOBAL_CONTEXT || subject.contains(char::is_control) {
            return Err(ApiError::new(
                42208,
                "a subject has a name without control characters, and is not in the context .__GLOBAL",
            ));
        }
        let body = self.request.json()?;
        let mut content = self.with_pinned_references(self.sent_content(&body)?, subject)?;
        let wanted = |name| {
            body.get(name)?
                .as_i64()?
                .try_into()
                .ok()
                .filter(|number: &i32| *number > 0)
        };
        let (wanted_id, wanted_number) = (wanted("id"), wanted("version"));
        let live = self.catalog.versions(subject, false);
        let states_contract = !content.contract.is_empty();
        if let Some(latest) = live.last().filter(|_| wanted_id.is_none()) {
            content.contract.inherit(&latest.content.contract);
        }
        let mut same_schema = self.with_same_schema(&content, subject, &live);
        same_schema.retain(|version| match wanted_id {
            Some(id) => {
                id == version.id && wanted_number.is_none_or(|number| number == version.number)
            }
            None => true,
        });
        let exact = same_schema.iter().rfind(|version| {
            version
                .content
                .contract
                .eq_ignoring_version(&content.contract)
        });
        if let Some(known) = exact.or_else(|| same_schema.last().filter(|_| !states_contract)) {
            return Ok(described(known).into());
        }
        let is_import = self.writable(subject)? == Mode::Import;
        if is_import != wanted_id.is_some() {
            let problem = "a request has an id in the mode IMPORT, and only in that mode";
            return Err(ApiError::new(42205, problem));
        }
        let parsed = self.validate(&content, subject, is_import)?;
        if !is_import
            && let Some(problem) = self
                .conflicts(subject, &content, parsed.as_ref(), &live)
                .next()
        {
            return Err(ApiError::new(
                409,
                format!(
                    "Schema being registered is incompatible with an earlier schema for subject \"{subject}\": {problem}"
                ),
            ));
        }
        let number = self.number_for(subject, wanted_number, is_import)?;
        if !is_import {
            content.contract.renumber(number);
        }
        let content = content.for_storing(self.is_normalizing(subject));
        let (id, content) = self.id_for(content, context, wanted_id)?;
        let version = Version {
            subject: subject.to_owned(),
            number,
            id,
            content,
            is_deleted: false,
        };
        let mut answer = self.addition(&version)?;
        if is_import {
            answer.on_conflict = OnConflict::Overwrite;
        }
        Ok(answer)
    }

    /// The answer and the records for a new version, which may replace an old one.
    fn addition(self, version: &Version) -> ApiResult {
        let Version {
            subject,
            number,
            id,
            ..
        } = version;
        let (context, mut changes) = (context_of(subject), Vec::new());
        if let Some(replaced) = self
            .catalog
            .version(subject, *number)
            .filter(|old| old.id != *id)
        {
            self.refuse_if_referenced(replaced, true, &[])?;
            changes.push(self.highest_id_record(subject));
        }
        let context_key = RecordKey::Context {
            context: context.to_owned(),
        };
        if !context.is_empty() && self.catalog.value(&context_key).is_none() {
            changes.push((
                context_key,
                Some(json!({ "tenant": "default", "context": context })),
            ));
        }
        let mut stored = version.content.added_to(identity(subject, *number, *id));
        if let Some(fields) = stored.as_object_mut() {
            fields.insert("deleted".to_owned(), false.into());
        }
        changes.push((RecordKey::schema(subject, *number), Some(stored)));
        Ok(ApiResponse::new(described(version), changes))
    }

    /// The same schema has the same id in every subject of a context.
    fn id_for(
        self,
        content: SchemaContent,
        context: &str,
        wanted: Option<i32>,
    ) -> Result<(i32, Arc<SchemaContent>), ApiError> {
        let has_same_content = |known: &&Version| {
            context_of(&known.subject) == context
                && known.content.is_same(&content)
                && wanted.is_none_or(|id| id == known.id)
        };
        if let Some(version) = self
            .catalog
            .candidates(&LookupKey::Text(&content.normal))
            .find(has_same_content)
        {
            return Ok((version.id, Arc::clone(&version.content)));
        }
        match wanted.or_else(|| self.catalog.highest_id(context).checked_add(1)) {
            Some(id) if self.catalog.uses(context, id).next().is_none() => {
                Ok((id, Arc::new(content)))
            }
            Some(id) => Err(ApiError::new(
                42205,
                format!("id {id} belongs to another schema"),
            )),
            None => Err(ApiError::new(42205, "the registry has no id left")),
        }
    }

    fn number_for(
        self,
        subject: &str,
        wanted: Option<i32>,
        is_import: bool,
    ) -> Result<i32, ApiError> {
        let last = self
            .catalog
            .versions(subject, true)
            .last()
            .map_or(0, |last| last.number);
        let next = last.checked_add(1);
        let number = wanted
            .or(next)
            .filter(|number| is_import || Some(*number) == next);
        number.ok_or_else(|| {
            ApiError::new(
                42201,
                format!("the version is not free; the subject's last is {last}"),
            )
        })
    }

    /// Tests a schema against one version, or against the ones that the subject's level names.
    pub(super) fn test(self, subject: &str, version: Option<&str>) -> Result<Value, ApiError> {
        let content =
            self.with_pinned_references(self.sent_content(&self.request.json()?)?, subject)?;
        let parsed = self.validate(&content, subject, false)?;
        let mut earlier = self.catalog.versions(subject, false);
        if let Some(wanted) = version.filter(|wanted| !(earlier.is_empty() && *wanted == "latest"))
        {
            earlier = vec![self.version(subject, wanted, false)?];
        }
        let messages: Vec<_> = self
            .conflicts(subject, &content, parsed.as_ref(), &earlier)
            .collect();
        Ok(if self.request.flag("verbose") {
            json!({ "is_compatible": messages.is_empty(), "messages": messages })
        } else {
            json!({ "is_compatible": messages.is_empty() })
        })
    }

    /// Lists the violations of the subject's level, newest version first.
    fn conflicts(
        self,
        subject: &str,
        new: &SchemaContent,
        parsed: Option<&ParsedSchema>,
        earlier: &[&Version],
    ) -> impl Iterator<Item = String> {
        let level = self.level(subject);
        let count = if level.is_transitive {
            earlier.len()
        } else {
            1
        };
        let conflict = move |old: &&Version| {
            let problem = self.compare(level, new, parsed, old).err()?;
            Some(format!(
                "{} against version {}: {problem}",
                level.name, old.number
            ))
        };
        earlier.iter().rev().take(count).filter_map(conflict)
    }

    fn compare(
        self,
        level: Level,
        new: &SchemaContent,
        parsed: Option<&ParsedSchema>,
        old: &Version,
    ) -> Result<(), String> {
        if !(level.backward || level.forward) || new.has_same_schema(&old.content) {
            return Ok(());
        }
        let new = parsed.ok_or("this registry does not compare Protobuf's editions; to allow the change, set the subject's level to NONE")?;
        let old = self.parse(&old.content, &old.subject)?;
        let budget = &mut self.budget.borrow_mut();
        if level.backward {
            new.can_read(&old, budget)
                .map_err(|why| format!("the new schema cannot read old data: {why}"))?;
        }
        if level.forward {
            old.can_read(new, budget)
                .map_err(|why| format!("the old schema cannot read new data: {why}"))?;
        }
        Ok(())
    }
}

fn invalid(problem: impl std::fmt::Display) -> ApiError {
    ApiError::new(42201, format!("Invalid schema: {problem}"))
}
