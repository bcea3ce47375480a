//! The blocks of `docs/guides/walkthrough.md`, pasted into one shell.

use test_support::free_ports;

use crate::harness::assert_has;
use crate::manual::guides::{Shell, blocks};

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
    let page = test_support::page("docs/guides/walkthrough.md")
        .replace(":9093", &format!(":{}", ports[0]))
        .replace(":9094", &format!(":{}", ports[1]));
    let mut steps = blocks(&page, "sh");
    // The last block stops the services.
    steps.insert(steps.len() - 1, NEXT_HOUR.to_owned());
    let printed = Shell::new().run(&steps).concat();
    assert_has(&printed, "run=000001: 1000 rows");
    assert_has(&printed, "healthy: every offset");
    assert_has(&printed, "run=000002: 1 row");
    assert_has(&printed, "TOPIC_AUTHORIZATION_FAILED");
}
