//! A deleted topic returns from its dataset onto three brokers.

use std::process::Command;

use anyhow::{Result, ensure};

use crate::brokers::{Broker, Host, Settings, addresses, binary};
use crate::view;

const LOAD_MORE: &str =
    "for p in 0 1 2; do seq 100 | $0 produce t -p $p; done; $0 load t.toml --create";
const RECORDS: &str = "$0 cat t --output json | sort";

#[tokio::test(flavor = "multi_thread")]
async fn a_restored_topic_survives_a_failover_and_its_job_continues() -> Result<()> {
    let settings = Settings {
        zookeeper: test_support::zookeeper().address(),
        broker: String::new(),
        cluster: "session_timeout = '4s'".to_owned(),
        disk_bytes: 256 << 20,
    };
    let mut brokers = Broker::prepare_all(Host::loopback()?, &settings)?;
    brokers.iter_mut().try_for_each(Broker::start)?;
    let (addresses, directory) = (addresses(&brokers), tempfile::tempdir()?);
    let shell = |script: &str| {
        let output = Command::new("sh")
            .args(["-ec", script])
            .arg(binary())
            .current_dir(&directory)
            .env("LOGFERRY_BROKERS", addresses.join(","))
            .output()?;
        ensure!(output.status.success(), "{script}: {output:?}");
        Ok(String::from_utf8(output.stdout)?)
    };
    let mut load_around_a_failover = async || {
        view::healed(&addresses).await?;
        shell(LOAD_MORE)?;
        brokers[0].kill()?;
        brokers[0].start()?;
        view::healed(&addresses).await?;
        shell(LOAD_MORE)
    };
    view::healed(&addresses).await?;
    view::create_topic(&addresses[0], "t", 3, &[]).await?;
    view::healed(&addresses).await?;
    shell("seq 1 | $0 produce t; $0 init t --format raw")?;
    load_around_a_failover().await?;
    let before = shell(RECORDS)?;
    shell("$0 topics delete t")?;
    view::healed(&addresses).await?;
    shell("$0 restore t.toml")?;
    ensure!(before.lines().count() == 601 && shell(RECORDS)? == before);
    load_around_a_failover().await?;
    let report: serde_json::Value = shell("$0 verify t.toml --json")?.parse()?;
    ensure!(report["counts"]["rows"] == 1_201, "{report}");
    Ok(())
}
