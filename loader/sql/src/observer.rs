//! Progress reports, and the account of everything that a statement's result leaves out.

use std::collections::BTreeMap;
use std::sync::Arc;

use broker_common::sync::Mutex;

use crate::rounded_times::RoundedTimes;

/// Receives the progress and the warnings of statements. Calls come from several threads and must not block.
pub trait Observer: Send + Sync + std::fmt::Debug {
    /// A scan is going to read this many more rows and offsets.
    fn planned(&self, _records: u64) {}
    /// A scan has read this many more.
    fn advanced(&self, _records: u64) {}
    /// The result is incomplete, as the warnings before have said.
    fn incomplete(&self) {}
    /// The result lacks something, or is delayed. By default the text is logged.
    fn warn(&self, text: &str) {
        tracing::warn!("{text}");
    }
}

/// Logs the warnings.
#[derive(Debug)]
pub(crate) struct LoggingObserver;

impl Observer for LoggingObserver {}

/// The counts of one statement's omissions, until they are reported.
#[derive(Debug)]
pub(crate) struct Omissions {
    pub(crate) observer: Arc<dyn Observer>,
    pub(crate) pending: Mutex<PendingOmissions>,
    pub(crate) rounded_times: Mutex<RoundedTimes>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct PendingOmissions {
    /// The count and the detail of each table and kind.
    counts: BTreeMap<(String, String), (u64, String)>,
    is_incomplete: bool,
}

impl Omissions {
    pub(crate) fn new(observer: &Arc<dyn Observer>) -> Arc<Self> {
        Arc::new(Self {
            observer: Arc::clone(observer),
            pending: Mutex::default(),
            rounded_times: Mutex::default(),
        })
    }

    /// Returns counts that reach no observer.
    pub(crate) fn unreported() -> Arc<Self> {
        Self::new(&(Arc::new(LoggingObserver) as _))
    }

    /// Counts omissions of one `kind`. The first `detail` is kept: an example, or a remedy.
    pub(crate) fn add(&self, table: &str, kind: &str, count: u64, detail: impl FnOnce() -> String) {
        self.pending.lock().is_incomplete |= count > 0;
        self.note(table, kind, count, detail);
    }

    /// Like [`Self::add`] for things that do not belong in the result.
    pub(crate) fn note(
        &self,
        table: &str,
        kind: &str,
        count: u64,
        detail: impl FnOnce() -> String,
    ) {
        if count > 0 {
            let mut pending = self.pending.lock();
            let key = (table.to_owned(), kind.to_owned());
            pending.counts.entry(key).or_insert_with(|| (0, detail())).0 += count;
        }
    }

    /// Passes the counts since the last report to the observer.
    pub(crate) fn report(&self) {
        let pending = std::mem::take(&mut *self.pending.lock());
        for ((table, kind), (count, detail)) in pending.counts {
            self.observer
                .warn(&format!("{table}: {kind}: {count}; {detail}"));
        }
        if pending.is_incomplete {
            self.observer.incomplete();
        }
    }
}
