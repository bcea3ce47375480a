//! Builds that are meant to share their libraries select the same features for them.

use std::collections::BTreeSet;
use std::process::Command;

use serde_json::{Value, json};

/// A package with its mode and profile, and its features.
type Unit = (String, String);

/// Returns what a cargo command would compile, apart from programs.
fn units(command: &str) -> BTreeSet<Unit> {
    // Only the unit graph tells a library from the same crate in a build script. It is unstable, but the toolchain is pinned.
    let output = Command::new(env!("CARGO"))
        .args(command.split(' '))
        .args(["--locked", "-Zunstable-options", "--unit-graph"])
        .env("RUSTC_BOOTSTRAP", "1")
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");

    let graph: Value = serde_json::from_slice(&output.stdout).unwrap();
    (graph["units"].as_array().unwrap().iter())
        .filter(|unit| unit["target"]["kind"] != json!(["bin"]))
        .map(|unit| {
            (
                format!("{} {} {}", unit["pkg_id"], unit["mode"], unit["profile"]),
                unit["features"].to_string(),
            )
        })
        .collect()
}

#[test]
fn the_sql_build_compiles_no_library_of_the_main_build_again() {
    let main = units("build --release -p logferry");
    assert!(main.len() > 300, "only {} units seen", main.len());

    let sql = units("build --release -p logferry-sql");
    let repeated: Vec<_> = sql
        .difference(&main)
        .filter(|(unit, _)| main.iter().any(|(other, _)| other == unit))
        .collect();
    assert!(
        repeated.is_empty(),
        "add the features that only one program selects to jobs/features: {repeated:#?}"
    );
}

#[test]
fn the_tests_of_an_area_compile_nothing_that_the_whole_suite_does_not() {
    let whole = units("test --workspace --features failpoints");
    for package in [
        "broker-protocol",
        "loader-pipeline",
        "loader-sql",
        "logferry",
    ] {
        let area = units(&format!(
            "test -p {package} -p test-features --features failpoints"
        ));
        assert!(area.len() > 10, "only {} units seen", area.len());

        let further: Vec<_> = area.difference(&whole).collect();
        assert!(
            further.is_empty(),
            "add the dependency that selects further features for these to tests/features: {further:#?}"
        );
    }
}
