# shellcheck shell=bash
# The settings for a machine that builds each crate only once. A failed assertion names its line without debug information.
export CARGO_INCREMENTAL=0 CARGO_PROFILE_TEST_DEBUG=false CARGO_PROFILE_TEST_CODEGEN_UNITS=1
# With another number here, cargo would compile the libraries that macros use a second time.
export CARGO_PROFILE_TEST_BUILD_OVERRIDE_CODEGEN_UNITS=1
