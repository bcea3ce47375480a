//! Progress reports, and the account of everything that a statement's result leaves out.

use std::collections::BTreeMap;
use std::sync::Arc;

use broker_common::sync::Mutex;

/// Receives the progress and the warnings of statements. Calls come from several threads and must not block.
pub trait Observer: Send + Sync + std::fmt::Debug {
    /// A scan is going to read this many more rows and offsets.
    fn planned(&self, _records: u64) {}
    /// A scan has read this many more.
    fn advanced(&self, _records: u64) {}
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
    /// The count and the detail of each table and kind.
    pending: Mutex<BTreeMap<(String, String), (u64, String)>>,
}

impl Omissions {
    pub(crate) fn new(observer: &Arc<dyn Observer>) -> Arc<Self> {
        Arc::new(Self {
            observer: Arc::clone(observer),
            pending: Mutex::default(),
        })
    }

    /// Counts omissions of one `kind`. The first `detail` is kept: an example, or a remedy.
    pub(crate) fn add(&self, table: &str, kind: &str, count: u64, detail: impl FnOnce() -> String) {
        if count > 0 {
            let mut pending = self.pending.lock();
            let key = (table.to_owned(), kind.to_owned());
            pending.entry(key).or_insert_with(|| (0, detail())).0 += count;
        }
    }

    /// Passes the counts since the last report to the observer.
    pub(crate) fn report(&self) {
        let pending = std::mem::take(&mut *self.pending.lock());
        for ((table, kind), (count, detail)) in pending {
            self.observer
                .warn(&format!("{table}: {kind}: {count}; {detail}"));
        }
    }
}
