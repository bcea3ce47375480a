//! `cargo test -p CRATE -p test-features` selects the same features of all libraries as `cargo test --workspace`, but
//! builds only the tests of that crate. `tests/area` and `tests/run` therefore share all that they compile.

fn main() {}
