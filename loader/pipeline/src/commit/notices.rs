//! Advisory files for schedulers and for `status`. No load reads them.

use bytes::Bytes;

use super::Place;
use super::take_back::is_taken_back;
use super::trash::throw_away;
use crate::error::Error;
use crate::manifest::Manifest;

/// Copies the claims of a published run to `.logferry/complete/<hour>/<run>` for schedulers. Advisory: the
/// manifest holds them.
pub(crate) async fn write_claims(place: &Place, manifest: &Manifest) {
    for claim in &manifest.complete_hours {
        let directory = place.layout.complete().join(&claim.directory);
        let file = directory.join(&manifest.number.to_string());
        let written = async {
            place.store.mkdirs(&directory).await?;
            place.store.put(&file, Bytes::from_static(b"\n")).await
        };
        match written.await {
            Ok(()) | Err(loader_store::Error::AlreadyExists { .. }) => {}
            Err(error) => {
                tracing::warn!(%error, hour = claim.directory, "cannot write a completeness marker");
            }
        }
    }
    // The run may have been rewound while this load was paused after its rename.
    if !manifest.complete_hours.is_empty()
        && matches!(is_taken_back(place, manifest.number).await, Ok(true))
        && let Err(error) = withdraw_claims(place, manifest).await
    {
        tracing::warn!(%error, "cannot remove the completeness markers of a rewound run");
    }
}

/// Removes the copies of a run's claims, and the directory of each hour that no other run claims.
pub(super) async fn withdraw_claims(place: &Place, manifest: &Manifest) -> Result<(), Error> {
    let name = manifest.number.to_string();
    for claim in &manifest.complete_hours {
        let directory = place.layout.complete().join(&claim.directory);
        let claims = match place.store.list(&directory).await {
            Err(loader_store::Error::NotFound { .. }) => continue,
            listed => listed?,
        };
        let is_alone = claims.iter().all(|claim| claim.name() == name);
        throw_away(
            place,
            &if is_alone {
                directory
            } else {
                directory.join(&name)
            },
        )
        .await?;
    }
    Ok(())
}

/// Records that a load found nothing to do, so that an idle topic does not look like a dead job.
pub(crate) async fn write_looked(place: &Place, now_ms: i64) {
    if let Err(error) = place
        .store
        .replace(&place.layout.looked(), format!("{now_ms}\n").into())
        .await
    {
        tracing::warn!(%error, "cannot record the time of this load");
    }
}

/// Returns the time last recorded by [`write_looked`], if it is readable.
pub(crate) async fn read_looked(place: &Place) -> Option<i64> {
    let text = place.store.read(&place.layout.looked()).await.ok()?;
    std::str::from_utf8(&text).ok()?.trim().parse().ok()
}
