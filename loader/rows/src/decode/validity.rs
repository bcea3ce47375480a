//! The rows of a column that are null.

use arrow_buffer::{BooleanBuffer, Buffer, NullBuffer};

/// A bitmap that ends with the word of the last null, so that a valid row does not touch it.
#[derive(Debug, Default)]
pub(super) struct Validity {
    len: usize,
    /// The bits from `len` on are set.
    words: Vec<u64>,
}

impl Validity {
    #[inline(always)]
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) const fn bytes(&self) -> usize {
        size_of_val(self.words.as_slice())
    }

    #[inline(always)]
    pub(super) const fn push_valid(&mut self) {
        self.len += 1;
    }

    #[inline(always)]
    pub(super) fn push_nulls(&mut self, count: usize) {
        let end = self.len + count;
        if self.words.len() < end.div_ceil(64) {
            self.words.resize(end.div_ceil(64), u64::MAX);
        }
        while self.len < end {
            let first = self.len % 64;
            let bits = (end - self.len).min(64 - first);
            if let Some(word) = self.words.get_mut(self.len / 64) {
                *word &= !(u64::MAX >> (64 - bits) << first);
            }
            self.len += bits;
        }
    }

    pub(super) fn truncate(&mut self, len: usize) {
        self.len = self.len.min(len);
        self.words.truncate(self.len.div_ceil(64));
        if let Some(word) = self.words.get_mut(self.len / 64) {
            *word |= u64::MAX << (self.len % 64);
        }
    }

    /// Returns the nulls, if there are any, and starts again.
    pub(super) fn finish(&mut self) -> Option<NullBuffer> {
        let Self { len, mut words } = std::mem::take(self);
        if words.iter().all(|word| *word == u64::MAX) {
            return None;
        }
        words.resize(len.div_ceil(64), u64::MAX);
        words.iter_mut().for_each(|word| *word = word.to_le());
        Some(BooleanBuffer::new(Buffer::from_vec(words), 0, len).into())
    }
}
