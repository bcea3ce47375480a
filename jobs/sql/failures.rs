//! Turns the errors of a statement into the program's failures.

use std::io;

use loader_job::failure::Failure;
use loader_pipeline::error::Exit;
use loader_sql::arrow::error::ArrowError;

pub(crate) fn failure(error: loader_sql::Error) -> Failure {
    let remedy = error.remedy().map(str::to_owned);
    let failure = Failure::new(error.exit(), error);
    remedy.into_iter().fold(failure, Failure::try_this)
}

pub(crate) fn unwritable(error: ArrowError) -> Failure {
    let (exit, remedy) = match error {
        ArrowError::CastError(_) => (
            Exit::Data,
            "leave such values out with `where`, or cast the column to bigint",
        ),
        _ => (Exit::Usage, "cast the column, or choose another --output"),
    };
    Failure::new(exit, error)
        .concerning("cannot express the result in this format")
        .try_this(remedy)
}

/// The failure of `--strict`.
pub(crate) fn incomplete() -> Failure {
    Failure::new(Exit::Partial, io::Error::other("the answer is incomplete"))
        .try_this("follow the warnings above, or leave out --strict")
}
