//! Lets one of several processes run a `[[mirror]]` table.
//!
//! ```text
//!  reach the source ─► join the table's group at the target ─► stand by ─► elected: copy
//!         ▲                                                                       │
//!         └────────── withdraw ◄── replaced, fenced, or cut off from the source ◄─┘
//! ```
//! The election only avoids needless takeovers. The target's fencing keeps two mirrors from writing at once.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use broker_client::Client;
use broker_client::consumer::Candidate;
use broker_common::causes::in_full;
use mirror::{Board, PartitionStatus, State};
use mirror::{Mirror, OWN_GROUP, Target};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::{ConfiguredMirror, MirrorSettings, RETRY, peers};

/// The pause between two checks that the elected mirror can copy.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The time for which a source may be unusable unnoticed.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs a mirror whenever the group at the cluster of `coordinator` elects it, until `stop`.
pub(super) async fn run<T: Target>(
    table: &ConfiguredMirror,
    target: impl Fn(&Client) -> T + Sync,
    coordinator: &Client,
    stop: CancellationToken,
) {
    let mut logged = None;
    while let Some(Some(mirror)) = stop.run_until_cancelled(table.begin(&target)).await {
        let group = election_group(mirror.source_id(), &table.section);

        table.board.set_source_error(Some(
            logged
                .clone()
                .unwrap_or_else(|| "waiting for the election at the target".to_owned()),
        ));
        let served = Box::pin(take_part(table, mirror, coordinator, &group, &stop)).await;
        let failure = served.err().map(|error| {
            format!(
                "the election in the target's group {group} has failed: {}; {}",
                in_full(&error),
                error.remedy()
            )
        });
        if let Some(reason) = &failure {
            if failure != logged {
                warn!(
                    mirror = table.name,
                    reason, "the mirror cannot copy, retrying"
                );
            }
            table.board.set_source_error(failure.clone());
            stop.run_until_cancelled(sleep(RETRY)).await;
        }
        logged = failure;
    }
}

/// Joins the election, serves at most one term, and withdraws.
async fn take_part<T: Target>(
    table: &ConfiguredMirror,
    mirror: Mirror<T>,
    coordinator: &Client,
    group: &str,
    stop: &CancellationToken,
) -> broker_client::Result<()> {
    let connecting = coordinator.connect_as(peers::client_id(&table.section));
    let Some(client) = stop.run_until_cancelled(connecting).await.transpose()? else {
        return Ok(());
    };
    let mut candidate = Candidate::join(&client, group);

    let served = tokio::select! {
        served = serve(table, mirror, &mut candidate, stop) => served,
        never = compare_files(table, coordinator, group) => match never {},
    };

    table.active_since.lock().get_or_insert_with(Instant::now);
    candidate.withdraw().await;
    client.close().await;
    served
}

async fn compare_files(table: &ConfiguredMirror, coordinator: &Client, group: &str) -> Infallible {
    loop {
        // The election itself reports a coordinator that fails.
        if let Ok(difference) = peers::differing_file(coordinator, group, &table.section).await {
            *table.differing_file.lock() = difference;
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// Stands by until this process is elected, and copies for one term.
async fn serve<T: Target>(
    table: &ConfiguredMirror,
    mirror: Mirror<T>,
    candidate: &mut Candidate,
    stop: &CancellationToken,
) -> broker_client::Result<()> {
    let elected = async {
        while !candidate.next_result().await? {
            if table.active_since.lock().take().is_some() {
                info!(mirror = table.name, "standing by");
            }
        }
        broker_client::Result::Ok(())
    };
    tokio::select! {
        elected = elected => elected?,
        () = source_refuses(table) => return Ok(()),
        () = stop.cancelled() => return Ok(()),
    }
    info!(mirror = table.name, "elected to copy");
    table.board.clear();
    table.board.set_source_error(None);
    *table.active_since.lock() = Some(Instant::now());
    let is_fenced = mirror.fence_probe();
    let reason = tokio::select! {
        () = mirror.run(stop.clone()) => return Ok(()),
        () = replaced(table, candidate) => "another process was elected",
        reason = obstacle(table, is_fenced) => reason,
    };
    warn!(mirror = table.name, reason, "stepping down");
    Ok(())
}

/// Waits until another process is elected. While the election fails, this one goes on copying; a successor would fence it.
async fn replaced(table: &ConfiguredMirror, candidate: &mut Candidate) {
    let mut is_logged = false;
    loop {
        match candidate.next_result().await {
            Ok(true) => is_logged = false,
            Ok(false) => return,
            Err(error) => {
                if !std::mem::replace(&mut is_logged, true) {
                    let reason = in_full(&error);
                    warn!(
                        mirror = table.name,
                        reason, "the election has failed; copying goes on"
                    );
                }
                sleep(RETRY).await;
                candidate.rejoin();
            }
        }
    }
}

/// Waits until a new connection to the source fails, which a standby should not find out only when it is needed.
async fn source_refuses(table: &ConfiguredMirror) {
    loop {
        sleep(SOURCE_TIMEOUT).await;
        let Ok(client) = Client::connect(table.section.client_config()).await else {
            return;
        };
        client.close().await;
    }
}

/// Returns true if the source gives no metadata, or none of its leaders answers.
fn is_cut_off(board: &Board) -> bool {
    let (partitions, is_silent) = (board.all(), |status: &PartitionStatus| {
        matches!(status.state, State::Retrying { .. })
            && status.answered_at.unwrap_or(status.begun_at).elapsed() > SOURCE_TIMEOUT
    });
    board.source_error().is_some() || (!partitions.is_empty() && partitions.values().all(is_silent))
}

/// Waits until two checks in a row find a fault that a new term may end.
async fn obstacle(table: &ConfiguredMirror, is_fenced: impl Fn() -> bool) -> &'static str {
    let mut before = None;
    loop {
        sleep(CHECK_INTERVAL).await;
        let now = is_cut_off(&table.board)
            .then_some("the source is unavailable")
            .or_else(|| is_fenced().then_some("another mirror has taken a topic over"));
        if let Some(lasting) = before.and(now) {
            return lasting;
        }
        before = now;
    }
}

/// Names the group after what the table copies, so that a table with other topics never waits for this one.
pub(crate) fn election_group(source_id: &str, section: &MirrorSettings) -> String {
    let sorted =
        |names: &[String]| Vec::from_iter(BTreeSet::from_iter(names.iter().cloned())).join(",");
    let copied = [
        sorted(&section.topics),
        sorted(&section.exclude),
        section.rename.clone().unwrap_or_default(),
    ]
    .join(";");
    format!(
        "{OWN_GROUP}.{source_id}.{:08x}",
        crc32c::crc32c(copied.as_bytes())
    )
}
