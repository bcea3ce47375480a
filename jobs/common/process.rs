//! The start and the end of a program.

use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue};
use loader_job::failure::{Failure, Outcome};
use loader_job::text::is_visible;
use tokio::runtime::Builder;

use crate::{stderr, telemetry};

/// Runs a command on a new runtime, and reports its failure.
pub fn run_to_exit(mut runtime: Builder, command: impl Future<Output = Outcome>) -> ExitCode {
    let runtime = match runtime.enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            Failure::from(error)
                .concerning("cannot start the runtime")
                .print();
            return ExitCode::FAILURE;
        }
    };
    let ended = runtime.block_on(command);
    // A call that is blocked on a hung disk or mount must not keep the process alive.
    runtime.shutdown_background();
    telemetry::finish();
    match ended {
        Ok(None) => ExitCode::SUCCESS,
        Ok(Some(exit)) => ExitCode::from(exit.code()),
        Err(failure) => {
            failure.print();
            ExitCode::from(failure.exit().code())
        }
    }
}

/// Exits as clap does, but escapes invisible characters in an argument that clap repeats.
pub fn refuse_arguments(mut error: clap::Error) -> ExitCode {
    let repeated = error.context().filter_map(|(_, value)| match value {
        ContextValue::String(text) => Some(text),
        _ => None,
    });
    if repeated.flat_map(|text| text.chars()).all(is_visible) || !error.use_stderr() {
        error.exit();
    }
    // Without these parts, the text is one sentence and a pointer to --help.
    for part in [ContextKind::Usage, ContextKind::Suggested] {
        error.remove(part);
    }
    let text = error.to_string();
    let (problem, pointer) = text.trim_end().rsplit_once("\n\n").unwrap_or((&text, ""));
    stderr::lines([problem.trim_end(), "", pointer]);
    ExitCode::from(loader_pipeline::error::Exit::Usage.code())
}

/// Raises the open-file limit to its maximum: a broker needs three files per segment, a task one per
/// directory.
pub fn raise_open_file_limit() {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    // If the system refuses, the current limit still applies.
    let _as_it_was = setrlimit(Resource::Nofile, limit);
}
