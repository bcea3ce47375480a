//! Checks the ticket, the NameNode, and the directories that loads write to.

use std::collections::BTreeSet;

use loader_dataset::DatasetLocation;
use loader_dataset::commit::{admission, run_log};
use loader_dataset::plan::Plan;
use loader_pipeline::dataset::OpenDataset;
use loader_pipeline::error::{Error, Exit};
use loader_pipeline::job::JobConfig;
use loader_pipeline::job::placeholders::{TOPIC, placeholder};
use loader_pipeline::maintenance::export;
use loader_pipeline::run::session::Session;
use loader_pipeline::run::targets::Target;
use loader_store::s3::S3Store;
use loader_store::{HdfsStore, Login, StorePath, Usage};

use super::{CheckResult, Findings};
use crate::failure::Failure;

/// The share of a quota, in percent, from which it is reported as nearly used up.
const NEARLY_FULL: u64 = 90;

/// Checks the ticket and the NameNode. Returns false if the store cannot be used.
pub(super) async fn connection(session: &Session, findings: &mut Findings<'_>) -> bool {
    let job = session.job();
    let hdfs = match session
        .stores()
        .hdfs(
            &job.output
                .dataset
                .replace(placeholder(job).unwrap_or(TOPIC), "topic"),
        )
        .await
    {
        Ok(hdfs) => hdfs,
        Err(error) => return findings.add("store", Err(error.into())),
    };
    let has_secure_hive = job.hive_tables().any(|hive| hive.principal.is_some());
    let needs_ticket = hdfs.as_ref().is_some_and(HdfsStore::uses_kerberos);
    if needs_ticket || has_secure_hive {
        let has_ticket = findings.add("ticket", ticket(job.hadoop.clone()).await);
        if needs_ticket && !has_ticket {
            return false;
        }
    }
    let Some(hdfs) = hdfs else { return true };
    let active = hdfs.active_namenode().await.map_err(Failure::from);
    findings.add(
        "namenode",
        active.map(|address| CheckResult::Fine(format!("{address} is active"))),
    )
}

/// Checks the local directory in which large files wait for their upload, and rows beyond the memory for their turn.
pub(super) fn spill_directory(job: &JobConfig) -> Result<CheckResult, Failure> {
    let directory = job
        .engine
        .spill_dir
        .clone()
        .unwrap_or_else(std::env::temp_dir);
    let Err(error) = tempfile::tempfile_in(&directory) else {
        return Ok(CheckResult::Unused);
    };
    let problem = format!("cannot write to {}: {error}", directory.display());
    let remedy = "set `engine.spill_dir` or TMPDIR to a directory that this user may write to";
    match loader_store::s3::is_bucket_uri(&job.output.dataset) {
        true => Err(Failure::usage(problem).try_this(remedy)),
        false => Ok(CheckResult::Doubtful(format!(
            "{problem}; for large loads, {remedy}"
        ))),
    }
}

async fn ticket(login: Login) -> Result<CheckResult, Failure> {
    let has_keytab = login.keytab.is_some() || std::env::var_os("KRB5_CLIENT_KTNAME").is_some();
    let ticket = tokio::task::spawn_blocking(move || login.ticket())
        .await
        .map_err(|e| Failure::new(Exit::Failed, e))?;
    let ticket = ticket.map_err(|error| {
        let exit = if error.is_in_settings() {
            Exit::Usage
        } else {
            Exit::Unavailable
        };
        let remedy = error.remedy();
        Failure::new(exit, error).try_this(remedy)
    })?;
    let end = jiff::Timestamp::now()
        .as_second()
        .saturating_add_unsigned(ticket.lifetime.as_secs());
    let text = format!(
        "{} until {}",
        ticket.principal,
        crate::text::time(end.checked_mul(1000))
    );
    Ok(match has_keytab {
        true => CheckResult::Fine(format!("{text}, renewed from the keytab")),
        false => CheckResult::Doubtful(format!(
            "{text}; scheduled loads fail after that unless `hadoop.keytab` is set"
        )),
    })
}

/// Probes each dataset, or the directory in which it would be created, and reports the quotas above it.
pub(super) async fn directories(
    session: &Session,
    targets: &[Target],
    findings: &mut Findings<'_>,
) {
    let (mut probed, mut counted) = (BTreeSet::new(), BTreeSet::new());
    for Target { location, .. } in targets {
        let checked = async {
            let place = session.locate(location).await?;
            if let Some(bucket) = place.store.as_bucket() {
                // The datasets of one job differ only in a name, so one stands for all.
                if probed.insert(StorePath::root()) {
                    findings.add("write", probe_bucket(bucket, &place).await);
                }
                return Ok(());
            }
            let directory = nearest(&place).await?;
            if probed.insert(directory.clone()) {
                let uri = place.store.uri(&directory);
                let fine = CheckResult::Fine(format!("wrote, renamed and read a file in {uri}"));
                let written = run_log::probe(&place, &directory).await;
                let written = written.map_err(Error::from);
                findings.add("write", written.map(|()| fine).map_err(Failure::from));
            }
            findings.add("owner", owners(&place).await);
            let Some(hdfs) = session.stores().hdfs(location).await? else {
                return Ok(());
            };
            // The NameNode walks a whole tree to report its quota, so the check stays close to the dataset.
            for above in [
                Some(place.layout.root().clone()),
                place.layout.root().parent(),
            ]
            .into_iter()
            .flatten()
            {
                if directory.starts_with(&above)
                    && above.parent().is_some()
                    && counted.insert(above.clone())
                {
                    findings.add("quota", quota(&hdfs, &above).await);
                }
            }
            Ok::<_, Failure>(())
        };
        if let Err(failure) = checked.await {
            findings.add("write", Err(failure));
        }
    }
}

/// Probes the root of a dataset's export, and compares the planned columns with its Hive table.
pub(super) async fn export(dataset: &OpenDataset, plan: &Plan, findings: &mut Findings<'_>) {
    // A bucket's policy may forbid the search for a directory, and no export can have begun there.
    if dataset.place.is_in_bucket() && dataset.session.job().export.is_none() {
        return;
    }
    let checked = async {
        let inside = nearest(&dataset.place).await?;
        Ok::<_, Failure>(export::check(dataset, plan, &inside).await?)
    };

    match checked.await {
        Ok(found) => {
            let passed = found.passed.into_iter().map(CheckResult::Fine);
            for result in passed.chain(found.warnings.into_iter().map(CheckResult::Doubtful)) {
                findings.add("export", Ok(result));
            }
        }
        Err(failure) => drop(findings.add("export", Err(failure))),
    }
}

/// Checks that this user may load the dataset, and that no other has left anything in it that its owner cannot remove.
async fn owners(place: &DatasetLocation) -> Result<CheckResult, Failure> {
    let checked = async {
        admission::require_usable(place).await?;
        admission::foreign_directories(place).await
    };
    let foreign = checked.await.map_err(Error::from)?;
    let Some((path, user)) = foreign.first() else {
        return Ok(CheckResult::Unused);
    };
    let problem = format!(
        "the dataset's owner cannot remove {}, such as {path}, which belongs to {user}",
        crate::text::counted(foreign.len(), "run")
    );
    Err(Failure::usage(problem).try_this(format!(
        "give all of {} back to its owner with `chown -R`",
        place.layout.root()
    )))
}

async fn probe_bucket(bucket: &S3Store, place: &DatasetLocation) -> Result<CheckResult, Failure> {
    let text = format!("claimed, read, listed and deleted a key in {}", place.uri());
    Ok(
        match bucket
            .probe(
                &place.layout.hidden(),
                &format!("check-{}", uuid::Uuid::new_v4()),
            )
            .await?
        {
            true => CheckResult::Doubtful(format!(
                "{text}; the bucket has versioning, so erased and expired rows stay until a lifecycle rule removes old versions"
            )),
            false => CheckResult::Fine(text),
        },
    )
}

/// Returns the dataset's trash, or the nearest directory above it that exists.
async fn nearest(place: &DatasetLocation) -> Result<StorePath, Failure> {
    let mut directory = place.layout.trash();
    while place.store.stat(&directory).await?.is_none()
        && let Some(parent) = directory.parent()
    {
        directory = parent;
    }
    Ok(directory)
}

async fn quota(hdfs: &HdfsStore, directory: &StorePath) -> Result<CheckResult, Failure> {
    let quota = match hdfs.quota(directory).await {
        Ok(quota) => quota,
        // The probe has shown whether a quota that this user cannot see is used up.
        Err(loader_store::Error::PermissionDenied { .. }) => return Ok(CheckResult::Unused),
        Err(error) => {
            return Ok(CheckResult::Doubtful(format!(
                "the quota of {directory} is unknown: {error}"
            )));
        }
    };
    let limited = |usage: Usage, unit| Some((usage.used, usage.limit?, unit));
    let limits: Vec<_> = [limited(quota.names, "names"), limited(quota.bytes, "bytes")]
        .into_iter()
        .flatten()
        .collect();
    let parts: Vec<String> = limits
        .iter()
        .map(|(used, limit, unit)| format!("{used} of {limit} {unit}"))
        .collect();
    let text = format!("{directory} uses {}", parts.join(" and "));
    let is_nearly_full = limits
        .iter()
        .any(|(used, limit, _)| used.saturating_mul(100) >= limit.saturating_mul(NEARLY_FULL));
    Ok(match limits[..] {
        [] => CheckResult::Unused,
        _ if is_nearly_full => CheckResult::Doubtful(text),
        _ => CheckResult::Fine(text),
    })
}
