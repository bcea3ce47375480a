//! Walks the batch headers and control records of trusted data.

use std::path::PathBuf;
use std::sync::Arc;

use broker_protocol::record::{BatchHeader, ControlRecord};
use tracing::warn;

use crate::error::{Error, Result};
use crate::partition_log::WALK_WINDOW;
use crate::scan::{HeaderWalk, StopReason, end_offset_of};
use crate::segment::Segment;
use crate::transactions::control_at;

/// The result of walking a segment's headers.
#[derive(Debug, Default)]
pub(crate) struct HeaderScan {
    /// Bytes walked over.
    pub(crate) bytes: u64,
    /// Corrupt regions: segment, byte position, reason.
    pub(crate) damaged: Vec<(PathBuf, u64, String)>,
}

/// Passes `take` the header and any control record of each batch that ends after `from`. Uses the index to
/// skip a corrupt region, or else skips the rest of the segment.
pub(crate) fn walk_headers(
    segment: &Arc<Segment>,
    from: i64,
    mut take: impl FnMut(&BatchHeader, Option<ControlRecord>),
) -> Result<HeaderScan> {
    let mut walked = HeaderScan::default();
    let state = segment.state();
    if state.end_offset <= from {
        return Ok(walked);
    }
    let begin = if from <= segment.base_offset() {
        0
    } else {
        match segment.find(from, state.size) {
            Ok(found) => found.map_or(state.size, |found| found.position),
            // The corruption precedes the requested offset.
            Err(Error::Corrupt { .. }) => 0,
            Err(error) => return Err(error),
        }
    };
    let file = segment.file()?;
    let mut walk = HeaderWalk::new(&*file, begin, state.size, WALK_WINDOW);
    loop {
        match walk.next() {
            Ok(Some((position, header))) => {
                if end_offset_of(&header) > from {
                    let control = control_at(&*file, position, &header)
                        .map_err(|source| segment.io("read", source))?;
                    if header.is_control() && control.is_none() && header.records_count > 0 {
                        let path = segment.path().display();
                        warn!(%path, position, "ignoring a corrupt control batch; it does not end its transaction");
                    }
                    take(&header, control);
                }
            }
            Ok(None) => break,
            Err(StopReason::Io(source)) => return Err(segment.io("read", source)),
            Err(StopReason::Bad(bad)) => {
                let path = segment.path().to_owned();
                warn!(
                    path = %path.display(), position = bad.position, reason = %bad.reason,
                    "corrupt region in a log"
                );
                let next = segment.resync(bad.position, state.size)?;
                walked.damaged.push((path, bad.position, bad.reason));
                let Some((position, _)) = next else { break };
                walk = HeaderWalk::new(&*file, position, state.size, WALK_WINDOW);
            }
        }
    }
    walked.bytes = walk.position() - begin;
    Ok(walked)
}
