//! Registers schemas.

use std::collections::HashMap;

use broker_avro::framing::SchemaId;
use broker_schema::protobuf::files::imports;
use broker_schema::{Language, SchemaBundle};
use futures::future::BoxFuture;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Error, RegistryClient, escaped};

#[derive(Deserialize)]
struct Registered {
    id: i64,
    subject: Option<String>,
    version: Option<i32>,
}

impl RegistryClient {
    /// Registers an Avro schema under a subject, unless it is there already, and returns its id.
    ///
    /// # Errors
    /// The registry refuses the schema, or gave no usable answer until the deadline.
    pub fn register<'a>(
        &'a self,
        subject: &'a str,
        schema: &'a str,
    ) -> BoxFuture<'a, Result<SchemaId, Error>> {
        Box::pin(async move {
            let registered = self
                .register_one(subject, &json!({ "schema": schema }))
                .await?;
            Ok(SchemaId::Number(registered.id))
        })
    }

    /// Like [`Self::register`] for a schema in any language. Each import of a Protobuf schema is registered under its
    /// own name, as Confluent's serializers do.
    ///
    /// # Errors
    /// Same as [`Self::register`].
    pub fn register_bundle<'a>(
        &'a self,
        subject: &'a str,
        bundle: &'a SchemaBundle,
    ) -> BoxFuture<'a, Result<SchemaId, Error>> {
        Box::pin(async move {
            let mut versions = HashMap::new();
            for (name, text) in bundle.named_references() {
                let body = request(bundle.language, text, &versions);
                let mut registered = self.register_one(name, &body).await?;
                // Before version 8, Confluent's registry gives the version only for a lookup.
                if registered.version.is_none() {
                    registered = self.register_one(name, &body).await?;
                }
                versions.insert(name, registered.version.unwrap_or(-1));
            }
            let registered = self
                .register_one(subject, &request(bundle.language, &bundle.text, &versions))
                .await?;
            Ok(SchemaId::Number(registered.id))
        })
    }

    async fn register_one(&self, subject: &str, body: &Value) -> Result<Registered, Error> {
        self.require_confluent()?;
        let subject = &self.settings.qualified(subject);
        let path = format!("/subjects/{}", escaped(subject));
        // Looking up first needs no right to write. It may find a namesake in another context, whose id is no use.
        let is_own =
            |found: &Registered| found.subject.as_ref().is_none_or(|found| found == subject);
        let mut found = self.http().json(&path, Some(body)).await?.filter(is_own);
        if found.is_none() {
            found = self.http().json(&(path + "/versions"), Some(body)).await?;
        }
        found.ok_or_else(|| Error::Subject {
            subject: subject.to_owned(),
            problem: "the registry did not register the schema".to_owned(),
        })
    }
}

/// Returns the body that registers one text. `versions` are those of the imports that were registered before.
fn request(language: Language, text: &str, versions: &HashMap<&str, i32>) -> Value {
    let imported = match language {
        Language::Avro => return json!({ "schema": text }),
        Language::Protobuf => imports("", text).unwrap_or_default(),
        _ => Vec::new(),
    };
    let reference = |name: &String| {
        Some(json!({ "name": name, "subject": name, "version": versions.get(name.as_str())? }))
    };
    let references: Value = imported.iter().filter_map(reference).collect();
    json!({ "schema": text, "schemaType": language, "references": references })
}
