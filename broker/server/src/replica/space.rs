//! Reserves free disk space, so that a full disk refuses appends while everything else keeps working.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicI64, Ordering},
    },
    time::Duration,
};

use broker_common::sync::Mutex;
use tracing::{info, warn};

/// Maximum interval between measurements during appends, since other processes also write to the disk.
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);

/// The free bytes above the floor below which a member's disk counts as full, unless it has refused a larger append.
const FULL_BELOW_BYTES: u64 = 2 << 20;
/// The further bytes that a full disk needs to count as free again.
const HYSTERESIS_BYTES: u64 = 6 << 20;

/// Appends would leave less than the floor.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "only {free} bytes are free on the disk of {directory}, and min_free_bytes reserves {floor}; delete topics or records, \
     or free up space"
)]
pub(crate) struct DiskFull {
    directory: Arc<str>,
    /// Free when last measured.
    free: u64,
    /// To be kept free.
    floor: u64,
}

/// A byte allowance, renewed by measuring the free space.
#[derive(Debug)]
pub(crate) struct DiskSpace {
    directory: Arc<str>,
    floor: u64,
    left: AtomicI64,
    /// The monotonic time of the last measurement.
    measured: Mutex<Option<Duration>>,
    /// True if the last append was refused.
    refuses: AtomicBool,
    largest_refused: AtomicI64,
}

impl DiskSpace {
    /// Keeps `floor` bytes free; 0 disables the check.
    pub(crate) fn new(directory: Arc<str>, floor: u64) -> Self {
        Self {
            directory,
            floor,
            left: AtomicI64::new(0),
            measured: Mutex::new(None),
            refuses: AtomicBool::new(false),
            largest_refused: AtomicI64::new(0),
        }
    }

    pub(crate) fn directory(&self) -> &str {
        &self.directory
    }

    pub(crate) const fn floor(&self) -> u64 {
        self.floor
    }

    /// Takes `bytes` out of the allowance at `now`, by the monotonic timer. `measure` gives the free bytes,
    /// `None` where that is unknown, which allows anything.
    pub(crate) fn take(
        &self,
        bytes: usize,
        now: Duration,
        measure: impl FnOnce() -> Option<u64>,
    ) -> Result<(), DiskFull> {
        if self.floor == 0 {
            return Ok(());
        }
        let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
        let left = self
            .left
            .fetch_sub(bytes, Ordering::AcqRel)
            .saturating_sub(bytes);
        let mut measured = self.measured.lock();
        let fresh = measured.is_some_and(|at| now.saturating_sub(at) < MEASURE_INTERVAL);
        if left >= 0 && fresh {
            return Ok(());
        }
        let Some(free) = measure() else { return Ok(()) };
        let above = i64::try_from(free.saturating_sub(self.floor)).unwrap_or(i64::MAX);
        self.left
            .store(above.saturating_sub(bytes).max(0), Ordering::Release);
        *measured = Some(now);
        let floor = self.floor;
        let taken = if above < bytes || free < floor {
            self.largest_refused.fetch_max(bytes, Ordering::AcqRel);
            Err(DiskFull {
                directory: Arc::clone(&self.directory),
                free,
                floor,
            })
        } else {
            Ok(())
        };
        self.log_change(&taken);
        taken
    }

    /// Returns true if a disk with these free bytes should lead no partition.
    pub(crate) fn is_full(&self, free: u64, was_full: bool) -> bool {
        let needed =
            FULL_BELOW_BYTES.max(self.largest_refused.load(Ordering::Acquire).unsigned_abs());
        free.saturating_sub(self.floor) < needed + u64::from(was_full) * HYSTERESIS_BYTES
    }

    /// Logs when appends start and stop being refused.
    fn log_change(&self, taken: &Result<(), DiskFull>) {
        let refused = self.refuses.swap(taken.is_err(), Ordering::AcqRel);
        match taken {
            Err(full) if !refused => warn!(%full, "disk space is low: refusing records"),
            Ok(()) if refused => info!(
                directory = self.directory(),
                "disk space is available again: accepting records"
            ),
            Ok(()) | Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(1);

    #[test]
    fn appends_are_refused_below_the_floor_and_taken_again_above_it() {
        let space = DiskSpace::new("/logs".into(), 100);
        assert_eq!(space.take(10, NOW, || Some(120)), Ok(()));
        // Within the allowance, the disk is not measured again.
        assert_eq!(space.take(10, NOW, || unreachable!("asked again")), Ok(()));
        assert_eq!(
            space.take(1, NOW, || Some(100)),
            Err(DiskFull {
                directory: "/logs".into(),
                free: 100,
                floor: 100
            })
        );
        assert_eq!(
            space.take(1, NOW, || Some(99)),
            Err(DiskFull {
                directory: "/logs".into(),
                free: 99,
                floor: 100
            })
        );
        assert_eq!(space.take(1, NOW, || Some(101)), Ok(()));
    }

    #[test]
    fn a_disk_below_the_floor_is_reported_before_the_first_append() {
        let space = DiskSpace::new("/logs".into(), 100);
        assert!(space.take(0, NOW, || Some(99)).is_err());
        assert!(space.refuses.load(Ordering::Acquire));
        assert_eq!(space.take(1, NOW, || Some(101)), Ok(()));
        assert!(!space.refuses.load(Ordering::Acquire));
    }

    #[test]
    fn no_floor_and_an_unknown_disk_allow_everything() {
        assert_eq!(
            DiskSpace::new("/logs".into(), 0).take(usize::MAX, NOW, || Some(0)),
            Ok(())
        );
        assert_eq!(
            DiskSpace::new("/logs".into(), 1).take(usize::MAX, NOW, || None),
            Ok(())
        );
    }
}
