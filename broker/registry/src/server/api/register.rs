//! Requests that add a schema, or test whether it could be added.

use std::sync::Arc;

use broker_avro::compatibility;
use broker_avro::schema::MAX_SCHEMA_BYTES;
use serde_json::{Value, json};

use super::read::{described, identity};
use super::settings::{Level, Mode};
use super::{Answer, Answered, Call, Refusal};
use crate::server::catalog::Version;
use crate::server::content::{Content, Language};
use crate::server::records::{Key, is_in_context};

impl Call<'_> {
    /// Reads the schema of a request, and resolves references to the latest version.
    pub(super) fn content(self, body: &Value) -> Result<Content, Refusal> {
        let mut content = Content::of(body).map_err(invalid)?;
        if content.schema.len() > MAX_SCHEMA_BYTES {
            return Err(Refusal::new(
                42209,
                "the schema is larger than the limit of 4 MiB",
            ));
        }
        for reference in &mut content.references {
            let found = self.version(&reference.subject, &reference.version.to_string(), false);
            let problem = |refusal: Refusal| {
                invalid(format!(
                    "the reference `{}`: {}",
                    reference.name, refusal.message
                ))
            };
            reference.version = found.map_err(problem)?.number;
        }
        Ok(content)
    }

    fn validate(self, content: &Content, is_strict: bool) -> Result<(), Refusal> {
        match content.language {
            Language::Avro => match self.catalog.parse(content).map_err(invalid)? {
                schema if is_strict => schema.validate().map_err(invalid),
                _ => Ok(()),
            },
            Language::Json => serde_json::from_str::<Value>(&content.schema)
                .map(drop)
                .map_err(invalid),
            Language::Protobuf if content.normal.is_empty() => Err(invalid("it is empty")),
            Language::Protobuf => Ok(()),
        }
    }

    pub(super) fn register(self, subject: &str) -> Answered {
        if is_in_context(subject) || subject.contains(char::is_control) {
            return Err(Refusal::new(
                42208,
                "a subject has no control characters, and contexts are not supported",
            ));
        }
        let body = self.request.json()?;
        let content = self.content(&body)?;
        let wanted = |name| {
            body.get(name)?
                .as_i64()?
                .try_into()
                .ok()
                .filter(|number: &i32| *number > 0)
        };
        let (wanted_id, wanted_number) = (wanted("id"), wanted("version"));
        let live = self.catalog.versions(subject, false);
        let is_known = |known: &&&Version| {
            known.content.is_same(&content) && wanted_id.is_none_or(|id| id == known.id)
        };
        if let Some(known) = live.iter().rfind(is_known) {
            return Ok(described(known).into());
        }
        let is_import = self.writable(subject)? == Mode::Import;
        if is_import != wanted_id.is_some() {
            let problem = "a request has an id in the mode IMPORT, and only in that mode";
            return Err(Refusal::new(42205, problem));
        }
        self.validate(&content, !is_import)?;
        if !is_import && let Some(problem) = self.conflicts(subject, &content, &live).first() {
            return Err(Refusal::new(
                409,
                format!(
                    "Schema being registered is incompatible with an earlier schema for subject \"{subject}\": {problem}"
                ),
            ));
        }
        let normalize = self.request.flag("normalize") || self.normalizes(subject);
        let (id, content) = self.id_for(content.for_storing(normalize), wanted_id)?;
        let number = self.number_for(subject, wanted_number, is_import)?;
        let mut stored = content.added_to(identity(subject, number, id));
        if let Some(fields) = stored.as_object_mut() {
            fields.insert("deleted".to_owned(), false.into());
        }
        let subject = subject.to_owned();
        Ok(Answer {
            changes: vec![(Key::schema(&subject, number), Some(stored))],
            body: described(&Version {
                subject,
                number,
                id,
                content,
                is_deleted: false,
            }),
        })
    }

    /// The same schema has the same id in every subject.
    fn id_for(self, content: Content, wanted: Option<i32>) -> Result<(i32, Arc<Content>), Refusal> {
        let is_twin = |known: &&Version| {
            known.content.is_same(&content) && wanted.is_none_or(|id| id == known.id)
        };
        if let Some(twin) = self.catalog.all().find(is_twin) {
            return Ok((twin.id, Arc::clone(&twin.content)));
        }
        match wanted.or_else(|| self.catalog.highest_id.checked_add(1)) {
            Some(id) if self.catalog.content(id).is_none() => Ok((id, Arc::new(content))),
            Some(id) => Err(Refusal::new(
                42205,
                format!("id {id} belongs to another schema"),
            )),
            None => Err(Refusal::new(42205, "the registry has no id left")),
        }
    }

    fn number_for(
        self,
        subject: &str,
        wanted: Option<i32>,
        is_import: bool,
    ) -> Result<i32, Refusal> {
        let last = self
            .catalog
            .versions(subject, true)
            .last()
            .map_or(0, |last| last.number);
        let next = last.checked_add(1);
        let is_free = |number: &i32| {
            Some(*number) == next || is_import && self.catalog.version(subject, *number).is_none()
        };
        let number = wanted.or(next).filter(is_free);
        number.ok_or_else(|| {
            Refusal::new(
                42201,
                format!("the version is not free; the subject's last is {last}"),
            )
        })
    }

    /// Tests a schema against one version, or against the ones that the subject's level names.
    pub(super) fn test(self, subject: &str, version: Option<&str>) -> Result<Value, Refusal> {
        let content = self.content(&self.request.json()?)?;
        self.validate(&content, true)?;
        let mut earlier = self.catalog.versions(subject, false);
        if let Some(wanted) = version.filter(|wanted| !(earlier.is_empty() && *wanted == "latest"))
        {
            earlier = vec![self.version(subject, wanted, false)?];
        }
        let messages = self.conflicts(subject, &content, &earlier);
        Ok(if self.request.flag("verbose") {
            json!({ "is_compatible": messages.is_empty(), "messages": messages })
        } else {
            json!({ "is_compatible": messages.is_empty() })
        })
    }

    /// Lists the violations of the subject's level, newest version first.
    fn conflicts(self, subject: &str, new: &Content, earlier: &[&Version]) -> Vec<String> {
        let level = self.level(subject);
        let count = if level.is_transitive {
            earlier.len()
        } else {
            1
        };
        let conflict = |old: &&Version| {
            let problem = self.compare(level, new, &old.content).err()?;
            Some(format!(
                "{} against version {}: {problem}",
                level.name, old.number
            ))
        };
        earlier
            .iter()
            .rev()
            .take(count)
            .filter_map(conflict)
            .collect()
    }

    fn compare(self, level: Level, new: &Content, old: &Content) -> Result<(), String> {
        if !(level.backward || level.forward) || new.is_same(old) {
            return Ok(());
        }
        if (new.language, old.language) != (Language::Avro, Language::Avro) {
            return Err("the schemas differ, and this registry compares only Avro beyond equality; to allow the \
                        change, set the subject's level to NONE"
                .to_owned());
        }
        let (new, old) = (self.catalog.parse(new)?, self.catalog.parse(old)?);
        if level.backward {
            compatibility::check(&new, &old)
                .map_err(|why| format!("the new schema cannot read old data: {why}"))?;
        }
        if level.forward {
            compatibility::check(&old, &new)
                .map_err(|why| format!("the old schema cannot read new data: {why}"))?;
        }
        Ok(())
    }
}

fn invalid(problem: impl std::fmt::Display) -> Refusal {
    Refusal::new(42201, format!("Invalid schema: {problem}"))
}
