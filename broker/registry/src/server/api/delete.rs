//! Requests that delete: first softly, which keeps the id readable, then for good.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{ApiCall, ApiError, ApiResponse, ApiResult};
use crate::server::catalog::Version;
use crate::server::records::{CatalogChange, RecordKey};
use crate::subject::{context_of, join};

impl ApiCall<'_> {
    pub(super) fn delete_version(self, subject: &str, wanted: &str) -> ApiResult {
        let is_permanent = self.request.flag("permanent");
        let version = self.version(
            subject,
            wanted,
            is_permanent || wanted.parse::<u32>().is_ok(),
        )?;
        let name = format!("Subject '{subject}' Version {}", version.number);
        check_order(&name, version.is_deleted, is_permanent, [40406, 40407])?;
        let changes = self.deletion(subject, &[version], || {
            let key = RecordKey::schema(subject, version.number);
            let mut value = self.catalog.value(&key).cloned();
            if let Some(fields) = value.as_mut().and_then(Value::as_object_mut) {
                fields.insert("deleted".to_owned(), true.into());
            }
            (key, value)
        })?;
        let body = version.number.into();
        Ok(ApiResponse::new(body, changes))
    }

    pub(super) fn delete_subject(self, subject: &str) -> ApiResult {
        let is_permanent = self.request.flag("permanent");
        let is_deleted = self
            .versions(subject, true)?
            .iter()
            .all(|version| version.is_deleted);
        check_order(
            &format!("Subject '{subject}'"),
            is_deleted,
            is_permanent,
            [40404, 40405],
        )?;
        let versions = self.catalog.versions(subject, is_permanent);
        let changes = self.deletion(subject, &versions, || {
            let last = versions.last().map(|version| version.number);
            let value = json!({ "subject": subject, "version": last });
            let subject = subject.to_owned();
            (RecordKey::DeleteSubject { subject }, Some(value))
        })?;
        let body = versions.iter().map(|version| version.number).collect();
        Ok(ApiResponse::new(body, changes))
    }

    /// Refuses if a schema refers to `version`, other than the ones that are `leaving` with it.
    pub(super) fn refuse_if_referenced(
        self,
        version: &Version,
        with_deleted: bool,
        leaving: &[&Version],
    ) -> Result<(), ApiError> {
        let stays = |user: &&Version| !leaving.iter().any(|other| std::ptr::eq(*other, *user));
        let users = self.referring(version, with_deleted).filter(stays);
        let ids: BTreeSet<_> = users.map(|user| user.id).collect();
        if ids.is_empty() {
            return Ok(());
        }
        let Version {
            subject, number, ..
        } = version;
        let ids = Vec::from_iter(ids);
        Err(ApiError::new(
            42206,
            format!("the schemas {ids:?} refer to version {number} of '{subject}'"),
        ))
    }

    /// The record that keeps the ids of a subject's context used after compaction has removed their versions.
    pub(super) fn highest_id_record(self, subject: &str) -> CatalogChange {
        let context = context_of(subject);
        let subject = (!context.is_empty()).then(|| join(context, ""));
        let value = json!({ "highestId": self.catalog.highest_id(context) });
        (RecordKey::Noop { subject }, Some(value))
    }

    /// Returns the records that delete `versions`; `soft` gives the one for a soft delete.
    fn deletion(
        self,
        subject: &str,
        versions: &[&Version],
        soft: impl FnOnce() -> CatalogChange,
    ) -> Result<Vec<CatalogChange>, ApiError> {
        self.writable(subject)?;
        let is_permanent = self.request.flag("permanent");
        for version in versions {
            // A soft-deleted schema still decodes records, so its references must outlive it.
            self.refuse_if_referenced(version, is_permanent, versions)?;
        }
        let mut changes = Vec::new();
        if is_permanent {
            changes.push(self.highest_id_record(subject));
            changes.extend(
                versions
                    .iter()
                    .map(|version| (RecordKey::schema(subject, version.number), None)),
            );
        } else {
            changes.push(soft());
        }
        if !is_permanent && versions.len() == self.catalog.versions(subject, false).len() {
            let subject = Some(subject.to_owned());
            let settings = [
                RecordKey::Config {
                    subject: subject.clone(),
                },
                RecordKey::Mode { subject },
            ];
            let set = settings
                .into_iter()
                .filter(|key| self.catalog.value(key).is_some());
            changes.extend(set.map(|key| (key, None)));
        }
        Ok(changes)
    }
}

fn check_order(
    name: &str,
    is_deleted: bool,
    is_permanent: bool,
    [twice, early]: [u32; 2],
) -> Result<(), ApiError> {
    match (is_deleted, is_permanent) {
        (true, false) => Err(ApiError::new(
            twice,
            format!("{name} was soft deleted. Set permanent=true to delete permanently"),
        )),
        (false, true) => Err(ApiError::new(
            early,
            format!("{name} was not deleted first before being permanently deleted"),
        )),
        _ => Ok(()),
    }
}
