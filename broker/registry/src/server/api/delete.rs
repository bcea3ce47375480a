//! Requests that delete: first softly, which keeps the id readable, then for good.

use serde_json::{Value, json};

use super::{Answer, Answered, Call, Refusal};
use crate::server::catalog::Version;
use crate::server::records::{Change, Key};

impl Call<'_> {
    pub(super) fn delete_version(self, subject: &str, wanted: &str) -> Answered {
        let is_permanent = self.request.flag("permanent");
        let version = self.version(
            subject,
            wanted,
            is_permanent || wanted.parse::<u32>().is_ok(),
        )?;
        let name = format!("Subject '{subject}' Version {}", version.number);
        check_order(&name, version.is_deleted, is_permanent, [40406, 40407])?;
        let changes = self.deletion(subject, &[version], || {
            let key = Key::schema(subject, version.number);
            let mut value = self.catalog.value(&key).cloned();
            if let Some(fields) = value.as_mut().and_then(Value::as_object_mut) {
                fields.insert("deleted".to_owned(), true.into());
            }
            (key, value)
        })?;
        let body = version.number.into();
        Ok(Answer { body, changes })
    }

    pub(super) fn delete_subject(self, subject: &str) -> Answered {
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
            (Key::DeleteSubject { subject }, Some(value))
        })?;
        let body = versions.iter().map(|version| version.number).collect();
        Ok(Answer { body, changes })
    }

    /// Returns the records that delete `versions`; `soft` gives the one for a soft delete.
    fn deletion(
        self,
        subject: &str,
        versions: &[&Version],
        soft: impl FnOnce() -> Change,
    ) -> Result<Vec<Change>, Refusal> {
        self.writable(subject)?;
        let is_permanent = self.request.flag("permanent");
        for version in versions {
            // A soft-deleted schema still decodes records, so its references must outlive it.
            let mut ids = self.referring_ids(version, is_permanent);
            ids.retain(|id| versions.iter().all(|deleted| deleted.id != *id));
            if !ids.is_empty() {
                let number = version.number;
                return Err(Refusal::new(
                    42206,
                    format!("the schemas {ids:?} refer to version {number} of '{subject}'"),
                ));
            }
        }
        let mut changes = Vec::new();
        if is_permanent {
            changes.push((
                Key::Noop { subject: None },
                Some(json!({ "highestId": self.catalog.highest_id })),
            ));
            changes.extend(
                versions
                    .iter()
                    .map(|version| (Key::schema(subject, version.number), None)),
            );
        } else {
            changes.push(soft());
        }
        if !is_permanent && versions.len() == self.catalog.versions(subject, false).len() {
            let subject = Some(subject.to_owned());
            let settings = [
                Key::Config {
                    subject: subject.clone(),
                },
                Key::Mode { subject },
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
) -> Result<(), Refusal> {
    match (is_deleted, is_permanent) {
        (true, false) => Err(Refusal::new(
            twice,
            format!("{name} was soft deleted. Set permanent=true to delete permanently"),
        )),
        (false, true) => Err(Refusal::new(
            early,
            format!("{name} was not deleted first before being permanently deleted"),
        )),
        _ => Ok(()),
    }
}
