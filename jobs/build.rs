//! Embeds the pages of `logferry docs`, so that the binary includes a new page without a change to the code.

#[path = "cli/docs/files.rs"]
mod files;

use std::error::Error;
use std::path::Path;
use std::{env, fs};

fn main() -> Result<(), Box<dyn Error>> {
    let is_for_tests = env::var_os("CARGO_FEATURE_FAILPOINTS").is_some();
    let root = env::var("CARGO_MANIFEST_DIR")?;

    // Tests start the program many thousand times, and relocating it would take half of each start.
    if is_for_tests && env::var("TARGET")?.ends_with("-linux-gnu") {
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }

    // An incremental test build prefers the pages in the source tree, so that editing one compiles nothing.
    println!("cargo::rerun-if-env-changed=CARGO_INCREMENTAL");
    if is_for_tests && env::var("CARGO_INCREMENTAL").as_deref() != Ok("0") {
        println!("cargo::rustc-env=MANUAL_SOURCE_TREE={root}");
        // The test of the packages reads this page where there is no source tree.
        println!("cargo::rerun-if-changed=docs/guides/install.md");
    } else {
        for place in files::PLACES {
            println!("cargo::rerun-if-changed={place}");
        }
    }

    let pages = files::read_pages(Path::new(&root))?;
    let list = Path::new(&env::var("OUT_DIR")?).join("pages.rs");
    Ok(fs::write(list, format!("&{pages:?}"))?)
}
