//! Elects one of several continuous loads in a consumer group at the source.
//!
//! The election only saves work, because the commit keeps concurrent loads exact. So each process loads while it fails.

use std::path::Path;
use std::time::Duration;

use broker_client::consumer::Candidate;
use loader_job::{Job, LoadHealth, LoadOptions};

use crate::failure::Failure;
use crate::stderr;

const RETRY: Duration = Duration::from_secs(5);

/// Takes part in the election until the load is stopped.
pub(super) async fn run(file: &Path, options: &LoadOptions, health: &LoadHealth) {
    let mut logged = None;
    while let Err(failure) = take_part(file, options, health).await {
        health.set_active(true);
        let reason = Some(failure.line());
        if logged != reason {
            tracing::warn!(reason, "the election has failed, so this process loads");
            logged = reason;
        }
        if options
            .stop
            .run_until_cancelled(tokio::time::sleep(RETRY))
            .await
            .is_none()
        {
            return;
        }
    }
}

async fn take_part(file: &Path, options: &LoadOptions, health: &LoadHealth) -> Result<(), Failure> {
    let job = Job::open(file)?;
    let session = job.session();
    let Some(client) = options
        .stop
        .run_until_cancelled(session.client())
        .await
        .transpose()?
    else {
        return Ok(());
    };
    let mut candidate = Candidate::join(&client, &election_group(&job, options));
    let mut last_result = None;
    while let Some(is_elected) = options
        .stop
        .run_until_cancelled(candidate.next_result())
        .await
        .transpose()?
    {
        health.set_active(is_elected);
        if last_result.replace(is_elected) != Some(is_elected) {
            stderr::line(if is_elected {
                "elected to load"
            } else {
                "standing by"
            });
        }
    }
    candidate.withdraw().await;
    Ok(())
}

/// Names the group after what the job loads, so that another job never waits for this one.
fn election_group(job: &Job, options: &LoadOptions) -> String {
    let source = &job.config.source;
    let loaded = [
        job.config.output.dataset.clone(),
        source.topics.join(","),
        source.exclude.join(","),
        options.topic.clone().unwrap_or_default(),
    ];
    format!(
        "logferry.load.{:08x}",
        crc32c::crc32c(loaded.join(";").as_bytes())
    )
}
