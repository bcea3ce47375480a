//! Gives a broker a wall clock and a boot id that follow files. Its monotonic clock stays right.

use std::fs;

use anyhow::Result;

use crate::brokers::Broker;

/// Covers the kernel's boot id with the file `$0`, in a mount namespace of the broker's own.
const OWN_BOOT_ID: &str = r#"mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@""#;

/// Applies to the broker's future processes. The clock's error begins at 0.
pub(super) fn install(broker: &mut Broker) -> Result<()> {
    let library = test_support::clock::faketime_library()?;
    let file = broker.folder().join("clock");
    let boot_id = broker.folder().join("boot_id").display().to_string();
    let unshare = ["unshare", "--mount", "sh", "-c", OWN_BOOT_ID, &boot_id];
    broker.host.enter.extend(unshare.map(str::to_owned));
    broker.host.enter.extend([
        "env".to_owned(),
        format!("LD_PRELOAD={}", library.display()),
        format!("FAKETIME_TIMESTAMP_FILE={}", file.display()),
        "FAKETIME_CACHE_DURATION=1".to_owned(),
        "FAKETIME_DONT_FAKE_MONOTONIC=1".to_owned(),
        "NO_FAKE_STAT=1".to_owned(),
    ]);
    reboot(broker)?;
    set_clock(broker, 0)
}

/// Changes the boot id, from which the broker concludes that the page cache is gone.
pub(super) fn reboot(broker: &Broker) -> Result<()> {
    let id = uuid::Uuid::new_v4();
    Ok(fs::write(
        broker.folder().join("boot_id"),
        format!("{id}\n"),
    )?)
}

/// Sets the clock's error, which applies within two seconds. The rename hides a partial number from the broker.
pub(super) fn set_clock(broker: &Broker, seconds: i64) -> Result<()> {
    let new = broker.folder().join("clock.new");
    fs::write(&new, format!("{seconds:+}\n"))?;
    Ok(fs::rename(new, broker.folder().join("clock"))?)
}
