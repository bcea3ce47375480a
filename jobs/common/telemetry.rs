//! Log lines on standard error.
//!
//! Logging never fails the work: a line that cannot be written is dropped. Services log through a separate
//! thread, because the reader may stall. Commands log directly, in order with their other output.

use std::io::IsTerminal;

use broker_common::sync::Mutex;
use loader_job::text::printable;
use tracing::level_filters::LevelFilter;
use tracing_appender::non_blocking::WorkerGuard;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};
use tracing_subscriber::{EnvFilter, fmt::writer::BoxMakeWriter};

use crate::stderr;

/// The variable with the filter.
const VARIABLE: &str = "LOGFERRY_LOG";

/// First parts of the targets that our own log lines have.
const OURS: [&str; 11] = [
    "broker_client",
    "broker_log",
    "broker_protocol",
    "broker_server",
    "jobs",
    "loader_dataset",
    "loader_pipeline",
    "loader_sql",
    "loader_store",
    "mirror",
    "mirror_targets",
];

/// The client of Hadoop's key server logs its URLs, which hold a token.
const SILENCED: &str = "hdfs_native::encryption::kms=off";

/// The guard of the logging thread, which ends when the guard is dropped.
static WRITER: Mutex<Option<WorkerGuard>> = Mutex::new(None);

/// The thread that writes log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lines {
    /// The thread that logs.
    Direct,
    /// A separate thread, which drops lines if it cannot keep up.
    Aside,
}

/// Escapes the messages and fields of events and spans, so that an event is one line whatever text it holds.
struct PrintableFields;

impl<'writer> FormatFields<'writer> for PrintableFields {
    fn format_fields<R: RecordFields>(
        &self,
        mut writer: Writer<'writer>,
        fields: R,
    ) -> std::fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&printable(&text))
    }
}

/// Starts logging. `LOGFERRY_LOG` holds a filter such as `info` or `warn,loader_pipeline=debug`; an invalid
/// filter causes a warning, and the default applies. Call [`finish`] before exit to flush the logging thread.
pub fn start(default: &str, lines: Lines) {
    let text = std::env::var_os(VARIABLE).unwrap_or_default();
    let filter = filter(&text.to_string_lossy(), default).unwrap_or_else(|problem| {
        stderr::line(&format!(
            "warning: {VARIABLE}: {problem}; `{default}` is used instead"
        ));
        EnvFilter::new(default)
    });
    let filter = SILENCED
        .parse()
        .into_iter()
        .fold(filter, EnvFilter::add_directive);
    let (writer, guard) = match lines {
        Lines::Direct => (BoxMakeWriter::new(std::io::stderr), None),
        Lines::Aside => {
            let (writer, guard) = tracing_appender::non_blocking(std::io::stderr());
            (BoxMakeWriter::new(writer), Some(guard))
        }
    };
    let logger = tracing_subscriber::fmt()
        .with_ansi(std::io::stderr().is_terminal())
        .fmt_fields(PrintableFields)
        // A module's name helps only to write a filter.
        .with_target(lines == Lines::Aside || !text.is_empty())
        .with_env_filter(filter)
        // The library would print them to standard error, and panic if that is closed.
        .log_internal_errors(false)
        .with_writer(writer);
    // A second start (tests in one process) keeps the first logger.
    drop(logger.try_init());
    *WRITER.lock() = guard;
}

/// Waits up to a second for queued lines. Later lines are dropped.
pub fn finish() {
    drop(WRITER.lock().take());
}

/// Parses a filter. Empty text means the default.
fn filter(text: &str, default: &str) -> Result<EnvFilter, String> {
    if text.trim().is_empty() {
        return Ok(EnvFilter::new(default));
    }
    // Brackets hold names of spans and values of fields, with commas of their own.
    let directives = if text.contains(['[', '{']) {
        text.to_owned()
    } else {
        let each = text.split(',').map(str::trim);
        let each: Vec<&str> = each.filter(|directive| !directive.is_empty()).collect();
        each.iter().try_for_each(|directive| check(directive))?;
        each.join(",")
    };
    let parsed = EnvFilter::builder().parse(directives);
    parsed.map_err(|_| format!("`{text}` is not a filter such as `warn,broker_server=debug`"))
}

/// Accepts a level, one of our targets, or `target=level`. The library reads any other word as a target,
/// which would silence everything.
fn check(directive: &str) -> Result<(), String> {
    let (target, level) = match directive.split_once('=') {
        Some((target, level)) => (target, Some(level)),
        None => (directive, None),
    };
    match level {
        Some(level) if level.parse::<LevelFilter>().is_err() => Err(format!(
            "`{level}` in `{directive}` is not one of the levels off, error, warn, info, debug, trace"
        )),
        Some(_) => Ok(()),
        None if target.parse::<LevelFilter>().is_ok() => Ok(()),
        None if OURS.contains(&target.split("::").next().unwrap_or(target)) => Ok(()),
        None => Err(format!(
            "`{directive}` is neither a level (off, error, warn, info, debug, trace) nor a target with a level, such \
             as `broker_server=debug`"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_that_are_meant_are_taken() {
        for text in [
            "",
            " ",
            "info",
            "WARN",
            "warn, loader_pipeline=debug",
            "broker_server::listener",
            "info,hdfs_native=trace,",
            "off",
            "warn,broker_log[append{partition=3}]=trace",
        ] {
            assert!(filter(text, "warn").is_ok(), "{text}");
        }
        assert_eq!(filter("", "info").unwrap().to_string(), "info");
    }

    #[test]
    fn a_filter_that_would_silence_everything_is_refused() {
        for (text, named) in [
            ("inof", "`inof` is neither a level"),
            ("warn,shout", "`shout` is neither a level"),
            ("a=b=c", "`b=c` in `a=b=c` is not one of the levels"),
            ("broker_server=loud", "`loud` in `broker_server=loud`"),
            ("broker_sever", "`broker_sever` is neither"),
            ("info,a[", "is not a filter"),
        ] {
            let problem = filter(text, "warn").unwrap_err();
            assert!(problem.contains(named), "{text}: {problem}");
        }
    }
}
