//! Splits a leaf into its plain values, and the levels that describe the structs and lists around them.

use std::ops::Range;

use arrow_array::cast::AsArray as _;
use arrow_array::{Array, ArrayRef, BooleanArray};
use arrow_buffer::bit_iterator::BitSliceIterator;
use arrow_buffer::{ArrowNativeType as _, BooleanBufferBuilder, NullBuffer};
use arrow_schema::{ArrowError, DataType, Field};
use parquet::file::metadata::LevelHistogram;

use super::bounds::signed;
use super::hybrid;
use crate::encode::leaves::misfit;

/// The levels of one page.
#[derive(Default)]
pub(super) struct PageLevels {
    pub(super) repetition: Levels,
    pub(super) definition: Levels,
    /// The places of the present values in the innermost array of the last part.
    present: Vec<Range<usize>>,
    /// The repetition level of the next entry, if that begins a list.
    list_start: Option<u32>,
}

/// One kind of levels.
#[derive(Default)]
pub(super) struct Levels {
    /// Each level with the number of its repetitions. Neighbours differ.
    runs: Vec<(u32, usize)>,
    /// The occurrences of each possible level.
    counts: Vec<usize>,
}

/// One definition level on the way from a column to its values.
enum Step<'a> {
    Optional(Option<&'a NullBuffer>),
    List(&'a [i32]),
}

/// Returns the only child of a struct, or the element of a list.
pub(super) fn inner_field(field: &Field) -> Option<&Field> {
    match field.data_type() {
        DataType::List(element) => Some(element),
        DataType::Struct(only) => only.first().map(|child| &**child),
        _ => None,
    }
}

impl PageLevels {
    /// Adds rows, and returns an array whose valid entries are their values.
    pub(super) fn add(
        &mut self,
        mut field: &Field,
        rows: &ArrayRef,
    ) -> Result<ArrayRef, ArrowError> {
        let (mut steps, mut array) = (Vec::new(), rows);
        loop {
            if field.is_nullable() {
                steps.push(Step::Optional(
                    array.nulls().filter(|nulls| nulls.null_count() > 0),
                ));
            }
            let Some(inner) = inner_field(field) else {
                break;
            };
            let list = array.as_list_opt::<i32>();
            steps.extend(list.map(|list| Step::List(list.value_offsets())));
            let child = list
                .map(|list| list.values())
                .or_else(|| array.as_struct_opt()?.columns().first());
            (array, field) = (child.ok_or_else(|| misfit(field))?, inner);
        }
        self.present.clear();
        self.visit(&steps, 0..rows.len(), 0, 0);
        self.present_values(array)
    }

    fn visit(&mut self, steps: &[Step<'_>], places: Range<usize>, defined: u32, depth: u32) {
        match steps {
            [] => {
                self.push(places.len(), defined, depth);
                match self.present.last_mut() {
                    Some(last) if last.end == places.start => last.end = places.end,
                    _ => self.present.push(places),
                }
            }
            [Step::Optional(None), inner @ ..] => self.visit(inner, places, defined + 1, depth),
            [Step::Optional(Some(nulls)), inner @ ..] => {
                let (first, mut done) = (places.start, 0);
                for (start, end) in
                    BitSliceIterator::new(nulls.validity(), nulls.offset() + first, places.len())
                {
                    self.push(start - done, defined, depth);
                    self.visit(inner, first + start..first + end, defined + 1, depth);
                    done = end;
                }
                self.push(places.len() - done, defined, depth);
            }
            [Step::List(offsets), inner @ ..] => {
                for [start, end] in offsets
                    .get(places.start..=places.end)
                    .unwrap_or_default()
                    .array_windows()
                {
                    if start == end {
                        self.push(1, defined, depth);
                    } else {
                        self.list_start.get_or_insert(depth);
                        self.visit(
                            inner,
                            start.as_usize()..end.as_usize(),
                            defined + 1,
                            depth + 1,
                        );
                    }
                }
            }
        }
    }

    #[inline]
    fn push(&mut self, count: usize, defined: u32, depth: u32) {
        if count == 0 {
            return;
        }
        self.definition.push(defined, count);
        let first = self.list_start.take();
        if let Some(level) = first {
            self.repetition.push(level, 1);
        }
        self.repetition
            .push(depth, count - usize::from(first.is_some()));
    }

    /// Copies only if the array has values below a null parent.
    fn present_values(&self, array: &ArrayRef) -> Result<ArrayRef, ArrowError> {
        let start = self.present.first().map_or(0, |first| first.start);
        let span = array.slice(
            start,
            self.present.last().map_or(0, |last| last.end) - start,
        );
        if span.len() - span.null_count() == self.present.iter().map(Range::len).sum::<usize>() {
            return Ok(span);
        }
        let mut mask = BooleanBufferBuilder::new(span.len());
        for places in &self.present {
            mask.append_n(places.start - start - mask.len(), false);
            mask.append_n(places.len(), true);
        }
        arrow_select::filter::filter(&span, &BooleanArray::from(mask.finish()))
    }
}

impl Levels {
    pub(super) fn reset(&mut self, max_level: i16) {
        self.runs.clear();
        self.counts = vec![0; usize::from(max_level.unsigned_abs()) + 1];
    }

    #[inline]
    fn push(&mut self, level: u32, count: usize) {
        if let Some(total) = self.counts.get_mut(level as usize) {
            *total += count;
        }
        match self.runs.last_mut() {
            _ if count == 0 => {}
            Some((last, length)) if *last == level => *length += count,
            _ => self.runs.push((level, count)),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.counts.iter().sum()
    }

    /// The occurrences of the highest level.
    pub(super) fn at_max(&self) -> usize {
        self.counts.last().copied().unwrap_or(0)
    }

    pub(super) fn histogram(&self) -> Option<LevelHistogram> {
        (self.counts.len() > 1)
            .then(|| Vec::from_iter(self.counts.iter().copied().map(signed)).into())
    }

    /// Appends the levels after their length, unless only 0 is possible.
    pub(super) fn write(&self, page: &mut Vec<u8>) {
        if self.counts.len() <= 1 {
            return;
        }
        let width = u8::try_from(self.counts.len().next_power_of_two().ilog2()).unwrap_or(u8::MAX);
        let start = page.len();
        page.extend([0; 4]);
        hybrid::encode_runs(&self.runs, width, page);
        let length = u32::try_from(page.len() - start - 4).unwrap_or(u32::MAX);
        page.splice(start..start + 4, length.to_le_bytes());
    }
}
