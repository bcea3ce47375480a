//! Row group boundaries, which depend only on the rows.

use std::ops::Range;

use arrow_array::cast::AsArray;
use arrow_array::{Array, ArrayRef, OffsetSizeTrait, RecordBatch};
use arrow_schema::{DataType, FieldRef, Fields};

/// Splits a file's rows into row groups of at most `rows` rows and `bytes` bytes of values. A single row may
/// be larger. The boundaries do not depend on the batches in which the rows arrive.
#[derive(Debug, Clone)]
pub struct RowGroupCut {
    most_rows: usize,
    most_bytes: usize,
    rows: usize,
    bytes: usize,
}

/// Rows of a batch that go into one group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupPiece {
    /// The half-open range of rows.
    pub rows: Range<usize>,
    /// True if the previous group is full, so these rows start the next.
    pub starts_group: bool,
}

impl RowGroupCut {
    /// Groups of `rows` rows (at least 1) or `bytes` bytes of values.
    #[must_use]
    pub fn new(rows: usize, bytes: usize) -> Self {
        Self {
            most_rows: rows.max(1),
            most_bytes: bytes,
            rows: 0,
            bytes: 0,
        }
    }

    /// Splits `rows` of `batch` into pieces that each belong to one group.
    pub fn split(&mut self, batch: &RecordBatch, rows: Range<usize>) -> Vec<GroupPiece> {
        self.split_by(rows, |start, end| bytes_of(batch, start, end))
    }

    /// Like [`Self::split`], with a function that returns the size of a range of rows.
    pub(super) fn split_by(
        &mut self,
        mut rows: Range<usize>,
        bytes_in: impl Fn(usize, usize) -> usize,
    ) -> Vec<GroupPiece> {
        let mut pieces = Vec::new();
        let mut starts_group = false;
        while !rows.is_empty() {
            let taken = self.take(rows.clone(), &bytes_in);
            if taken > 0 {
                let end = rows.start + taken;
                pieces.push(GroupPiece {
                    rows: rows.start..end,
                    starts_group,
                });
                rows.start = end;
            }
            if !rows.is_empty() {
                (self.rows, self.bytes) = (0, 0);
                starts_group = true;
            }
        }
        pieces
    }

    /// Adds as many leading `rows` as fit to the current group, and returns their number. An empty group
    /// takes at least one.
    fn take(&mut self, rows: Range<usize>, bytes_in: impl Fn(usize, usize) -> usize) -> usize {
        let room = self.most_bytes.saturating_sub(self.bytes);
        let size = |count: usize| bytes_in(rows.start, rows.start + count);
        let mut taken = (self.most_rows - self.rows).min(rows.len());
        let mut bytes = size(taken);
        if bytes > room {
            // The size grows with each row, so that a binary search finds the last that fits.
            let mut above = std::mem::take(&mut taken);
            let least = above.min(usize::from(self.rows == 0));
            while above - taken > 1 {
                let middle = taken + (above - taken) / 2;
                if size(middle) <= room {
                    taken = middle;
                } else {
                    above = middle;
                }
            }
            taken = taken.max(least);
            bytes = size(taken);
        }
        self.bytes += bytes;
        self.rows += taken;
        taken
    }
}

/// Bytes of the values in rows `start..end`: a sum over the rows, whatever batch they are in.
pub fn bytes_of(batch: &RecordBatch, start: usize, end: usize) -> usize {
    batch
        .columns()
        .iter()
        .map(|column| column_bytes(column, start, end))
        .sum()
}

/// Returns what [`bytes_of`] gives for a row of nulls, which is the least for any row.
pub(super) fn bytes_of_nulls(fields: &Fields) -> usize {
    let of_field = |field: &FieldRef| match field.data_type() {
        DataType::Boolean => 1,
        DataType::Struct(inner) => 1 + bytes_of_nulls(inner),
        other => other.primitive_width().unwrap_or(4),
    };
    fields.iter().map(of_field).sum()
}

pub(super) fn column_bytes(array: &ArrayRef, start: usize, end: usize) -> usize {
    let rows = end - start;
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "types that no schema produces count as eight bytes per row"
    )]
    match array.data_type() {
        DataType::Boolean => rows,
        DataType::Utf8 => rows * 4 + extent(array.as_string::<i32>().value_offsets(), start, end).1,
        DataType::Binary => {
            rows * 4 + extent(array.as_binary::<i32>().value_offsets(), start, end).1
        }
        DataType::List(_) => {
            let list = array.as_list::<i32>();
            let (first, count) = extent(list.value_offsets(), start, end);
            rows * 4 + column_bytes(list.values(), first, first + count)
        }
        DataType::Map(..) => {
            let map = array.as_map();
            let (first, count) = extent(map.value_offsets(), start, end);
            let of = |entries| column_bytes(entries, first, first + count);
            rows * 4 + of(map.keys()) + of(map.values())
        }
        DataType::Struct(_) => {
            let columns = array.as_struct().columns().iter();
            rows + columns
                .map(|column| column_bytes(column, start, end))
                .sum::<usize>()
        }
        other => rows * other.primitive_width().unwrap_or(8),
    }
}

/// Returns the first index and the number of the values in rows `start..end`.
fn extent<O: OffsetSizeTrait>(offsets: &[O], start: usize, end: usize) -> (usize, usize) {
    let at = |row: usize| offsets.get(row).map_or(0, |offset| offset.as_usize());
    (at(start), at(end).saturating_sub(at(start)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow_array::StringArray;

    use super::*;

    /// Sizes of the groups of strings of these lengths, offered in pieces of `piece` rows.
    fn groups(lengths: &[usize], piece: usize, mut cut: RowGroupCut) -> Vec<usize> {
        let texts: StringArray = lengths.iter().map(|n| Some("x".repeat(*n))).collect();
        let batch = RecordBatch::try_from_iter([("t", Arc::new(texts) as ArrayRef)]).unwrap();
        let mut sizes = vec![0];
        let mut start = 0;
        while start < lengths.len() {
            let rows = start..(start + piece).min(lengths.len());
            start = rows.end;
            for piece in cut.split(&batch, rows) {
                if piece.starts_group {
                    assert!(*sizes.last().unwrap() > 0, "an empty group");
                    sizes.push(0);
                }
                *sizes.last_mut().unwrap() += piece.rows.len();
            }
        }
        sizes
    }

    #[test]
    fn groups_end_where_the_rows_say_whatever_the_pieces() {
        // Each row adds four bytes for its offset: 14, 14, 104, 14, 14, 4 …
        let lengths = [10, 10, 100, 10, 10, 0, 0, 50, 7, 200, 1];
        for piece in 1..=lengths.len() {
            let sizes = groups(&lengths, piece, RowGroupCut::new(4, 60));
            assert_eq!(sizes, [2, 1, 4, 1, 1, 1, 1], "pieces of {piece}");
        }
    }

    #[test]
    fn a_row_beyond_the_bound_is_a_group_of_its_own() {
        assert_eq!(
            groups(&[1, 500, 1], 3, RowGroupCut::new(100, 60)),
            [1, 1, 1]
        );
    }
}
