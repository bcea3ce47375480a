//! The blocks of `docs/guides/walkthrough.md`, pasted into one shell.

use std::path::Path;
use std::process::{Command, Stdio};

use tempfile::TempDir;
use test_support::free_ports;

use crate::datacentres::blocks_of;
use crate::harness::{assert_has, assert_success, logferry};

/// Ends the script at the first failure, together with its brokers and its mirror.
const PRELUDE: &str = "set -e
trap 'kill $(jobs -p) 2> /dev/null || true' EXIT
PATH=$BINARY_DIR:$PATH
";

/// Loads one more record with the cron line, without the shell's directory and variables. Then tests an ACL.
const NEXT_HOUR: &str = r#"
echo '{"user_id": 0}' | logferry produce page_views -b $live --client-config producer.client.toml
until [ "$(logferry cat page_views -b $offline | wc -l)" = 1001 ]; do sleep 0.2; done
cut -d ' ' -f 6- hourly.cron | (cd / && env -i /bin/sh)
cat load.log
logferry cat page_views -b $live --client-config producer.client.toml 2>&1 || true
"#;

#[test]
fn the_walkthrough_mirrors_and_loads_a_secured_topic() {
    let ports = free_ports(2).unwrap();
    let (live, offline) = (format!(":{}", ports[0]), format!(":{}", ports[1]));
    let words = [(":9093", live.as_str()), (":9094", offline.as_str())];
    let blocks = blocks_of("walkthrough", "sh", &words);
    let (stop, steps) = blocks.split_last().unwrap();
    let script = format!("{PRELUDE}{}{NEXT_HOUR}{stop}", steps.concat());

    let dir = TempDir::new().unwrap();
    let binary = Path::new(logferry().get_program()).canonicalize().unwrap();
    std::os::unix::fs::symlink(binary, dir.path().join("logferry")).unwrap();
    let output = Command::new("timeout")
        .args(["300", "bash", "-c", script.as_str()])
        .env("BINARY_DIR", dir.path())
        .current_dir(dir.path())
        .stdin(Stdio::null())
        .output()
        .unwrap();
    assert_success(&output);
    let printed = String::from_utf8_lossy(&output.stdout);
    assert_has(&printed, "run=000001: 1000 rows");
    assert_has(&printed, "healthy: every offset");
    assert_has(&printed, "run=000002: 1 row");
    assert_has(&printed, "TOPIC_AUTHORIZATION_FAILED");
}
