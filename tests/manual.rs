//! The manual as a test: pages are short and listed in the README, and their links lead somewhere.

#![expect(
    clippy::unwrap_used,
    reason = "a test fails by panicking, in its helpers too"
)]

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// A longer page has two topics.
const MAX_LINES: usize = 300;

#[test]
fn pages_are_short_and_listed_in_the_readme() {
    let readme = fs::read_to_string("README.md").unwrap();
    for page in pages() {
        let lines = fs::read_to_string(&page).unwrap().lines().count();
        let name = page.display();
        assert!(lines <= MAX_LINES, "{name} has {lines} lines");
        assert!(
            readme.contains(&format!("]({name})")),
            "the README does not list {name}"
        );
    }
}

/// `logferry docs` finds a page by its name alone.
#[test]
fn page_names_are_unique_across_folders() {
    let mut names = BTreeSet::new();
    for page in pages() {
        let is_new = names.insert(page.file_name().unwrap().to_owned());
        assert!(is_new, "another page has the name of {}", page.display());
    }
}

#[test]
fn links_lead_to_existing_files_and_headings() {
    let mut broken = Vec::new();
    for page in pages().chain([PathBuf::from("README.md")]) {
        let text = fs::read_to_string(&page).unwrap();
        let links = text
            .split("](")
            .skip(1)
            .filter_map(|rest| rest.split(')').next());
        for link in links.filter(|link| !link.contains("://") && !resolves(&page, link)) {
            broken.push(format!("{}: {link}", page.display()));
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

/// Lists the pages relative to the project's root, where cargo runs this test.
fn pages() -> impl Iterator<Item = PathBuf> {
    let files = files_below(Path::new("docs")).into_iter();
    let pages = files.filter(|file| file.extension().is_some_and(|end| end == "md"));
    pages.chain([PathBuf::from("tests/cases.md")])
}

fn files_below(path: &Path) -> Vec<PathBuf> {
    if !path.is_dir() {
        return vec![path.to_owned()];
    }
    let entries = fs::read_dir(path).unwrap();
    entries
        .flat_map(|entry| files_below(&entry.unwrap().path()))
        .collect()
}

fn resolves(page: &Path, link: &str) -> bool {
    let (file, wanted) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() {
        page.to_owned()
    } else {
        page.with_file_name(file)
    };
    fs::read(target).is_ok_and(|bytes| {
        let text = String::from_utf8_lossy(&bytes);
        let mut headings = text.lines().filter(|line| line.starts_with('#'));
        wanted.is_empty() || headings.any(|heading| anchor(heading) == wanted)
    })
}

/// Returns the anchor that Markdown viewers give to a heading.
fn anchor(heading: &str) -> String {
    let mut anchor = heading
        .trim_start_matches(['#', ' '])
        .to_lowercase()
        .replace(' ', "-");
    anchor.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
    anchor
}
