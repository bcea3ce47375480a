//! Runs `src/groups.rs` under libFuzzer.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| logferry_fuzz::groups::run(input));
