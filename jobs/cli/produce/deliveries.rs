//! Tracks the lines that reached the log, so that a failed `produce` can name the line to continue from.

use std::collections::VecDeque;
use std::time::Duration;

use broker_client::protocol::error_code::ErrorCode;
use broker_client::{Delivery, DeliveryHandle, Error, Producer, ProducerRecord};
use futures::FutureExt as _;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::origins::{MAX_WAITING, Origins};
use super::transaction::{OpenTransaction, UNCOMMITTED, explained};
use crate::cli::warn;
use crate::failure::Failure;
use crate::text::counted;

/// The time that a signal gets to arrive before a commit.
const SIGNAL_DELAY: Duration = Duration::from_millis(100);

/// A producer and the lines that it was given.
pub(super) struct Deliveries {
    producer: Producer,
    waiting: VecDeque<(u64, DeliveryHandle)>,
    /// Records confirmed before the first failed line.
    produced: u64,
    /// The first failed line.
    failed: Option<(u64, Error)>,
    /// True if further lines have failed. The cause may then lie in another line of the first one's batch.
    have_several_failed: bool,
    /// The last line, from the first failed one on, that is or may be in the log.
    doubtful_until: Option<u64>,
}

impl Deliveries {
    pub(super) const fn new(producer: Producer) -> Self {
        Self {
            producer,
            waiting: VecDeque::new(),
            produced: 0,
            failed: None,
            have_several_failed: false,
            doubtful_until: None,
        }
    }

    pub(super) const fn has_failed(&self) -> bool {
        self.failed.is_some()
    }

    /// Sends a line's record without waiting for it, unless an earlier line is known to have failed.
    pub(super) async fn send(&mut self, line: u64, record: ProducerRecord) -> Result<(), Error> {
        while let Some((earlier, delivery)) = self.waiting.front_mut()
            && let Some(outcome) = delivery.now_or_never()
        {
            let earlier = *earlier;
            self.waiting.pop_front();
            self.count(earlier, outcome);
        }
        self.wait_down_to(MAX_WAITING).await;
        if !self.has_failed() {
            self.waiting
                .push_back((line, self.producer.send(record).await?));
        }
        Ok(())
    }

    /// Sends a record in a batch of its own and waits for the answer: its refusal affects no other line.
    pub(super) async fn send_alone(
        &mut self,
        line: u64,
        record: ProducerRecord,
    ) -> Result<(), Error> {
        self.flush().await;
        self.send(line, record).await?;
        self.flush().await;
        Ok(())
    }

    /// Waits for all responses, and returns the number of records so far.
    pub(super) async fn confirm(&mut self) -> Result<u64, Failure> {
        self.flush().await;
        match self.failed.clone() {
            Some((line, error)) => {
                Err(Failure::from(error).concerning(format!("cannot produce line {line}")))
            }
            None => Ok(self.produced),
        }
    }

    async fn flush(&mut self) {
        // The handles report the same failure, with its line.
        drop(self.producer.flush().await);
        self.wait_down_to(0).await;
    }

    async fn wait_down_to(&mut self, most: usize) {
        while self.waiting.len() > most
            && let Some((line, delivery)) = self.waiting.pop_front()
        {
            self.count(line, delivery.await);
        }
    }

    fn count(&mut self, line: u64, outcome: Result<Delivery, Error>) {
        match outcome {
            Ok(_) if self.has_failed() => self.doubtful_until = Some(line),
            Ok(_) => self.produced += 1,
            Err(error) => {
                if !is_refusal(&error) {
                    self.doubtful_until = Some(line);
                }
                self.have_several_failed |= self.has_failed();
                self.failed.get_or_insert((line, error));
            }
        }
    }

    /// Like [`Self::finish`], but commits only if the whole input was delivered and `stop` is not cancelled. Also
    /// returns true if `stop` has aborted the transaction.
    pub(super) async fn finish_in(
        mut self,
        transaction: &OpenTransaction,
        stop: &CancellationToken,
        unsent: Option<(u64, Failure)>,
    ) -> Result<(u64, bool), Failure> {
        let mut checked = None;
        if unsent.is_none() {
            stop.run_until_cancelled(self.flush()).await;
            if !self.has_failed() {
                checked = stop.run_until_cancelled(transaction.check_topic()).await;
            }
            // Ctrl-C also ends the command that writes the input, and that end may be noticed before the signal.
            drop(timeout(SIGNAL_DELAY, stop.cancelled()).await);
        }
        let at_line = |(line, failure): (u64, Failure)| {
            failure.concerning(format!(
                "stopped at line {line}: the transaction was not committed, so nothing was produced"
            ))
        };
        let failed = self.failed.map(|(line, error)| (line, explained(error)));
        let failed = failed
            .or(unsent)
            .map(at_line)
            .or_else(|| Some(checked?.err()?.concerning(UNCOMMITTED)));
        if failed.is_none() && !stop.is_cancelled() {
            return transaction.commit().await.map(|()| (self.produced, false));
        }
        transaction.abort().await;
        if failed.is_none() {
            warn("stopped by a signal: the transaction was not committed");
        }
        failed.map_or(Ok((0, true)), Err)
    }

    /// Waits for all responses and returns the number of records. `unsent` is the line that ended the input early.
    ///
    /// # Errors
    /// Names the first line that failed, and the way to continue.
    pub(super) async fn finish(
        mut self,
        unsent: Option<(u64, Failure)>,
        origins: Option<Origins>,
    ) -> Result<u64, Failure> {
        self.flush().await;
        let closed = self.producer.close().await;
        let failed = self
            .failed
            .map(|(line, error)| (line, Failure::from(error)));
        let Some((line, failure)) = failed.or(unsent) else {
            let unaudited = format!(
                "{} produced, but the last audit count was not",
                counted(self.produced, "record")
            );
            return closed
                .map(|()| self.produced)
                .map_err(|error| Failure::from(error).concerning(unaudited));
        };
        let stopped = match self.produced {
            0 => format!("stopped at line {line}: no record was produced before it"),
            produced => format!(
                "stopped at line {line}: the lines before it were produced ({})",
                counted(produced, "record")
            ),
        };
        let later = match self.doubtful_until {
            Some(last) => format!("; some of lines {line} to {last} may be in the log"),
            None => ", none after it".to_owned(),
        };
        if let Some(advice) = origins.and_then(|origins| origins.advice(line)) {
            return Err(failure.concerning(stopped + &later).and_then_try(&advice));
        }

        let at_this_line = format!("--skip-lines {} continues at this line", line - 1);
        let advice = match self.doubtful_until {
            None if line == 1 => {
                return Err(failure.concerning("stopped at line 1: nothing was produced"));
            }
            None if self.have_several_failed => at_this_line,
            None => format!("{at_this_line}, --skip-lines {line} after it"),
            Some(last) => format!(
                "look for these lines with `logferry cat`; --skip-lines {last} continues after them"
            ),
        };
        Err(failure.concerning(stopped + &later).and_then_try(&advice))
    }
}

/// Returns true if the broker rejected the record, and false if the outcome is unknown.
fn is_refusal(error: &Error) -> bool {
    match error {
        Error::Kafka { code, .. } => !code.retriable() && *code != ErrorCode::UnknownServerError,
        Error::RecordTooLarge { .. } | Error::Unencodable { .. } | Error::UnsupportedApi { .. } => {
            true
        }
        _ => false,
    }
}
