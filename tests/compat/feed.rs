//! A steady flow of records from our idempotent producer, and the seeds of the long tests that use it.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use broker_client::{ProducerConfig, ProducerRecord};

use crate::brokers::ask;

/// The pause after each record.
const PAUSE: Duration = Duration::from_millis(10);

/// A thread that sends record 0, 1, … until it is finished or dropped.
pub(crate) struct Feed {
    state: Arc<State>,
    thread: Option<JoinHandle<anyhow::Result<()>>>,
}

#[derive(Default)]
struct State {
    sent: AtomicU64,
    stopped: AtomicBool,
}

impl Feed {
    pub(crate) fn start(
        address: &str,
        record: impl Fn(u64) -> ProducerRecord + Send + 'static,
    ) -> Self {
        let state = Arc::new(State::default());
        let (address, shared) = (address.to_owned(), Arc::clone(&state));
        let thread = thread::spawn(move || {
            ask(&address, async |client| {
                let producer = client.producer(ProducerConfig::default())?;
                while !shared.stopped.load(Ordering::SeqCst) {
                    let number = shared.sent.load(Ordering::SeqCst);
                    drop(producer.send(record(number)).await?);
                    shared.sent.store(number + 1, Ordering::SeqCst);
                    tokio::time::sleep(PAUSE).await;
                }
                Ok(producer.close().await?)
            })
        });
        let thread = Some(thread);
        Self { state, thread }
    }

    /// The number of records so far, acknowledged or not.
    pub(crate) fn sent(&self) -> u64 {
        self.state.sent.load(Ordering::SeqCst)
    }

    /// Stops the flow, waits until the broker has acknowledged all records, and returns their number.
    pub(crate) fn finish(&mut self) -> u64 {
        self.state.stopped.store(true, Ordering::SeqCst);
        self.thread.take().unwrap().join().unwrap().unwrap();
        self.sent()
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.state.stopped.store(true, Ordering::SeqCst);
    }
}

/// The seeds given to `tests/long NAME --seeds A..B`, or else seed 0.
pub(crate) fn seeds() -> Range<u64> {
    std::env::var("LOGFERRY_TEST_SEEDS").map_or(0..1, |named| {
        let (from, to) = named.split_once("..").unwrap();
        from.parse().unwrap()..to.parse().unwrap()
    })
}
