//! `logferry subjects`

use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use broker_avro::schema::MAX_SCHEMA_BYTES;
use broker_common::saved_text::without_bom;
use broker_registry::client::SubjectDescription;
use clap::{Args, Subcommand};
use loader_pipeline::error::Exit;
use serde_json::json;

use super::out::{self, cell};
use super::{Brokers, formats};
use crate::failure::{Failure, Outcome};

/// List or show a schema registry's subjects, or check a schema's compatibility.
#[derive(Debug, Args)]
#[command(mut_arg("brokers", |unused| unused.hide(true)))]
pub(super) struct Subjects {
    /// URL of the schema registry. Its other settings are in `[registry]` of the client's file.
    #[arg(long, value_name = "URL", global = true)]
    registry: Option<String>,
    #[command(flatten)]
    brokers: Brokers,
    /// Print JSON.
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    what: Option<SubjectsSubcommand>,
}

#[derive(Debug, Subcommand)]
enum SubjectsSubcommand {
    /// List the subjects (the default).
    List,
    /// Show a subject's versions, its compatibility level and one schema.
    Show {
        /// Subject.
        subject: String,
        /// Version to show [default: the latest].
        #[arg(long, value_name = "N")]
        schema_version: Option<u32>,
    },
    /// Check whether a subject's compatibility level allows a schema, without registering it.
    ///
    /// Exits with 65 if it does not. The schema gets the type and the references of the version that `show` shows.
    Check {
        /// Subject.
        subject: String,
        /// Schema file.
        file: PathBuf,
        /// Compare only with this version [default: those that the level names].
        #[arg(long, value_name = "N")]
        schema_version: Option<u32>,
    },
}

impl Subjects {
    pub(super) async fn run(self) -> Outcome {
        let config = formats::registry_config(&self.brokers, self.registry.as_deref())?;
        let registry = config.map(formats::registry_client).ok_or_else(|| {
            Failure::usage("no schema registry is named")
                .try_this("add --registry URL, or `[registry]` to the file of --client-config")
        })?;

        match self.what.unwrap_or(SubjectsSubcommand::List) {
            SubjectsSubcommand::List => {
                let names = registry.subjects().await?;
                out::json_or(self.json, &json!({"subjects": names}), || {
                    out::lines(&names)
                })?;
            }
            SubjectsSubcommand::Show {
                subject,
                schema_version,
            } => {
                let found = registry.describe(&subject, schema_version).await?;
                out::json_or(self.json, &found, || show(&found))?;
            }
            SubjectsSubcommand::Check {
                subject,
                file,
                schema_version,
            } => {
                let schema = read(&file).map_err(|error| {
                    Failure::new(Exit::Usage, error)
                        .concerning(format!("cannot read {}", file.display()))
                        .try_this("name a file that holds one schema")
                })?;
                let verdict = registry
                    .check(&subject, schema_version, without_bom(&schema))
                    .await?;
                out::json_or(self.json, &verdict, || {
                    let is = if verdict.is_compatible {
                        "is"
                    } else {
                        "is not"
                    };
                    out::line(&format!(
                        "{} {is} compatible with {subject}",
                        file.display()
                    ))?;
                    out::lines(
                        verdict
                            .messages
                            .iter()
                            .map(|message| format!("  {message}")),
                    )
                })?;
                return Ok((!verdict.is_compatible).then_some(Exit::Data));
            }
        }
        Ok(None)
    }
}

fn show(found: &SubjectDescription) -> io::Result<()> {
    out::line(&format!(
        "subject {}: versions {:?}, compatibility {}",
        found.subject,
        found.versions,
        cell(found.compatibility.as_ref())
    ))?;
    out::line(&format!(
        "version {}: id {}, {}",
        cell(found.version),
        cell(found.id),
        found.schema_type
    ))?;
    for (name, subject, version) in found.references() {
        out::line(&format!("reference {name}: version {version} of {subject}"))?;
    }
    out::lines(found.schema.lines())
}

fn read(file: &Path) -> io::Result<String> {
    let mut text = String::new();
    std::fs::File::open(file)?
        .take(MAX_SCHEMA_BYTES as u64 + 1)
        .read_to_string(&mut text)?;
    if text.len() > MAX_SCHEMA_BYTES {
        return Err(io::Error::other("it exceeds the limit for a schema, 4 MiB"));
    }
    Ok(text)
}
