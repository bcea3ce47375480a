//! Applies a client's quotas to one request.

use std::{
    future::poll_fn,
    pin::pin,
    time::{Duration, Instant},
};

use broker_protocol::{frame::RequestHeader, messages::Message};

use super::{Context, Operation, Resource};
use crate::{
    access::quota::{QuotaKind, QuotaMeter},
    clock::Clock,
    config::cluster::BROKER_CLIENT_ID,
};

/// The quotas of a request's client; most have none.
#[derive(Debug)]
pub(super) struct Throttle<'a> {
    meter: Option<QuotaMeter<'a>>,
    clock: &'a dyn Clock,
}

impl<'a> Throttle<'a> {
    /// Looks the quotas up. The other brokers of a cluster have none.
    pub(super) fn of(context: &Context<'a>, header: &RequestHeader) -> Self {
        let (broker, client_id) = (
            context.broker,
            header.client_id.as_deref().unwrap_or_default(),
        );
        let is_broker = || {
            broker.member.is_some()
                && client_id.starts_with(BROKER_CLIENT_ID)
                && context.may(Operation::ClusterAction, Resource::Cluster)
        };
        Self {
            meter: broker
                .access
                .meter(context.principal.spellings(), client_id)
                .filter(|_| !is_broker()),
            clock: &*broker.clock,
        }
    }

    /// Lowers a fetch's limit to an amount that the quota covers soon.
    pub(super) fn limit_bytes_out(&self, max_bytes: i32) -> i32 {
        self.meter
            .as_ref()
            .map_or(max_bytes, |meter| meter.max_bytes_out().min(max_bytes))
    }

    /// Returns true if the client must pause before it gets further records, also on another connection.
    pub(super) fn holds_records_back(&self) -> bool {
        self.meter.as_ref().is_some_and(|meter| {
            !meter
                .count_bytes(QuotaKind::BytesOut, 0, self.clock.monotonic())
                .is_zero()
        })
    }

    /// Runs `work`, and counts the time in which it does not wait.
    pub(super) async fn timed<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        poll_fn(|task| {
            let Some(meter) = &self.meter else {
                return work.as_mut().poll(task);
            };
            let begun = Instant::now();
            let polled = work.as_mut().poll(task);
            meter.count_time(begun.elapsed(), self.clock.monotonic());
            polled
        })
        .await
    }

    /// Counts a request's records, and returns the client's pause under all its quotas.
    pub(super) fn pause(&self, bytes: Option<(QuotaKind, usize)>) -> Duration {
        let Some(meter) = &self.meter else {
            return Duration::ZERO;
        };
        let now = self.clock.monotonic();
        let for_bytes = bytes.map(|(measure, bytes)| meter.count_bytes(measure, bytes, now));
        for_bytes
            .unwrap_or_default()
            .max(meter.count_time(Duration::ZERO, now))
    }
}

/// Tells the client of its pause.
pub(super) fn announce(response: &mut impl Message, pause: Duration) {
    response
        .set_throttle_time_ms(i32::try_from(pause.as_micros().div_ceil(1000)).unwrap_or(i32::MAX));
}
