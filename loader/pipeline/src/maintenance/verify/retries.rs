//! I2 and I4 across a retry: it accounts for exactly the records of the files that it supersedes, and no other retry does.

use loader_dataset::commit::rewind_cleanup::read_run;
use loader_dataset::history::{Rejected, fold_rejected};
use loader_dataset::manifest::{FileKind, Manifest, RunKind, SupersededFile};

use super::Verifier;
use super::offsets::OffsetSets;
use crate::error::Error;

impl Verifier<'_> {
    /// Checks a retry that is not rewound, and takes its records out of the earlier runs' counts.
    pub(super) async fn check_retry(&mut self, retry: &Manifest) -> Result<(), Error> {
        for file in retry.superseded() {
            if !self.options.newest_only {
                let (report, read) = (&mut self.report, file.counts().total());
                report.counts.rejected = report.counts.rejected.saturating_sub(read);
                if retry.kind() == RunKind::ConvertedRetry {
                    report.removed_before_conversion =
                        report.removed_before_conversion.saturating_sub(read);
                }
            }
            if let Some(problem) = self.problem_of(retry, file).await? {
                let name = file.run.number.directory();
                self.add(
                    &self.place.layout.manifest(retry.number),
                    format!("supersedes {name}/{}, {problem}", file.path),
                );
            }
        }
        Ok(())
    }

    async fn problem_of(
        &mut self,
        retry: &Manifest,
        file: &SupersededFile,
    ) -> Result<Option<&'static str>, Error> {
        if !self.superseded.insert((file.run.uuid, file.path.clone())) {
            return Ok(Some("which was already superseded (I4)"));
        }
        let adds_up = file.ranges.iter().all(|range| {
            let (counts, rejected) = (range.span.counts, &range.rejected.bits);
            counts.rejected == rejected.len()
                && counts.total() == rejected.union_len(&range.recovered.bits)
        });
        if !adds_up || file.counts().total() > file.records {
            return Ok(Some("but the counts of its records do not add up (I2)"));
        }
        // After a conversion, the entry names a run of the old dataset.
        if retry.kind() == RunKind::ConvertedRetry {
            return Ok(None);
        }
        let run = read_run(self.place, file.run).await?;
        if self.is_rewound(run.number).await? && !self.is_rewound(retry.number).await? {
            return Ok(Some("which was rewound (I4)"));
        }
        let mut files = run.files.iter();
        let Some(published) = files.find(|one| {
            (&one.path, one.kind, one.rows) == (&file.path, FileKind::Rejected, file.records)
        }) else {
            return Ok((!run.kind().is_lost()).then_some("which that run does not list (I4)"));
        };
        if self.options.without_data {
            return Ok(None);
        }
        let add = |offsets: &mut OffsetSets, record: &Rejected<'_>| {
            offsets
                .entry((record.topic.to_owned(), record.partition))
                .or_default()
                .insert(record.offset.cast_unsigned());
        };
        // The file may be pruned. The check of its own run reports any other reason that it cannot be read.
        let Ok(mut unread) =
            fold_rejected(self.place, (run.number, published), OffsetSets::new(), add).await
        else {
            return Ok(None);
        };
        for range in &file.ranges {
            if let Some(offsets) =
                unread.get_mut(&(range.span.topic.to_string(), range.span.partition))
            {
                *offsets -= &range.recovered.bits | &range.rejected.bits;
            }
        }
        Ok(unread
            .values()
            .any(|offsets| !offsets.is_empty())
            .then_some("but does not list all its offsets (I2)"))
    }
}
