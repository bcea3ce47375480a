# shellcheck shell=bash
# Settings that all ways of running the tests share. A script sources this file in the project's root.

export RUSTC_WRAPPER=${RUSTC_WRAPPER-$PWD/tests/runner/rustc}

# A panic still has its backtrace, but an expected error does not pay for one.
export RUST_LIB_BACKTRACE=${RUST_LIB_BACKTRACE-0}

# The arguments with which `cargo test` starts each test binary through tests/runner/start.
# shellcheck disable=SC2034
through_runner=(--config "target.'cfg(all())'.runner = ['$PWD/tests/runner/start']")
