//! An operation on a job's datasets, of which one may fail while the others succeed.

use std::io;

use futures::future::BoxFuture;
use serde::Serialize;

use crate::failure::{Failure, Worst};

/// The result for one dataset. It serializes as the command's `--json`, without `dry_run`.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct Report<T> {
    /// The dataset's location, as the job spells it.
    pub dataset: String,
    /// The result.
    #[serde(flatten)]
    pub details: T,
    /// True if the job has several datasets, or may get them.
    #[serde(skip)]
    pub is_one_of_several: bool,
}

type Listener<'a, T> = Box<dyn FnMut(T) -> io::Result<()> + Send + 'a>;

/// Receives the reports and the failures of an operation.
pub(crate) struct Results<'a, T> {
    listener: Listener<'a, T>,
    pub(crate) worst: Worst,
}

impl<T> Results<'_, T> {
    pub(crate) fn report(&mut self, report: T) {
        if let Err(error) = (self.listener)(report) {
            self.worst.add(Err(error.into()));
        }
    }
}

type Work<'a> = BoxFuture<'a, Result<Worst, Failure>>;

/// An operation that has not begun. Awaiting it gives all its reports, or its worst failure wherever the command would
/// not exit with 0. Dropping it at any point is as safe as killing the command.
#[must_use = "an operation does nothing until it is awaited"]
#[expect(missing_debug_implementations, reason = "it is a closure")]
pub struct Operation<'a, T>(Box<dyn FnOnce(Results<'a, T>) -> Work<'a> + Send + 'a>);

impl<'a, T: Send + 'a> Operation<'a, T> {
    pub(crate) fn new<F>(work: impl FnOnce(Results<'a, T>) -> F + Send + 'a) -> Self
    where
        F: Future<Output = Result<Worst, Failure>> + Send + 'a,
    {
        Self(Box::new(|results| Box::pin(work(results))))
    }

    /// Passes each report to `each` as soon as it is ready, also after a failure. Returns the failures.
    #[must_use = "it holds the failures"]
    pub async fn for_each(self, each: impl FnMut(T) -> io::Result<()> + Send + 'a) -> Worst {
        let listener = Box::new(each);
        let worst = Worst::default();
        let ended = self.0(Results { listener, worst }).await;
        ended.unwrap_or_else(|failure| {
            let mut worst = Worst::default();
            worst.add(Err(failure));
            worst
        })
    }
}

impl<'a, T: Send + 'a> IntoFuture for Operation<'a, T> {
    type Output = Result<Vec<T>, Failure>;
    type IntoFuture = BoxFuture<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let (sender, reports) = std::sync::mpsc::channel();
            let worst = self
                .for_each(move |report| sender.send(report).or(Ok(())))
                .await;
            worst.into_result().map(|()| reports.try_iter().collect())
        })
    }
}
