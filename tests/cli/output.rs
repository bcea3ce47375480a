//! Output for scripts and terminals, and the built-in manual.

use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::{Broker, ends, logferry, write};

#[test]
fn every_change_of_a_topic_prints_json_when_asked() {
    let broker = Broker::start();
    for (command, expected) in [
        (
            "create t",
            json!({"topic": "t", "action": "created", "partition_count": 1}),
        ),
        (
            "grow t --partitions 2",
            json!({"topic": "t", "action": "grown", "partition_count": 2}),
        ),
        (
            "config t --set retention.ms=5 --unset segment.ms",
            json!({
                "topic": "t", "action": "configured",
                "settings": {"retention.ms": "5", "segment.ms": null},
            }),
        ),
        ("delete t", json!({"topic": "t", "action": "deleted"})),
    ] {
        let arguments: Vec<&str> = ["topics", "--json"]
            .into_iter()
            .chain(command.split(' '))
            .collect();
        assert_eq!(broker.ok(&arguments).parse::<Value>().ok(), Some(expected));
    }
}

#[test]
fn one_of_a_kind_is_singular() {
    let broker = Broker::with_topic(&[]);
    assert_eq!(broker.ok(&["topics"]), "t\t1 partition\n");
    assert_eq!(broker.produce("x", "").stdout, b"1 record produced to t\n");
}

#[test]
fn cat_escapes_control_characters_on_a_terminal_only() {
    let broker = Broker::with_topic(&[]);
    let input = ["\u{1b}[1m\u{9b}\tü\n".as_bytes(), b"\xff\n"].concat();
    ends(&broker.produce(&input, ""), 0, &[]);
    assert_eq!(broker.run(&["cat", "t"]).stdout, input);
    let on_terminal = |output: &str| {
        let cat = format!(
            "\"$BINARY\" cat t --brokers {} --output {output}",
            broker.address
        );
        let mut script = Command::new("script");
        script
            .args(["-qec", &cat, "/dev/null"])
            .stdin(Stdio::null());
        script
            .env("BINARY", logferry().get_program())
            .env("SHELL", "/bin/sh");
        String::from_utf8_lossy(&script.output().unwrap().stdout).into_owned()
    };
    assert_eq!(on_terminal("raw"), "\\u{1b}[1m\\u{9b}\tü\r\n\\xff\r\n");
    assert!(on_terminal("json").contains(r#""value":"\u001b[1m\u009b\tü""#));
}

#[test]
fn errors_point_at_pages_that_the_binary_holds() {
    let dir = tempfile::tempdir().unwrap();
    let run = |arguments: &[&str]| {
        logferry()
            .current_dir(&dir)
            .args(arguments)
            .output()
            .unwrap()
    };
    let wrong = write(dir.path(), "wrong.toml", "wrong = 1");
    let listed = String::from_utf8(run(&["docs"]).stdout).unwrap();
    for (command, page) in [("load", "job-file"), ("mirror", "mirror")] {
        ends(
            &run(&[command, &wrong]),
            2,
            &[&format!("`logferry docs {page}`")],
        );
        assert!(
            listed.lines().any(|line| line.starts_with(page)),
            "{listed}"
        );
    }
    for name in ["tools", "docs/reference/tools.md", "tools.md#produce"] {
        assert_eq!(
            run(&["docs", name]).stdout,
            test_support::page("docs/reference/tools.md").as_bytes()
        );
    }
}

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
fn docs_finds_a_flag_that_only_the_help_describes() {
    let listed = docs(&["--iterations"]);
    assert!(
        listed.contains("\n  logferry broker user --help"),
        "{listed}"
    );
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
    for query in ["Kerberos TICKET", "kerbreos tikcet", "(kerberos.*ticket[?"] {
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
