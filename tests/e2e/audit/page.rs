//! The web page, in headless Chromium. `browser/check.js` checks the console, two widths and the keyboard.

use std::collections::BTreeMap;
use std::path::Path;

use super::*;
use crate::harness::{assert_has, assert_success};
use crate::mirror::wait_for;

const MARKUP: &str = "</script><img src=x onerror=alert(1)><b>";

/// Opens a page, and returns the texts that the script found. `LOGFERRY_TEST_SCREENSHOTS` names a directory for images.
fn browse(url: &str) -> Value {
    let (manifest, lock) = (
        include_str!("browser/package.json"),
        include_str!("browser/package-lock.json"),
    );
    let modules = test_support::node_modules("browser", manifest, lock).unwrap();
    let mut node = Command::new("node");
    node.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/e2e/audit/browser/check.js"));
    node.arg(url)
        .args(std::env::var_os("LOGFERRY_TEST_SCREENSHOTS"));
    let output = node.env("NODE_PATH", modules).output().unwrap();
    assert_success(&output);
    let seen: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(seen["foreign_elements"], 0);
    seen
}

#[test]
fn a_saved_page_shows_the_loss_and_markup_stays_text() {
    let broker = broker_with(&[]);
    let (job, server) = (job(&broker, ""), Server::new(&broker, MARKUP));
    server.send(*PAST_MS, [1, 2, 5]);
    server.count(*PAST_MS, 1..=5);
    Server {
        topic: MARKUP,
        ..server
    }
    .count(*PAST_MS, 1..=1);
    job.load().expect(0);
    let page = job.dir.path().join("page.html");
    audit(&job, &["--html", page.to_str().unwrap()]).expect(65);
    drop(broker);

    let seen = browse(&format!("file://{}", page.display()));
    let hour = jiff::Timestamp::from_millisecond(*PAST_MS)
        .unwrap()
        .strftime("%Y-%m-%d %H:00");
    assert_eq!(seen["red"], json!([format!("t, {hour} UTC: missing")]));
    let details = seen["details"].as_str().unwrap();
    assert_has(details, "dataset\t3\t2\t0\t0\t0\t0");
    assert_has(details, &format!("{MARKUP}, sequences 3-4"));
    let warning = seen["text"]
        .as_str()
        .unwrap()
        .lines()
        .find(|line| line.contains("invalid counts"));
    assert_has(warning.unwrap(), MARKUP);
}

#[test]
fn the_brokers_page_shows_audits_topics_groups_mirrors_and_runs() {
    let live = broker_with(&[]);
    let folder = TempDir::new().unwrap();
    let [saved, foreign] = ["saved.json", "secret.json"].map(|name| folder.path().join(name));
    std::fs::write(&foreign, r#"{"format": "hunter2", "version": "hunter2"}"#).unwrap();
    let admin = format!("127.0.0.1:{}", test_support::free_ports(1).unwrap()[0]);
    let offline = OurBroker::start_with(&[
        (
            "LOGFERRY__MIRROR",
            &format!("[{{brokers=[\"{}\"], topics=[\"t\"]}}]", live.address),
        ),
        ("LOGFERRY__BROKER__ADMIN_LISTEN", &admin),
        (
            "LOGFERRY__BROKER__ADMIN_AUDITS",
            &format!("{:?}", [&saved, &foreign]),
        ),
    ]);
    let job = job(
        &offline,
        &format!(
            "[[audit.upstream]]\nname = 'dc1'\nbrokers = ['{}']\n",
            live.address
        ),
    );
    Server::new(&live, "web/1").send_and_count(*PAST_MS, 1..=50);
    wait_for(&offline, "t", 0, 50);
    job.load().expect(0);
    audit(&job, &["--save", saved.to_str().unwrap()]).expect(0);
    block_on(async {
        let (client, offsets) = (connect(&offline.address).await, BTreeMap::from([(0, 8)]));
        client
            .commit_offsets(MARKUP, &"t".parse().unwrap(), &offsets)
            .await
            .unwrap();
    });

    let seen = browse(&format!("http://{admin}/audit"));
    assert_eq!(seen["red"], json!([]));
    let text = seen["text"].as_str().unwrap();
    assert_has(text, "t\t1\t50\t");
    assert_has(text, &format!("{MARKUP}\tt\t42"));
    assert_has(text, &format!("({})\tt\tfollowing", live.address));
    assert_has(text, &job.dataset);
    assert_has(
        text,
        "secret.json of `broker.admin_audits`: it is not a report",
    );
    assert!(!text.contains("hunter2"));
}
