//! The ends of a copy's source that its mirror has reported, from which the leader derives the copy's freshness.
//!
//! They are not stored, because a working mirror repeats them within seconds.

use broker_protocol::copies::SourceEnd;

#[derive(Debug, Default)]
pub(super) struct SourceEnds {
    reached: SourceEnd,
    /// It stays until the copy has reached it, or a copy that always lags would never reach any.
    awaited: SourceEnd,
}

impl SourceEnds {
    pub(super) fn note(&mut self, end: SourceEnd, high_watermark: i64) {
        if self.awaited.offset <= high_watermark {
            self.reached = std::mem::replace(&mut self.awaited, end);
        } else if end.offset <= self.awaited.offset {
            self.awaited = end;
        }
    }

    /// Returns the time up to which the records below `high_watermark` are complete, or 0.
    pub(super) fn complete_until_ms(&self, high_watermark: i64) -> i64 {
        let reached = [self.reached, self.awaited]
            .into_iter()
            .filter(|end| end.offset <= high_watermark);
        reached.fold(0, |latest, end| latest.max(end.time_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_that_always_lags_is_complete_up_to_an_end_that_it_has_passed() {
        let mut ends = SourceEnds::default();
        let times = [1, 2, 3, 4, 5].map(|step| {
            let high_watermark = step * 100 - 50;
            ends.note(SourceEnd::new(high_watermark + 150, step), high_watermark);
            ends.complete_until_ms(high_watermark)
        });
        assert_eq!(times, [0, 0, 1, 1, 3]);
    }
}
