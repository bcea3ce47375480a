//! The distinct values of a column chunk, in the order of their first appearance.

use std::hash::{BuildHasher as _, Hasher as _};

use arrow_array::ArrayRef;
use foldhash::fast::RandomState;
use hashbrown::HashTable;

use super::bounds::Bounds;
use super::values::{ValueType, fixed};

/// The 64-bit values that a large page finds in an array instead of by their hashes.
const SMALL_NUMBERS: usize = 8_192;
const NEGATIVE_SMALL_NUMBERS: u64 = 1_024;
const NO_INDEX: u32 = u32::MAX;
/// The size that counts for each value where a row group ends. Changing it changes the files.
const COUNTED_ENTRY_BYTES: usize = 16;

pub(super) struct Dictionary {
    entries: HashTable<Entry>,
    hasher: RandomState,
    /// The values in the plain encoding.
    plain: Vec<u8>,
    max_bytes: usize,
    /// The number of values, and the bytes of `plain`, that finished pages use.
    used: (u32, usize),
    /// The number of finished pages.
    pages: u32,
}

struct Entry {
    key: Key,
    /// The place of the value in `plain`.
    start: u32,
    index: u32,
    /// The last page that has the value.
    page: u32,
}

/// The length and the two ends of a value. They are all of a short one, which is then found without reading `plain`.
#[derive(Clone, Copy, PartialEq, Eq)]
#[repr(C, packed(4))]
struct Key {
    ends: (u64, u64),
    len: u32,
}

impl Key {
    const MAX_WHOLE_BYTES: usize = 16;

    #[inline(always)]
    fn of(value: &[u8]) -> Self {
        #[inline(always)]
        fn ends<const N: usize, W: Into<u64>>(value: &[u8], word: fn([u8; N]) -> W) -> (u64, u64) {
            let end = |end: Option<&[u8; N]>| end.map_or(0, |end| word(*end).into());
            (end(value.first_chunk()), end(value.last_chunk()))
        }
        Self {
            ends: match value.len() {
                8.. => ends(value, u64::from_le_bytes),
                4..8 => ends(value, u32::from_le_bytes),
                2..4 => ends(value, u16::from_le_bytes),
                0..2 => ends(value, u8::from_le_bytes),
            },
            // Arrow's offsets have 31 bits.
            len: u32::try_from(value.len()).unwrap_or(u32::MAX),
        }
    }
}

impl Entry {
    #[inline]
    fn value<'a>(&self, plain: &'a [u8]) -> &'a [u8] {
        let start = self.start as usize;
        plain
            .get(start..start + self.key.len as usize)
            .unwrap_or_default()
    }
}

impl Dictionary {
    pub(super) fn new(max_bytes: usize) -> Self {
        Self {
            entries: HashTable::new(),
            hasher: RandomState::default(),
            plain: Vec::new(),
            max_bytes,
            used: (0, 0),
            pages: 0,
        }
    }

    /// Fills `indices` and `bounds` from the values of a page. Returns false if they do not fit; no page may follow then.
    pub(super) fn index_page<'a, T: ValueType>(
        &mut self,
        parts: &'a [ArrayRef],
        indices: &mut Vec<u32>,
        bounds: &mut Bounds<'a, T>,
    ) -> bool {
        indices.clear();
        let mut fits = true;
        let values: usize = parts
            .iter()
            .map(|part| part.len() - part.null_count())
            .sum();
        let has_many_numbers = T::WIDTH == Some(size_of::<u64>()) && values >= SMALL_NUMBERS / 2;
        let mut small = vec![NO_INDEX; if has_many_numbers { SMALL_NUMBERS } else { 0 }];
        for part in parts {
            T::for_each_run(
                part,
                #[inline(always)]
                |value, count| {
                    let slot =
                        u64::from_le_bytes(fixed(value)).wrapping_add(NEGATIVE_SMALL_NUMBERS);
                    let found = match usize::try_from(slot)
                        .ok()
                        .and_then(|slot| small.get_mut(slot))
                    {
                        Some(known) if *known != NO_INDEX => Some(*known),
                        slot => self.index(value, bounds).inspect(|index| {
                            if let Some(slot) = slot {
                                *slot = *index;
                            }
                        }),
                    };
                    match found {
                        Some(index) if count == 1 => indices.push(index),
                        Some(index) => indices.extend(std::iter::repeat_n(index, count)),
                        None => fits = false,
                    }
                },
            );
        }
        if fits {
            self.used = (self.len(), self.plain.len());
            self.pages += 1;
        }
        fits
    }

    #[inline(always)]
    fn index<'a, T: ValueType>(
        &mut self,
        value: &'a [u8],
        bounds: &mut Bounds<'a, T>,
    ) -> Option<u32> {
        let key = Key::of(value);
        let plain = &self.plain;
        let hash = hash(&self.hasher, key, value);
        let is_whole = value.len() <= Key::MAX_WHOLE_BYTES;
        let mut candidates = self.entries.iter_hash_mut(hash);
        match candidates.find(|entry| entry.key == key && (is_whole || entry.value(plain) == value))
        {
            Some(entry) => {
                if entry.page != self.pages {
                    entry.page = self.pages;
                    bounds.add(value);
                }
                Some(entry.index)
            }
            None => {
                bounds.add(value);
                self.insert::<T>(hash, value)
            }
        }
    }

    #[inline(never)]
    fn insert<T: ValueType>(&mut self, value_hash: u64, value: &[u8]) -> Option<u32> {
        if self.plain.len() + value.len() > self.max_bytes {
            return None;
        }
        T::write_plain(value, &mut self.plain);
        let entry = Entry {
            start: u32::try_from(self.plain.len() - value.len()).ok()?,
            key: Key::of(value),
            index: self.len(),
            page: self.pages,
        };
        let rehash = |entry: &Entry| hash(&self.hasher, entry.key, entry.value(&self.plain));
        Some(
            self.entries
                .insert_unique(value_hash, entry, rehash)
                .get()
                .index,
        )
    }

    fn len(&self) -> u32 {
        u32::try_from(self.entries.len()).unwrap_or(u32::MAX)
    }

    /// The memory of its values and its table.
    pub(super) fn bytes(&self) -> usize {
        self.plain.capacity() + self.entries.allocation_size()
    }

    /// A measure of that memory which depends only on the values.
    pub(super) fn used_bytes(&self) -> usize {
        self.plain.len() + self.entries.len() * COUNTED_ENTRY_BYTES
    }

    /// The bits of the highest index.
    pub(super) fn bit_width(&self) -> u8 {
        let bits = u32::BITS - self.len().saturating_sub(1).leading_zeros();
        u8::try_from(bits).unwrap_or(u8::MAX)
    }

    /// Returns the dictionary page and the number of its values, if a page refers to it.
    pub(super) fn page(&self) -> Option<(&[u8], u32)> {
        let (values, bytes) = self.used;
        (self.pages > 0).then_some((self.plain.get(..bytes)?, values))
    }
}

/// The seed is random, which changes no index.
#[inline(always)]
fn hash(state: &RandomState, key: Key, value: &[u8]) -> u64 {
    let mut hasher = state.build_hasher();
    if value.len() <= Key::MAX_WHOLE_BYTES {
        let (first, last) = key.ends;
        hasher.write_u64(first);
        hasher.write_u64(last.wrapping_add(key.len.into()));
    } else {
        hasher.write(value);
    }
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::Key;

    #[test]
    fn short_values_have_other_keys_if_they_differ_by_any_byte() {
        for length in 0..=Key::MAX_WHOLE_BYTES {
            let value = vec![0; length];
            assert!(Key::of(&value) != Key::of(&vec![0; length + 1]));
            for place in 0..length {
                let mut other = value.clone();
                other[place] = 1;
                assert!(Key::of(&value) != Key::of(&other), "{place} of {length}");
            }
        }
    }
}
