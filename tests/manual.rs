//! The manual as a test: pages are listed in the README, all that they name exists, and they
//! name every key.

#[path = "manual/keys.rs"]
mod keys;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use jobs::config::{BrokerProcess, ClientFile, MirrorProcess};
use loader_pipeline::job::JobConfig;

/// The folders of the repository.
const FOLDERS: [&str; 7] = [".ci", "broker", "docs", "jobs", "loader", "mirror", "tests"];

#[test]
fn pages_are_listed_in_the_readme() {
    let readme = read(Path::new("README.md"));
    let is_listed = |page: &PathBuf| readme.contains(&format!("]({})", page.display()));
    let missing: Vec<_> = pages().filter(|page| !is_listed(page)).collect();
    assert!(missing.is_empty(), "the README does not list {missing:#?}");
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
        let prose = text.split("\n```").step_by(2);
        let links = prose
            .flat_map(|prose| prose.split("](").skip(1))
            .filter_map(|rest| rest.split(')').next());
        for link in links.filter(|link| !link.contains("://") && !resolves(&page, link)) {
            broken.push(format!("{}: {link}", page.display()));
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn paths_in_backticks_exist() {
    let files = repository_files();
    let mut missing = Vec::new();
    for page in pages().chain([PathBuf::from("README.md")]) {
        let spans = code_spans(&read(&page));
        let words = spans.iter().flat_map(|span| span.split_whitespace());
        for path in words.filter_map(repository_path) {
            // A page may leave out the folders above a file, and name a module as `CRATE/MODULE`.
            let module = path.replacen('/', "/src/", 1) + ".rs";
            let mut known = files.iter().flat_map(|file| file.ancestors());
            if !known.any(|known| known.ends_with(path) || known.ends_with(&module)) {
                missing.push(format!("{}: {path}", page.display()));
            }
        }
    }
    assert!(missing.is_empty(), "{missing:#?}");
}

/// Returns the path in a word that names a Rust file, or anything in one of the [`FOLDERS`].
fn repository_path(word: &str) -> Option<&str> {
    let path = word.split(':').next()?;
    let is_in_folder = path
        .split_once('/')
        .is_some_and(|(first, _)| FOLDERS.contains(&first));
    let is_pattern = path.contains(['*', '{', '<', '…']);
    // A failing fuzzer creates this folder.
    let is_output = path == "tests/fuzz/artifacts";
    ((is_in_folder || path.ends_with(".rs")) && !is_pattern && !is_output).then_some(path)
}

#[test]
fn every_mention_of_logferry_docs_names_a_page_or_a_section() {
    let mut queries = BTreeSet::new();
    for file in repository_files() {
        for rest in read(&file).split("logferry docs ").skip(1) {
            let is_in_query =
                |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || " -_./@".contains(c);
            let query = rest.split(|c| !is_in_query(c)).next().unwrap();
            // Flags and placeholders are not queries.
            if query.starts_with(char::is_alphabetic) {
                queries.insert(query.trim_end_matches([' ', '.']).to_owned());
            }
        }
    }
    assert!(queries.contains("job-file"), "{queries:?}");
    assert!(
        queries.remove("dead letter queue"),
        "the help shows a search"
    );
    queries.retain(|query| {
        let mut logferry = Command::new(env!("CARGO_BIN_EXE_logferry"));
        let printed = logferry.args(["docs", query]).output().unwrap();
        !printed.status.success() || printed.stdout.starts_with(b"The best sections")
    });
    assert!(
        queries.is_empty(),
        "`logferry docs` does not find {queries:#?}"
    );
}

#[test]
fn the_page_of_the_job_file_names_every_key() {
    // `[schema]` shares its type with the manifest, in which a load sets these fields.
    let derived = [
        "aliases",
        "file_order",
        "inferred_despite_table",
        "connect_types",
        "source_table",
        "operation",
        "paths",
        "privacy",
        "record_types",
    ];
    let mut keys = keys::of::<JobConfig>();
    keys.retain(|key| {
        !derived
            .iter()
            .any(|field| key.starts_with(&["schema", field]))
    });
    assert!(keys.contains(&vec!["records", "filter", "record_time", "from"]));
    assert_named(&keys, &read(Path::new("docs/reference/job-file.md")));
}

#[test]
fn the_reference_names_every_key_of_brokers_mirrors_and_clients() {
    let keys = [
        keys::of::<BrokerProcess>(),
        keys::of::<MirrorProcess>(),
        keys::of::<ClientFile>(),
    ];
    let reference = pages().filter(|page| page.starts_with("docs/reference"));
    let text: String = reference.map(|page| read(&page)).collect();
    assert_named(&keys.concat(), &text);
}

/// Asserts that the last part of each key stands in backticks.
#[track_caller]
fn assert_named(keys: &[keys::Key], text: &str) {
    let code = code_spans(text).join(" ");
    let named: BTreeSet<_> = code
        .split(|c: char| !c.is_alphanumeric() && !"_-".contains(c))
        .collect();
    let missing = keys
        .iter()
        .filter(|key| !named.contains(key.last().unwrap()));
    let missing: BTreeSet<_> = missing.map(|key| key.join(".")).collect();
    assert!(missing.is_empty(), "the manual lacks the keys {missing:#?}");
}

/// Returns the texts in backticks outside code blocks.
fn code_spans(text: &str) -> Vec<String> {
    let prose = text.split("```").step_by(2);
    let spans = prose.flat_map(|part| part.split('`').skip(1).step_by(2));
    spans.map(str::to_owned).collect()
}

fn read(file: &Path) -> String {
    String::from_utf8_lossy(&fs::read(file).unwrap()).into_owned()
}

fn repository_files() -> Vec<PathBuf> {
    let roots = FOLDERS.into_iter().chain(["README.md"]);
    roots
        .flat_map(|root| files_below(Path::new(root)))
        .collect()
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
        .map(|entry| entry.unwrap().path())
        .filter(|path| !path.ends_with("target"))
        .flat_map(|path| files_below(&path))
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
