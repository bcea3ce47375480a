//! An operator's questions about subjects, for schemas of any type.

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

use super::{ConfluentSchema, Error, RegistryClient, escaped};
use crate::Reference;
use crate::subject::context_of;

/// A subject, and one of its versions as the registry stores it.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct SubjectDescription {
    /// The name, with its context.
    pub subject: String,
    /// The numbers of all its versions.
    pub versions: Vec<u32>,
    /// The compatibility level that applies to it, such as `BACKWARD`.
    pub compatibility: Option<String>,
    /// The number of the described version.
    pub version: Option<u32>,
    /// The id that records carry.
    pub id: Option<i64>,
    /// `AVRO`, `JSON` or `PROTOBUF`.
    pub schema_type: String,
    /// The text of the schema.
    pub schema: String,
    references: Vec<Reference>,
}

impl SubjectDescription {
    /// Returns the name, the subject and the version of each schema that this one refers to.
    pub fn references(&self) -> impl Iterator<Item = (&str, &str, i32)> {
        self.references
            .iter()
            .map(|to| (&*to.name, &*to.subject, to.version))
    }
}

/// The registry's verdict on a schema.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Compatibility {
    /// True if the subject's level allows the schema.
    pub is_compatible: bool,
    /// The violations.
    #[serde(default)]
    pub messages: Vec<String>,
}

impl RegistryClient {
    /// Lists the subjects in order. A configured context limits the list to its own subjects.
    ///
    /// # Errors
    /// The registry gave no usable answer until the deadline.
    pub async fn subjects(&self) -> Result<Vec<String>, Error> {
        self.require_confluent()?;
        let mut names: Vec<String> = self
            .http()
            .json("/subjects", None)
            .await?
            .unwrap_or_default();
        let own = self.settings.qualified("");
        names
            .retain(|name| self.settings.context.is_none() || context_of(name) == context_of(&own));
        names.sort();
        Ok(names)
    }

    /// Describes a version of a subject; `None` is the latest.
    ///
    /// # Errors
    /// There is no such version, or the registry gave no usable answer until the deadline.
    pub async fn describe(
        &self,
        subject: &str,
        version: Option<u32>,
    ) -> Result<SubjectDescription, Error> {
        let subject = self.settings.qualified(subject);
        let versions = self.versions(&subject, version).await?;
        let wanted = version.map_or_else(|| "latest".to_owned(), |number| number.to_string());
        let path = format!("/subjects/{}/versions/{wanted}", escaped(&subject));
        let stored: ConfluentSchema = self.about(&subject, &path, None).await?;
        let path = format!("/config/{}?defaultToGlobal=true", escaped(&subject));
        let config: Value = self.http().json(&path, None).await?.unwrap_or_default();
        Ok(SubjectDescription {
            subject: stored.subject.unwrap_or(subject),
            versions,
            compatibility: config
                .get("compatibilityLevel")
                .and_then(Value::as_str)
                .map(str::to_owned),
            version: stored.version,
            id: stored.id,
            schema_type: stored.schema_type.unwrap_or_else(|| "AVRO".to_owned()),
            schema: stored.schema,
            references: stored.references.unwrap_or_default(),
        })
    }

    /// Tests a schema against one version, or against those that the subject's level names. The schema has the type
    /// and the references of that version, or of the latest. Nothing is registered.
    ///
    /// # Errors
    /// The schema is invalid, or as [`Self::describe`]. A missing subject is an error, although the registry would call
    /// every schema compatible with it.
    pub async fn check(
        &self,
        subject: &str,
        version: Option<u32>,
        schema: &str,
    ) -> Result<Compatibility, Error> {
        let known = self.describe(subject, version).await?;
        let only = version
            .map(|number| format!("/{number}"))
            .unwrap_or_default();
        let path = format!(
            "/compatibility/subjects/{}/versions{only}?verbose=true",
            escaped(&known.subject)
        );
        let body = json!({"schema": schema, "schemaType": known.schema_type, "references": known.references});
        self.about(&known.subject, &path, Some(&body)).await
    }

    /// Returns a subject's versions, which must include `wanted`.
    async fn versions(&self, subject: &str, wanted: Option<u32>) -> Result<Vec<u32>, Error> {
        self.require_confluent()?;
        let path = format!("/subjects/{}/versions", escaped(subject));
        let versions: Vec<u32> = self.about(subject, &path, None).await?;
        match wanted.filter(|wanted| !versions.contains(wanted)) {
            Some(wanted) => Err(Error::Subject {
                subject: subject.to_owned(),
                problem: format!("it has no version {wanted}, only {versions:?}"),
            }),
            None => Ok(versions),
        }
    }

    async fn about<T: DeserializeOwned>(
        &self,
        subject: &str,
        path: &str,
        body: Option<&Value>,
    ) -> Result<T, Error> {
        Box::pin(self.http().json(path, body))
            .await?
            .ok_or_else(|| Error::Subject {
                subject: subject.to_owned(),
                problem: "the registry does not have it".to_owned(),
            })
    }
}
