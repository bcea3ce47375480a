//! The part of `logferry cluster rebalance` that moves logs between the disks of each broker.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::anyhow;
use broker_client::Client;
use broker_client::manage::StoredLog;
use broker_client::protocol::ErrorCode;
use bytesize::ByteSize;
use loader_pipeline::error::Exit;

use super::disks::{Disk, Disks};
use super::progress::{MoveProgress, total_and_slowest};
use super::throttle::Throttle;
use crate::cli::{out, warn};
use crate::failure::Failure;
use crate::text::counted;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const MILLION: u128 = 1_000_000;
/// The difference in fill, in millionths, up to which two disks count as level.
const TOLERANCE: u128 = 100_000;

struct DiskMove<'a> {
    log: &'a StoredLog,
    from: &'a Disk,
    to: &'a Disk,
}

impl std::fmt::Display for DiskMove<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let StoredLog {
            topic, partition, ..
        } = self.log;
        write!(
            f,
            "{topic}-{partition} on broker {}",
            self.to.broker.node_id
        )
    }
}

/// Levels the disks, or only shows the moves. Returns false if none is needed.
pub(super) async fn level(throttle: Throttle<'_>, executes: bool) -> Result<bool, Failure> {
    let client = throttle.client;
    let mut disks = Disks::read_or_warn(client).await?;
    let copies = Vec::from_iter(disks.copies());
    if !copies.is_empty() {
        let logs = counted(copies.len(), "log");
        out::line(&format!("{logs} still moving between disks"))?;
        if !executes {
            return Ok(true);
        }
        for log in copies {
            throttle.apply(&log.topic).await?;
        }
        disks = wait(client, disks.known.len()).await?;
    }

    let moves = plan(&disks.known);
    for one in &moves {
        let [from, to] = [one.from, one.to].map(|disk| &disk.directory.path);
        out::line(&format!(
            "{one}: {from} -> {to}, {}",
            ByteSize(one.log.bytes)
        ))?;
    }
    if executes && !moves.is_empty() {
        execute(throttle, &moves, disks.known.len()).await?;
    }
    Ok(!moves.is_empty())
}

fn plan(disks: &[Disk]) -> Vec<DiskMove<'_>> {
    let mut moves = Vec::new();
    for own in disks.chunk_by(|one, next| one.broker == next.broker) {
        let mut spaces = Vec::from_iter(own.iter().filter_map(|disk| {
            Some(DiskSpace {
                disk,
                total: disk.directory.total_bytes?,
                room: disk.room?,
                logs: disk.logs().map(|log| (log, log.bytes)).collect(),
            })
        }));
        while let Some((log, from, to)) = next_move(&mut spaces) {
            moves.push(DiskMove { log, from, to });
        }
    }
    moves
}

/// A disk as the planned moves leave it.
struct DiskSpace<D, L> {
    disk: D,
    total: u64,
    room: u64,
    /// The logs that have not moved, with their bytes.
    logs: Vec<(L, u64)>,
}

/// Returns the millionths of a disk that cannot be written.
fn fill(total: u64, room: u64) -> u128 {
    u128::from(total.saturating_sub(room)) * MILLION / u128::from(total.max(1))
}

/// Plans the move to the emptiest disk that best relieves the fullest one that it can. Returns its log and both disks.
fn next_move<D: Copy, L>(disks: &mut [DiskSpace<D, L>]) -> Option<(L, D, D)> {
    disks.sort_by_key(|disk| Reverse(fill(disk.total, disk.room)));
    let (target, sources) = disks.split_last_mut()?;
    for source in sources {
        let before = fill(source.total, source.room);
        if before <= fill(target.total, target.room) + TOLERANCE {
            break;
        }

        let fuller_after = |bytes: u64| {
            let of_target = fill(target.total, target.room.checked_sub(bytes)?);
            let of_source = fill(source.total, source.room + bytes);
            // A move that loses most of its relief at the target only swaps the two disks' roles.
            Some(of_target.max(of_source)).filter(|after| 2 * after <= before + of_source)
        };
        let candidates = source.logs.iter().enumerate();
        let best = candidates
            .filter_map(|(at, (_, bytes))| Some((fuller_after(*bytes)?, at)))
            .min();
        if let Some((_, at)) = best.filter(|(after, _)| *after < before) {
            let (log, bytes) = source.logs.swap_remove(at);
            source.room += bytes;
            target.room -= bytes;
            return Some((log, source.disk, target.disk));
        }
    }
    None
}

async fn execute(
    throttle: Throttle<'_>,
    moves: &[DiskMove<'_>],
    disk_count: usize,
) -> Result<(), Failure> {
    let client = throttle.client;
    let topics: BTreeSet<_> = moves.iter().map(|one| &one.log.topic).collect();
    for topic in &topics {
        throttle.apply(topic).await?;
    }
    let begun = begin(client, moves).await;
    let after = wait(client, disk_count).await?;
    for topic in topics {
        throttle.lift(topic).await?;
    }

    let has_log = |place: &Disk, wanted: &StoredLog| {
        let mut same = after.known.iter().filter(|disk| {
            disk.broker.node_id == place.broker.node_id
                && disk.directory.path == place.directory.path
        });
        let is_wanted =
            |log: &StoredLog| log.topic == wanted.topic && log.partition == wanted.partition;
        same.any(|disk| disk.logs().any(is_wanted))
    };
    let mut moved = begun?;
    if let Some(one) = moved.iter().find(|one| has_log(one.from, one.log)) {
        let problem = anyhow!("{one} has not moved to {}", one.to.directory.path);
        return Err(Failure::new(Exit::Partial, problem).try_this(
            "that disk may have filled up; see the broker's log, and repeat the command",
        ));
    }

    // The others were deleted meanwhile.
    moved.retain(|one| has_log(one.to, one.log));
    let bytes = ByteSize(moved.iter().map(|one| one.log.bytes).sum());
    let logs = counted(moved.len(), "log");
    Ok(out::line(&format!(
        "{logs} with {bytes} moved between disks"
    ))?)
}

/// Requests the moves, and returns those whose brokers know the request.
async fn begin<'a>(
    client: &Client,
    moves: &'a [DiskMove<'a>],
) -> Result<Vec<&'a DiskMove<'a>>, Failure> {
    let mut begun = Vec::new();
    for one @ DiskMove { log, to, .. } in moves {
        let request = client.move_log(&to.broker, &log.topic, log.partition, &to.directory.path);
        match request.await {
            Err(error) if matches!(error.root(), broker_client::Error::UnsupportedApi { .. }) => {
                warn(&format!("{one} stays, until that broker is upgraded"));
            }
            // The caller tells a log that has stayed from one that was deleted.
            Err(error)
                if !matches!(
                    error.code(),
                    Some(ErrorCode::ReplicaNotAvailable | ErrorCode::KafkaStorageError)
                ) =>
            {
                return Err(error.into());
            }
            _ => begun.push(one),
        }
    }
    Ok(begun)
}

/// Waits until no log is moving to any of so many disks, and returns those.
async fn wait(client: &Client, disk_count: usize) -> Result<Disks, Failure> {
    let mut progress = MoveProgress::begin();
    let mut last_known = (0, "a log".to_owned());
    loop {
        let disks = Disks::read(client).await?;
        // A broker that restarts is missing for a while, and then takes its moves up again.
        if disks.known.len() >= disk_count {
            match bytes_left(&disks) {
                Some(left) => last_known = left,
                None => return Ok(disks),
            }
        }
        if progress.is_due() {
            let (bytes, slowest) = &last_known;
            progress.report(client, *bytes, slowest).await?;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns the bytes that the copies lack, and names the one that lacks most; `None` if there is no copy.
fn bytes_left(disks: &Disks) -> Option<(u64, String)> {
    let sizes = disks.sizes();
    let mut missing = Vec::new();
    for disk in &disks.known {
        let broker = disk.broker.node_id;
        for copy in disk.directory.logs.iter().filter(|log| log.is_future) {
            let whole = sizes.of(&copy.topic, copy.partition, Some(broker));
            let name = format!(
                "{}-{} to {} of broker {broker}",
                copy.topic, copy.partition, disk.directory.path
            );
            missing.push((whole.saturating_sub(copy.bytes), name));
        }
    }
    total_and_slowest(missing)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the size, the source and the target of each move. Each input gives the size of a disk and the sizes of its logs.
    fn moves(disks: &[(u64, &[u64])]) -> Vec<(u64, usize, usize)> {
        let mut spaces =
            Vec::from_iter(
                disks
                    .iter()
                    .enumerate()
                    .map(|(disk, (total, logs))| DiskSpace {
                        disk,
                        total: *total,
                        room: total - logs.iter().sum::<u64>(),
                        logs: logs.iter().map(|bytes| (*bytes, *bytes)).collect(),
                    }),
            );
        std::iter::from_fn(|| next_move(&mut spaces)).collect()
    }

    #[test]
    fn disks_are_levelled_by_their_fill_with_few_moves() {
        assert_eq!(
            moves(&[(100, &[45, 30, 20, 5]), (100, &[10])]),
            [(45, 0, 1)]
        );
        assert_eq!(moves(&[(100, &[30, 25]), (100, &[50])]), []);
        assert_eq!(moves(&[(100, &[26, 25, 21]), (100, &[])]), [(26, 0, 1)]);
        assert_eq!(moves(&[(1_000, &[250, 250]), (100, &[50])]), []);
    }

    #[test]
    fn a_log_that_fits_nowhere_stays_and_its_neighbours_leave() {
        assert_eq!(
            moves(&[(100, &[90, 6, 4, 0]), (100, &[15])]),
            [(6, 0, 1), (4, 0, 1)]
        );
    }
}
