//! The built-in manual and its search.

use crate::{ends, logferry};

/// Returns what `logferry docs` prints for these words.
fn docs(words: &[&str]) -> String {
    let printed = logferry().arg("docs").args(words).output().unwrap();
    ends(&printed, 0, &[]);
    String::from_utf8(printed.stdout).unwrap()
}

#[test]
fn docs_prints_a_page_or_the_help_of_a_command() {
    assert_eq!(
        docs(&["mirror"]),
        test_support::page("docs/reference/mirror.md")
    );
    assert_eq!(docs(&["docs/load/tables.md"]), docs(&["tables"]));
    for command in [&["rewind"][..], &["verify"], &["topics", "create"]] {
        let usage = format!("Usage: logferry {} ", command.join(" "));
        assert!(docs(command).contains(&usage), "{usage}");
    }
    assert!(docs(&["topics", "--help"]).contains("Usage: logferry topics "));
}

/// Returns the arguments that print each section that a search lists.
fn found(query: &str) -> Vec<String> {
    let listed = docs(&[query]);
    let addresses = listed
        .lines()
        .filter_map(|line| line.strip_prefix("  logferry docs "));
    addresses.map(str::to_owned).collect()
}

#[test]
fn docs_finds_settings_flags_codes_problems_and_the_words_of_kafka() {
    for (query, page) in [
        ("max_past", "job-file"),
        ("--accept-gap", "maintenance"),
        ("76", "errors"),
        ("export-behind", "problems"),
        ("min.insync.replicas", "broker"),
        ("dlq", "retry-bad-records"),
        ("rollback", "maintenance"),
        ("s3", "object-storage"),
        ("lag", "tools"),
        ("tail a topic", "tools"),
        ("unknown magic byte", "avro"),
    ] {
        let found = found(query);
        let mut pages = found
            .iter()
            .take(3)
            .filter_map(|address| address.split('/').next());
        assert!(pages.any(|found| found == page), "{query}: {found:?}");
    }
}

#[test]
fn docs_finds_the_remedy_for_a_mishap() {
    for (query, section) in [
        ("connection refused", "errors/error-messages"),
        ("can't connect", "errors/error-messages"),
        ("re-created topic", "maintenance/accepting-a-gap"),
        ("retention expired", "maintenance/accepting-a-gap"),
        ("killed load", "loading/dead-runs"),
        ("deleted a run by accident", "maintenance/lost-runs"),
        ("corrupt file", "maintenance/verify"),
        ("restore deleted topic", "broker-data/a-deleted-topic"),
    ] {
        let found = found(query);
        let is_near_the_top = found.iter().take(3).any(|address| address == section);
        assert!(is_near_the_top, "{query}: {found:?}");
    }
}

#[test]
fn docs_lists_the_commands_that_have_a_flag() {
    for (flag, command, other) in [
        ("--iterations", "broker user", "load"),
        ("--to", "rewind", "load"),
        ("--KEY=id", "produce", "rewind"),
        ("--accept-gap", "load", "mirror resume"),
        ("--brokers", "topics", "verify"),
    ] {
        let listed = docs(&[flag]);
        let has = |command| listed.contains(&format!("\n  logferry {command} --help"));
        assert!(has(command) && !has(other), "{listed}");
    }
}

#[test]
fn docs_lists_only_sections_that_have_a_flag_or_a_variable_as_it_is_written() {
    for name in ["--to", "--follow", "--accept-gap", "LOGFERRY_BROKERS"] {
        let found = found(name);
        assert!(!found.is_empty(), "{name}");
        for address in found {
            assert!(docs(&[&address]).contains(name), "{name}: {address}");
        }
    }
}

#[test]
fn docs_searches_for_the_words_of_a_flag_that_logferry_lacks() {
    assert_eq!(found("--dead-letter"), found("dead letter"));
}

#[test]
fn docs_prints_each_section_that_it_lists() {
    for address in found("lease timeout") {
        let section = docs(&[&address]);
        assert!(
            section.starts_with('#') && section.contains("lease"),
            "{address}"
        );
    }
}

#[test]
fn docs_forgives_spelling_case_and_punctuation() {
    for query in [
        "Kerberos TICKET",
        "kerbreos tikcet",
        "kerb ticket",
        "(kerberos.*ticket[?",
    ] {
        assert_eq!(found(query), found("kerberos ticket"), "{query}");
    }
}

#[test]
fn docs_names_the_words_that_it_leaves_out() {
    assert!(
        docs(&["zzzzzzzz", "lease"])
            .starts_with("The best sections for `lease` (the manual does not mention `zzzzzzzz`)")
    );
}

#[test]
fn docs_without_a_match_suggests_near_words_and_lists_the_pages() {
    for (query, remedy) in [
        ("izeburk", "search for `iceberg`"),
        ("zzzzzzzz", "try: read one"),
        ("", "try: read one"),
        ("*", "try: read one"),
    ] {
        let printed = logferry().args(["docs", query]).output().unwrap();
        ends(&printed, 2, &["does not mention", remedy, "job-file"]);
    }
}

#[test]
fn docs_lists_concepts_and_guides_first() {
    let listed = docs(&[]);
    let mut names = listed.lines().map(|line| line.split(' ').next().unwrap());
    assert_eq!(names.next(), Some("concepts"));
    for name in names.take(std::fs::read_dir("docs/guides").unwrap().count()) {
        assert!(
            std::fs::exists(format!("docs/guides/{name}.md")).unwrap(),
            "{name}"
        );
    }
}

#[test]
fn every_released_page_name_still_prints_a_page() {
    let names = "access-control append-api architecture audit-producers audit avro broker-data \
        broker-metrics broker-security broker building clients cluster columns \
        commit-protocol compatibility contributing datacentres errors faults grouping \
        groups hdfs hive install job-file kerberos kubernetes loading memory \
        mirror-failover mirror-kafka mirror-monitoring mirror monitoring operating reading \
        registry replication takeover tools topics transactions undo yarn \
        zookeeper-consumers cases change-events changelog configuration consumer-groups \
        distributed erasure filters formats load-monitoring maintenance performance questions \
        security sql streams table-protocol tables walkthrough client-tests commands data-paths \
        hdfs-faults";
    for name in names.split_whitespace() {
        let page = docs(&[name]);
        assert!(page.starts_with("# "), "{name}");
        // Only a page answers to a link, so a heading cannot stand in for it.
        assert_eq!(docs(&[&format!("docs/load/{name}.md")]), page);
    }
}

#[test]
fn pages_that_moved_keep_their_names() {
    for (name, page) in [
        ("changelog", "docs/compatibility.md"),
        ("undo", "docs/reference/maintenance.md"),
        ("cases", "tests/cases.md"),
        (
            "logferry-broker.service",
            "jobs/package/systemd/logferry-broker.service",
        ),
    ] {
        let printed = logferry().args(["docs", name]).output().unwrap();
        ends(&printed, 0, &[]);
        assert_eq!(printed.stdout, std::fs::read(page).unwrap(), "{name}");
    }
}
