//! The operation and the coordinates that a request's errors name.

use std::time::Duration;

use broker_protocol::{ByteString, ErrorCode, TopicName};

use crate::error::{Error, Result};

/// A request, or one item of it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RequestContext<'a> {
    pub(crate) operation: &'static str,
    pub(crate) topic: Option<&'a TopicName>,
    pub(crate) partition: Option<i32>,
    pub(crate) offset: Option<i64>,
}

impl<'a> RequestContext<'a> {
    pub(crate) const fn new(operation: &'static str) -> Self {
        Self {
            operation,
            topic: None,
            partition: None,
            offset: None,
        }
    }

    pub(crate) fn topic(mut self, topic: impl Into<Option<&'a TopicName>>) -> Self {
        self.topic = topic.into();
        self
    }

    pub(crate) fn partition(mut self, partition: impl Into<Option<i32>>) -> Self {
        self.partition = partition.into();
        self
    }

    pub(crate) const fn offset(mut self, offset: i64) -> Self {
        self.offset = Some(offset);
        self
    }

    /// Converts a non-zero error code to an error.
    pub(crate) fn check(self, code: i16, message: Option<&ByteString>) -> Result<()> {
        ErrorCode::from_i16(code)
            .into_result()
            .map_err(|code| Error::Kafka {
                operation: self.operation,
                code,
                topic: self.topic.cloned(),
                partition: self.partition,
                message: message.map(ToString::to_string),
            })
    }

    /// Builds the error to return at the deadline. `NoLeader` passes through; any other error becomes the
    /// cause of a timeout.
    pub(crate) fn timed_out(&self, after: Duration, last: Option<Error>) -> Error {
        match last {
            Some(error @ (Error::NoLeader { .. } | Error::Timeout { .. })) => error,
            last => Error::Timeout {
                operation: self.operation,
                topic: self.topic.cloned(),
                partition: self.partition,
                offset: self.offset,
                after,
                source: last.map(Box::new),
            },
        }
    }
}
