//! Masks reach into packed structures and hold on log lines with further fields, or the load names the field.

use std::path::Path;

use serde_json::{Value, json};

use super::lines::COMMON;
use super::privacy::{MARK, assert_loads_nothing_private, everything_below, private_job};
use super::{between, client, json_lines, python_program};
use crate::avro::REJECT;
use crate::harness::{Loaded, OurBroker};

fn unopened(loaded: &Loaded) -> Vec<(String, u64)> {
    let names = loaded.manifest()["untaken"]["unopened_values"].as_object();
    let count = |(name, tally): (&String, &Value)| (name.clone(), tally["count"].as_u64().unwrap());
    names.into_iter().flatten().map(count).collect()
}

#[test]
fn each_of_a_thousand_packed_values_is_masked_or_its_field_is_named() {
    let records = json_lines(&mut python_program("packed.py"));
    let records = records.as_array().unwrap();
    let broker = OurBroker::holding(records);
    let fields = records[..20]
        .iter()
        .map(|record| record.as_object().unwrap().keys().next_back().unwrap());
    let mut closed: Vec<_> = fields.filter(|field| !field.starts_with("open_")).collect();
    closed.sort();
    let declared = "[schema]\nrest_column = 'rest'\ncolumns = [{name = 'open_base64', type = 'binary'}, {name = 'open_json', type = 'json'}]";
    for (columns, decoded) in [("", "from_base64(open_base64)"), (declared, "open_base64")] {
        let job = private_job(&broker, "", &format!("mask = ['*.email']\n{columns}"));
        let loaded = job.load().expect(0);
        loaded.warns(&["cannot open", "`gzip`", "mask or exclude those too"]);
        let expected: Vec<_> = closed.iter().map(|field| ((*field).clone(), 50)).collect();
        assert_eq!(unopened(&loaded), expected);

        let advised = private_job(
            &broker,
            "",
            &format!("mask = ['*.email']\nexclude = {closed:?}\n{columns}"),
        );
        assert_loads_nothing_private(&advised);
        let stored = advised
            .select(&format!(
                "decode({decoded}), columns(* exclude open_base64)::text"
            ))
            .to_string();
        assert!(!stored.contains(MARK));
        assert_eq!(stored.matches("visible").count(), 400);
    }
}

#[test]
fn a_path_leads_into_json_text_and_gives_the_same_hash() {
    let details = json!({"email": MARK, "card": MARK, "n": 1}).to_string();
    let broker = OurBroker::holding(&[json!({"email": MARK, "details": details})]);
    let job = private_job(
        &broker,
        "",
        "mask = ['email', 'details.email']\nexclude = ['details.card']",
    );
    assert_loads_nothing_private(&job);
    assert_eq!(
        job.select("(details ->> 'email') = email, json_keys(details)"),
        json!([[true, ["email", "n"]]])
    );
}

#[test]
fn binary_data_is_named_until_the_job_declares_it_public() {
    let broker = OurBroker::holding(&[json!({"email": "a", "photo": "/9j/"})]);
    for (public, warns) in [("", true), ("public = ['photo']", false)] {
        let rules = format!(
            "mask = ['*.email']\n{public}\n[schema]\ncolumns = [{{name = 'photo', type = 'binary'}}]"
        );
        let loaded = private_job(&broker, "", &rules).load().expect(0);
        assert_eq!(unopened(&loaded), [("photo".to_owned(), 1)]);
        assert_eq!(loaded.stderr.contains("privacy.public"), warns);
    }
    let rules = "mask = ['*.email']\n[limits]\nmax_untaken = {unopened_values = 0}";
    broker.add(&[json!({"query": "email=a"})]);
    private_job(&broker, "", rules)
        .load()
        .expect(65)
        .says(&["`query`"]);
}

#[test]
fn a_field_with_the_name_of_a_private_one_is_named_also_in_a_later_run() {
    let broker = OurBroker::holding(&[json!({"data": {"email": "a"}})]);
    let job = private_job(&broker, "", "mask = ['data.email']");
    job.load().expect(0);
    let update =
        [json!({"data": {"email": "b"}, "old": {"email": "a"}, "raw": r#"{"Email":"c"}"#})];
    broker.add(&update);
    job.load()
        .expect(0)
        .warns(&["are stored: `old.email`, `raw.Email`;"]);
    job.edit("mask =", "public = ['old.email', 'raw']\nmask =");
    broker.add(&update);
    assert!(!job.load().expect(0).stderr.contains("are stored"));
}

#[test]
fn none_of_a_thousand_addresses_moves_out_of_a_masked_client() {
    let starts = [
        "IP - -",
        "IP:4711 - ada lovelace",
        "shop.example:80 IP - -",
        "shop.example IP - ada",
        "shop.example IP -",
        "- IP - -",
        "10.0.0.1, IP - -",
        "10.0.0.1 - IP - -",
        "Oct 10 13:55:36 web nginx: IP - -",
        "2025-10-10T13:55:36Z stdout F IP - -",
    ];
    let line = |number: usize| {
        let start =
            starts[number % 10].replace("IP", &format!("198.51.{}.{}", number / 250, number % 250));
        COMMON.replace("192.0.2.1 - ada", &start) + r#" "-" "curl""#
    };
    let broker = OurBroker::holding(&(0..1_000).map(line).collect::<Vec<_>>());
    let job = private_job(
        &broker,
        &format!("format = 'combined_log'\n{REJECT}"),
        "mask = ['client']",
    );
    let loaded = job.load().expect(0);
    assert!(!(everything_below(Path::new(&job.dataset)) + &loaded.stderr).contains("198.51."));
    assert_eq!(loaded.rows(), 200);

    broker.add(&[line(0) + r#" "198.51.100.7, 10.0.0.1""#, line(0) + " 0.003"]);
    assert_eq!(unopened(&job.load().expect(0)), [("extra".to_owned(), 1)]);
}

#[test]
fn a_log_of_virtual_hosts_is_not_taken_for_another_and_the_manuals_pattern_reads_it() {
    let broker = OurBroker::holding(&[format!(r#"shop.example:80 {COMMON} "-" "curl""#)]);
    let init = client(&broker, &["init", "t", "-o", "-"]).output().unwrap();
    assert!(!init.status.success() && super::stderr(&init).contains("regex"));
    let page = test_support::page("docs/reference/formats.md");
    let records = between(
        page.split_once("vhost_combined").unwrap().1,
        "[records]",
        "```",
    );
    let job = private_job(&broker, records, "mask = ['client']");
    job.load().expect(0);
    assert_eq!(
        job.select("host, length(client), status, year(time)"),
        json!([["shop.example", 64, 200, 2025]])
    );
}

#[test]
fn a_further_field_does_not_move_a_masked_host_unnoticed() {
    let line = |extra| format!("Oct  1 00:00:15 {extra}198.51.100.7 su[12]: it failed");
    let broker =
        OurBroker::holding(&["", "CET ", "2025 ", "UTC ", "<auth.info> ", "relay "].map(line));
    let job = private_job(
        &broker,
        &format!("format = 'bsd_syslog'\n{REJECT}"),
        "mask = ['host']",
    );
    let loaded = job.load().expect(0);
    assert_eq!(
        (loaded.rows(), unopened(&loaded)),
        (2, vec![("message".to_owned(), 1)])
    );
}

#[test]
fn keys_beside_escapes_and_in_cut_or_embedded_base64_are_named() {
    let broker = OurBroker::holding(&[json!({
        "a": r"x\u0026email=1", "b": "\u{1b}[3memail\u{1b}[0m=1", "c": "/confirm/u/eyJlbWFpbCI6ImFkYUBiIn0", "d": "eyJlbWFpbCI6ImFkYUBiI",
        "email": "x", "e": {"ada@b.org": "email\t=1"},
    })]);
    let loaded = private_job(&broker, "", "mask = ['*.email']\npublic = ['*.A']")
        .load()
        .expect(0);
    assert_eq!(
        unopened(&loaded),
        ["a", "b", "c", "d", "e"].map(|path| (path.to_owned(), 1))
    );
    loaded.warns(&[": `b`, `c`"]);
    private_job(&broker, "", "mask = ['email']")
        .load()
        .expect(0)
        .warns(&["are stored: `a`, `b`"]);
}

#[test]
fn an_address_beside_punctuation_is_counted() {
    let broker = OurBroker::holding(
        &["from 10.1.2.3: 11: Bye", "from 10.1.2.3.", "ip:10.1.2.3"]
            .map(|message| format!("Oct  1 00:00:15 web sshd[12]: {message}")),
    );
    let loaded = private_job(&broker, "format = 'bsd_syslog'", "mask = ['host']")
        .load()
        .expect(0);
    assert_eq!(unopened(&loaded), [("message".to_owned(), 3)]);
}
