//! Lists the pages of `logferry docs`, so that the binary includes a new page without a change to the code.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::{env, fs, io};

/// These parts of the manual come first, in the list of pages and in a search.
const ORDER: [&str; 5] = [
    "docs/concepts.md",
    "docs/guides",
    "docs/reference",
    "docs/compatibility.md",
    "docs/performance.md",
];

fn main() -> Result<(), Box<dyn Error>> {
    // Tests start the program many thousand times, and relocating it would take half of each start.
    if env::var_os("CARGO_FEATURE_FAILPOINTS").is_some()
        && env::var("TARGET")?.ends_with("-linux-gnu")
    {
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }

    let mut files = vec![PathBuf::from("tests/cases.md")];
    for dir in ["docs", "jobs/package/systemd"] {
        println!("cargo::rerun-if-changed={dir}");
        collect_files(Path::new(dir), &mut files)?;
    }
    files.sort_by_key(|path| {
        let part = ORDER.iter().position(|part| path.starts_with(part));
        (part.unwrap_or(ORDER.len()), path.with_extension(""))
    });
    let pages: Vec<String> = files.iter().filter_map(|path| page(path)).collect();
    let list = Path::new(&env::var("OUT_DIR")?).join("pages.rs");
    Ok(fs::write(list, format!("&[{}]", pages.join(",\n")))?)
}

/// Adds the files in a directory and its subdirectories.
fn collect_files(dir: &Path, files: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            collect_files(&path, files)?;
        } else {
            files.push(path);
        }
    }
    Ok(())
}

/// Returns the expression for a page's name and text, or `None` for other files, such as an editor's backup.
fn page(path: &Path) -> Option<String> {
    let name = path.file_name()?.to_str()?.trim_end_matches(".md");
    let is_page = ["md", "service", "timer"].contains(&path.extension()?.to_str()?);
    let text = format!(r#"include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/", {path:?}))"#);
    (is_page && !name.starts_with('.')).then(|| format!("({name:?}, {text})"))
}
