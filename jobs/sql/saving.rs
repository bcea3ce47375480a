//! Saves the result of a statement in a file.

use std::fs::Permissions;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;

use futures::TryStreamExt as _;
use loader_job::failure::Failure;
use loader_sql::{Engine, Settings};
use logferry_common::sql::OutputFormat;

use crate::exactness::Exactness;
use crate::failures::{failure, incomplete, unwritable};
use crate::output::{Encoder, Style};

fn format_of(file: &Path) -> Result<OutputFormat, Failure> {
    let extension = file
        .extension()
        .unwrap_or_default()
        .to_string_lossy()
        .to_lowercase();
    match &*extension {
        "csv" => Ok(OutputFormat::Csv),
        "json" | "jsonl" | "ndjson" => Ok(OutputFormat::Json),
        "parquet" => Ok(OutputFormat::Parquet),
        "arrow" => Ok(OutputFormat::Arrow),
        "txt" => Ok(OutputFormat::Table),
        _ => Err(Failure::usage(format!(
            "the name {} does not show a format",
            file.display()
        ))
        .try_this("end it with .csv, .json, .parquet, .arrow or .txt")),
    }
}

/// Writes all rows, and returns their number. An earlier file of that name is replaced only by a whole result, and
/// only if `is_refused` does not object to the warnings that it has caused.
pub(crate) async fn save(
    mut settings: Settings,
    statement: &str,
    file: &Path,
    style: Style,
    is_refused: impl FnOnce() -> bool,
) -> Result<usize, Failure> {
    let format = format_of(file)?;
    style.check(format)?;
    let cannot_write =
        |error: std::io::Error| Failure::usage(format!("cannot write {}: {error}", file.display()));
    let directory = file
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty());
    // The user's umask applies to this mode, as it does to a redirection in the shell.
    let mut partial = tempfile::Builder::new()
        .permissions(Permissions::from_mode(0o666))
        .tempfile_in(directory.unwrap_or_else(|| Path::new(".")))
        .map_err(cannot_write)?;

    style.configure(format, &mut settings);
    let observer = Arc::clone(&settings.observer);
    let engine = Engine::new(settings).map_err(failure)?;
    let mut answer = engine.query(statement).await.map_err(failure)?;
    let mut encoder =
        Encoder::new(format, answer.schema(), style, usize::MAX).map_err(unwritable)?;

    let mut exactness = Exactness::new(format, style.is_lossless);
    let mut count = 0;
    while let Some(rows) = answer.try_next().await.map_err(failure)? {
        count += rows.num_rows();
        let inexact = exactness.check(&answer, &rows, &*observer);
        partial
            .write_all(&encoder.encode(&rows, inexact, false).map_err(unwritable)?)
            .map_err(cannot_write)?;
    }
    partial
        .write_all(&encoder.finish().map_err(unwritable)?)
        .map_err(cannot_write)?;

    drop(answer);
    if is_refused() {
        return Err(incomplete().concerning(format!("{} was not saved", file.display())));
    }
    partial
        .persist(file)
        .map_err(|failed| cannot_write(failed.error))?;
    Ok(count)
}
