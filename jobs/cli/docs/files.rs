//! Finds the pages of the manual in a source tree. `build.rs` uses this file too.

use std::path::{Path, PathBuf};
use std::{fs, io};

/// The files and directories that hold pages.
pub(crate) const PLACES: [&str; 3] = ["docs", "jobs/package/systemd", "tests/cases.md"];

/// These parts of the manual come first, in the list of pages and in a search.
const ORDER: [&str; 6] = [
    "docs/concepts.md",
    "docs/guides",
    "docs/reference",
    "docs/compatibility.md",
    "docs/older-upgrades.md",
    "docs/performance.md",
];

/// Returns the name and the text of each page and systemd unit below `root`.
pub(crate) fn read_pages(root: &Path) -> io::Result<Vec<(String, String)>> {
    let mut files = Vec::new();
    for place in PLACES {
        collect_files(root.join(place), &mut files)?;
    }
    files.sort_by_key(|path| {
        let part = ORDER
            .iter()
            .position(|part| path.starts_with(root.join(part)));
        (part.unwrap_or(ORDER.len()), path.with_extension(""))
    });

    let pages = files
        .iter()
        .filter_map(|path| Some((page_name(path)?, path)));
    pages
        .map(|(name, path)| Ok((name.to_owned(), fs::read_to_string(path)?)))
        .collect()
}

/// Adds a file, or the files in a directory and its subdirectories.
fn collect_files(path: PathBuf, files: &mut Vec<PathBuf>) -> io::Result<()> {
    if !path.is_dir() {
        files.push(path);
        return Ok(());
    }
    fs::read_dir(path)?.try_for_each(|entry| collect_files(entry?.path(), files))
}

/// Returns `None` for a file that is no page, such as an image or an editor's backup.
fn page_name(path: &Path) -> Option<&str> {
    let name = path.file_name()?.to_str()?.trim_end_matches(".md");
    let is_page = ["md", "service", "timer"].contains(&path.extension()?.to_str()?);
    (is_page && !name.starts_with('.')).then_some(name)
}
