//! The failure of a statement, with its exit status and remedy.

use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;

use datafusion::arrow::error::ArrowError;
use datafusion::common::{DataFusionError, SchemaError};
use loader_pipeline::error::{Error as LoadError, Exit};
use loader_rows::columns::{OFFSET, REST, VALUE};

use crate::type_names;

/// The number of columns that a remedy lists.
const MAX_LISTED_COLUMNS: usize = 40;
/// The similarity, from 0 to 1, above which a name is suggested in place of another.
const MIN_SIMILARITY: f64 = 0.8;

/// The failure of a statement.
#[derive(Debug, Clone)]
pub struct Error {
    exit: Exit,
    problem: String,
    remedy: Option<String>,
    cause: Option<Arc<dyn std::error::Error + Send + Sync>>,
    pub(crate) retry: Option<Retry>,
}

/// A way in which a statement that has returned no rows may still succeed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Retry {
    /// With the dataset's newest runs.
    Reopen,
    /// With small batches, and joins that can spill.
    SaveMemory,
    /// After a search of all records for the fields that it names.
    Survey,
}

impl Error {
    pub(crate) fn new(exit: Exit, problem: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self {
            exit,
            problem: problem.into(),
            remedy: Some(remedy.into()),
            cause: None,
            retry: None,
        }
    }

    /// Returns a mistake in the statement or the settings.
    pub(crate) fn refused(problem: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self::new(Exit::Usage, problem, remedy)
    }

    pub(crate) fn internal(problem: impl Into<String>) -> Self {
        Self::new(
            Exit::Failed,
            problem,
            "this is a bug in logferry; please report it",
        )
    }

    pub(crate) fn caused_by(self, cause: impl std::error::Error + Send + Sync + 'static) -> Self {
        Self {
            cause: Some(Arc::new(cause)),
            ..self
        }
    }

    pub(crate) fn with_remedy(self, remedy: impl Into<String>) -> Self {
        Self {
            remedy: Some(remedy.into()),
            ..self
        }
    }

    pub(crate) fn with_retry(self, retry: Retry) -> Self {
        Self {
            retry: Some(retry),
            ..self
        }
    }

    /// The exit status of a command that ends with this error.
    #[must_use]
    pub const fn exit(&self) -> Exit {
        self.exit
    }

    /// The suggested fix.
    #[must_use]
    pub fn remedy(&self) -> Option<&str> {
        self.remedy.as_deref()
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.problem)
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(self.cause.as_deref()?)
    }
}

impl From<LoadError> for Error {
    fn from(error: LoadError) -> Self {
        let (exit, remedy) = (error.exit(), error.remedy());
        let (remedy, retry) = match &error {
            LoadError::OffsetsGone { .. } => {
                let repair = remedy.unwrap_or_default();
                let remedy =
                    format!("--no-tail reads the dataset alone; for `logferry load`: {repair}");
                (Some(remedy), None)
            }
            // A load may have taken the deleted records since the tail was planned.
            LoadError::Source(_) if exit == Exit::OffsetsGone => {
                let remedy =
                    "the log was cut or replaced while it was read; run the statement again";
                (Some(remedy.to_owned()), Some(Retry::Reopen))
            }
            LoadError::Source(source) if exit == Exit::Unavailable => {
                (Some(source.remedy().to_owned()), None)
            }
            _ => (remedy, None),
        };
        Self {
            exit,
            problem: "cannot read a table".to_owned(),
            remedy,
            cause: Some(Arc::new(error)),
            retry,
        }
    }
}

impl From<loader_dataset::Error> for Error {
    fn from(error: loader_dataset::Error) -> Self {
        LoadError::from(error).into()
    }
}

impl From<broker_client::Error> for Error {
    fn from(error: broker_client::Error) -> Self {
        LoadError::from(error).into()
    }
}

impl From<ArrowError> for Error {
    fn from(error: ArrowError) -> Self {
        DataFusionError::from(error).into()
    }
}

impl From<Error> for DataFusionError {
    fn from(error: Error) -> Self {
        Self::External(Box::new(error))
    }
}

impl From<DataFusionError> for Error {
    fn from(error: DataFusionError) -> Self {
        let root = error.find_root();
        let message = match root {
            // These name columns, and no types.
            DataFusionError::SchemaError(..) | DataFusionError::SQL(..) => {
                one_line(root, str::to_owned)
            }
            _ => one_line(root, type_names::in_sql),
        };
        match root {
            DataFusionError::External(inner) => match inner.downcast_ref::<Self>() {
                Some(own) => own.clone(),
                None => failed_on_values(&message),
            },
            DataFusionError::SchemaError(error, _) => of_schema(error, message),
            DataFusionError::Plan(_) if message.starts_with("Invalid qualifier") => Self::refused(
                format!("{message} before `.*`"),
                "only a table takes `.*`; name the fields of a struct one by one",
            ),
            DataFusionError::Plan(_)
                if message.starts_with("Cannot infer common argument type") =>
            {
                Self::refused(
                    message,
                    "text goes in single quotes; otherwise cast one side, as in `x::text` or `x::timestamptz`",
                )
                .with_retry(Retry::Survey)
            }
            DataFusionError::NotImplemented(_) => Self::refused(
                format!("the SQL engine lacks a feature: {message}"),
                "phrase the statement in another way",
            ),
            DataFusionError::Plan(_)
                if let Some(name) = message
                    .strip_prefix("Invalid function '")
                    .and_then(|rest| rest.split('\'').next()) =>
            {
                let other = nearest(name, message.split('\'').skip(3).take(1));
                let hint = other
                    .map(|other| format!("did you mean {other}()? "))
                    .unwrap_or_default();
                Self::refused(
                    format!("no such function: {name}"),
                    hint + "`show functions` lists them",
                )
            }
            DataFusionError::Plan(_) | DataFusionError::SQL(..) => Self::refused(
                message,
                "`describe TABLE` lists the columns, and `show functions` the functions",
            ),
            DataFusionError::ResourcesExhausted(_) => Self::refused(
                format!(
                    "the statement needs more memory or spill space than it may use: {message}"
                ),
                "raise --memory, or select fewer rows and columns",
            )
            .with_retry(Retry::SaveMemory),
            DataFusionError::IoError(_) | DataFusionError::ArrowError(..) if is_io(root) => {
                Self::new(
                    Exit::Unavailable,
                    format!("cannot spill rows to local disk: {message}"),
                    "free space in the temporary directory, change --spill-dir, or raise --memory",
                )
            }
            DataFusionError::Internal(_) | DataFusionError::ExecutionJoin(_) => Self::new(
                Exit::Failed,
                format!("the SQL engine failed: {message}"),
                "check the types of the arguments, or phrase the statement in another way",
            ),
            // A literal may have the type of a value that the scan has yet to find.
            _ if message.contains("Cannot cast string")
                && error.to_string().contains("simplify_expressions") =>
            {
                failed_on_values(&message).with_retry(Retry::Survey)
            }
            _ => failed_on_values(&message),
        }
    }
}

/// Returns the unqualified name for which the planner has found no column.
pub(crate) fn unknown_name(error: &DataFusionError) -> Option<&str> {
    match error.find_root() {
        DataFusionError::SchemaError(error, _)
            if let SchemaError::FieldNotFound { field, .. } = &**error
                && field.relation.is_none() =>
        {
            Some(field.name())
        }
        _ => None,
    }
}

fn is_io(error: &DataFusionError) -> bool {
    match error {
        DataFusionError::ArrowError(error, _) => matches!(**error, ArrowError::IoError(..)),
        other => matches!(other, DataFusionError::IoError(_)),
    }
}

/// Returns an error's text without its category, its advice for `DataFusion`'s developers, and line breaks.
fn one_line(error: &DataFusionError, with_names: fn(&str) -> String) -> String {
    let message = match error {
        DataFusionError::Internal(message) => message.into(),
        other => other.message(),
    };
    let lines: Vec<&str> = message.lines().map(str::trim).collect();
    let mut line = with_names(&lines.join(" "));
    line.drain(..line.find("No function matches").unwrap_or(0));
    // Some messages end in a dump of the engine's own structures.
    let dumps = [
        " { ",
        "(Struct(",
        " Struct(",
        "(Field",
        "Column(",
        "TypeSignature",
        "Candidate functions",
    ]
    .iter()
    .filter_map(|mark| line.find(mark));
    match dumps.min().and_then(|at| line.get(..=at)?.rsplit_once(' ')) {
        Some((words, _)) if words.ends_with('.') => words.to_owned(),
        Some((words, _)) => format!("{words} …"),
        None => line,
    }
}

pub(crate) fn no_time(value: &str) -> Error {
    Error::new(
        Exit::Data,
        format!("the statement failed on a value: '{value:.40}' is no time, or is out of range"),
        "write a time as '2026-11-30 13:00:00'; other text needs its pattern, as in to_date(x::text, '%b %d %Y'), and a number its unit, as in to_timestamp_millis(x); `try_cast` gives null instead",
    )
}

fn failed_on_values(message: &str) -> Error {
    let remedy = if message.contains("Error parsing timestamp") {
        "write a time with its seconds, as '2026-11-30 13:00:00'; `try_cast` gives null for other text"
    } else if message.contains("to value of date") {
        "give the pattern, as in to_date(x, '%b %d %Y'); `try_cast` gives null for other text"
    } else if message.contains("not supported for null") {
        "give the null a type, as in `null::double`"
    } else {
        "leave such values out with `where`, `try_cast` or `nullif`; cast integers that overflow to double"
    };
    Error::new(
        Exit::Data,
        format!("the statement failed on a value: {message}"),
        remedy,
    )
}

fn of_schema(error: &SchemaError, message: String) -> Error {
    let SchemaError::FieldNotFound {
        field,
        valid_fields,
    } = error
    else {
        return Error::refused(
            message,
            "qualify the column with its table, or rename it with `as`; if two calls differ only by a cast, cast in a subquery",
        );
    };
    let mut names: Vec<&str> = valid_fields.iter().map(|column| column.name()).collect();
    let is_misqualified = names.contains(&field.name());
    let remedy = match nearest(field.name(), names.iter().copied()) {
        _ if field.name() == "_value" => {
            "only a topic has its raw values; `_record` has all that a job stores of a record"
                .to_owned()
        }
        _ if let Some(name) = names.iter().find(|name| {
            name.split_once('-')
                .is_some_and(|(first, _)| first == field.name())
        }) =>
        {
            format!("did you mean {}?", quoted(name))
        }
        Some(_) if is_misqualified => {
            "check the name before the dot; an alias replaces its table's name".to_owned()
        }
        Some(name) => format!("did you mean {}?", quoted(name)),
        None if names.is_empty() => {
            "text goes in single quotes, and columns need a table after `from`".to_owned()
        }
        None if names.contains(&OFFSET) && names.contains(&VALUE) && !names.contains(&REST) => {
            format!(
                "the records are not JSON objects, so each is whole in `{VALUE}`; split_part({VALUE}, ',', 1) takes a part of text, and Avro or Protobuf needs --registry URL or --schema FILE"
            )
        }
        None => {
            let mut listed = HashSet::new();

            // These characters are in the names of expressions and of hidden columns.
            names.retain(|name| !name.contains(['(', '[', '\0']) && listed.insert(*name));
            names.truncate(MAX_LISTED_COLUMNS);
            format!(
                "text goes in single quotes, grouping keys need --job, and in a stream a new field is `_rest ->> '{}'`; the columns include {}",
                field.name(),
                names.join(", ")
            )
        }
    };
    Error::refused(format!("no such column: {}", field.flat_name()), remedy)
        .with_retry(Retry::Survey)
}

/// Returns the name that `wanted` is most likely a misspelling of.
pub(crate) fn nearest<'a>(wanted: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let wanted = wanted.to_lowercase();
    names
        .map(|name| (strsim::jaro_winkler(&wanted, &name.to_lowercase()), name))
        .filter(|(similarity, _)| *similarity > MIN_SIMILARITY)
        .max_by(|one, other| one.0.total_cmp(&other.0))
        .map(|(_, name)| name)
}

/// Returns a name as a statement must spell it.
pub(crate) fn quoted(name: &str) -> String {
    let is_word = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    if is_word && !name.starts_with(|c: char| c.is_ascii_digit()) {
        return name.to_owned();
    }
    format!("\"{}\"", name.replace('"', "\"\""))
}
