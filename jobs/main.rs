//! The `logferry` binary: parse, configure, run, exit code. The rest is in the library.

mod split_allocator;

use std::process::ExitCode;

fn main() -> ExitCode {
    jobs::cli::main()
}
