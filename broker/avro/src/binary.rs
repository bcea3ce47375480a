//! The binary encoding of single values.

use thiserror::Error;

use crate::MAX_DEPTH;

/// The values that a datum may hold beyond [`VALUES_PER_BYTE`]. Nulls and empty records take no bytes, so five
/// bytes can announce billions of them.
const FREE_VALUES: usize = 1 << 16;
const VALUES_PER_BYTE: usize = 64;

const HIGH_BITS: u64 = 0x8080_8080_8080_8080;

/// The reason that bytes are not a value of their schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Malformed {
    /// The value needs more bytes than there are.
    #[error("the data ends early")]
    Truncated,
    /// Bytes follow the datum.
    #[error("trailing bytes follow the datum")]
    Trailing,
    /// A length is below zero.
    #[error("a length is negative")]
    NegativeLength,
    /// A number has too many bits.
    #[error("a number is too large for its type")]
    Overlong,
    /// A boolean is neither 0 nor 1.
    #[error("a boolean is neither 0 nor 1")]
    Boolean,
    /// A string is not UTF-8.
    #[error("a string is not UTF-8")]
    Utf8,
    /// The number of a union branch or an enum symbol is out of range.
    #[error("the schema has no union branch or enum symbol with that number")]
    Index,
    /// A decimal is empty, or exceeds its precision.
    #[error("a decimal is empty, or has more digits than its precision")]
    Decimal,
    /// The datum announces or expands to more than its size justifies.
    #[error("the data announces too many items for its size")]
    TooMany,
    /// A recursive value is nested too deeply.
    #[error("the data is nested more than {MAX_DEPTH} deep")]
    TooDeep,
}

/// Reads the values of one datum.
#[derive(Debug, Clone)]
pub struct Reader<'a> {
    rest: &'a [u8],
    /// The values that the datum may still hold.
    allowance: usize,
    pub(crate) datum: &'a [u8],
}

impl<'a> Reader<'a> {
    /// Starts at the first byte of `datum`.
    #[must_use]
    #[inline]
    pub const fn new(datum: &'a [u8]) -> Self {
        Self {
            rest: datum,
            datum,
            allowance: datum
                .len()
                .saturating_mul(VALUES_PER_BYTE)
                .saturating_add(FREE_VALUES),
        }
    }

    /// The bytes that are not read yet.
    #[must_use]
    #[inline]
    pub const fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// Goes back to the place at which `left` bytes were not read yet.
    pub fn rewind_to(&mut self, left: usize) {
        self.rest = self.datum.split_at(self.datum.len().saturating_sub(left)).1;
    }
}

#[expect(
    clippy::missing_errors_doc,
    reason = "each method fails if the next bytes are not such a value"
)]
impl<'a> Reader<'a> {
    /// Checks that the datum is used up.
    #[inline]
    pub const fn end(&self) -> Result<(), Malformed> {
        if self.rest.is_empty() {
            Ok(())
        } else {
            Err(Malformed::Trailing)
        }
    }

    /// Counts values against the datum's allowance.
    #[inline]
    pub fn spend(&mut self, values: usize) -> Result<(), Malformed> {
        self.allowance = self
            .allowance
            .checked_sub(values)
            .ok_or(Malformed::TooMany)?;
        Ok(())
    }

    /// Reads a long.
    #[inline(always)]
    pub fn long(&mut self) -> Result<i64, Malformed> {
        let zigzag = match self.rest {
            [byte @ 0..0x80, rest @ ..] => {
                self.rest = rest;
                u64::from(*byte)
            }
            _ => self.varint()?,
        };
        Ok((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed())
    }

    /// Reads up to eight bytes without a branch for each.
    #[inline(always)]
    fn varint(&mut self) -> Result<u64, Malformed> {
        let word = self
            .rest
            .first_chunk()
            .map_or(u64::MAX, |bytes| u64::from_le_bytes(*bytes));
        let ends = !word & HIGH_BITS;
        if ends == 0 {
            return self.long_varint();
        }
        self.fixed(ends.trailing_zeros() as usize / 8 + 1)?;
        // Keep the bytes up to the first end, then close the gaps of their high bits in three steps.
        let bits = word & (ends ^ (ends - 1)) & !HIGH_BITS;
        let bits = (bits & 0x007f_007f_007f_007f) | (bits & 0x7f00_7f00_7f00_7f00) >> 1;
        let bits = (bits & 0x0000_3fff_0000_3fff) | (bits & 0x3fff_0000_3fff_0000) >> 2;
        Ok((bits & 0x0fff_ffff) | (bits & 0x0fff_ffff_0000_0000) >> 4)
    }

    fn long_varint(&mut self) -> Result<u64, Malformed> {
        let mut bytes = self.rest.iter();
        let mut value = 0;
        for shift in (0..10).map(|position| position * 7) {
            let byte = *bytes.next().ok_or(Malformed::Truncated)?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 && (shift < 63 || byte <= 1) {
                self.rest = bytes.as_slice();
                return Ok(value);
            }
        }
        Err(Malformed::Overlong)
    }

    /// Reads an int.
    #[inline]
    pub fn int(&mut self) -> Result<i32, Malformed> {
        i32::try_from(self.long()?).map_err(|_| Malformed::Overlong)
    }

    /// Reads a boolean.
    #[inline]
    pub fn boolean(&mut self) -> Result<bool, Malformed> {
        match self.array()? {
            [0] => Ok(false),
            [1] => Ok(true),
            [_] => Err(Malformed::Boolean),
        }
    }

    /// Reads a float.
    #[inline]
    pub fn float(&mut self) -> Result<f32, Malformed> {
        self.array().map(f32::from_le_bytes)
    }

    /// Reads a double.
    #[inline]
    pub fn double(&mut self) -> Result<f64, Malformed> {
        self.array().map(f64::from_le_bytes)
    }

    /// Reads `N` bytes.
    #[inline]
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let (bytes, rest) = self.rest.split_first_chunk().ok_or(Malformed::Truncated)?;
        self.rest = rest;
        Ok(*bytes)
    }

    /// Reads a fixed.
    #[inline]
    pub fn fixed(&mut self, size: usize) -> Result<&'a [u8], Malformed> {
        self.rest.split_off(..size).ok_or(Malformed::Truncated)
    }

    #[inline(always)]
    fn length(&mut self) -> Result<usize, Malformed> {
        usize::try_from(self.long()?).map_err(|_| Malformed::NegativeLength)
    }

    /// Reads bytes with their length.
    #[inline(always)]
    pub fn bytes(&mut self) -> Result<&'a [u8], Malformed> {
        let length = self.length()?;
        self.fixed(length)
    }

    /// Reads a string.
    #[inline]
    pub fn string(&mut self) -> Result<&'a str, Malformed> {
        simdutf8::basic::from_utf8(self.bytes()?).map_err(|_| Malformed::Utf8)
    }

    /// Reads a string as its checked bytes, which is quicker than [`Self::string`] for short ASCII.
    #[inline(always)]
    pub fn string_bytes(&mut self) -> Result<&'a [u8], Malformed> {
        let bytes = self.bytes()?;
        let word = |bytes: &[u8; 8]| u64::from_ne_bytes(*bytes);
        let all_bits = match bytes.last_chunk() {
            Some(last) => bytes
                .as_chunks()
                .0
                .iter()
                .fold(word(last), |all, next| all | word(next)),
            None => bytes.iter().fold(0, |all, next| all | u64::from(*next)),
        };
        if all_bits & HIGH_BITS != 0 {
            simdutf8::basic::from_utf8(bytes).map_err(|_| Malformed::Utf8)?;
        }
        Ok(bytes)
    }

    /// Reads the number of a union branch or an enum symbol, and returns that choice.
    #[inline]
    pub fn choice<'c, T>(&mut self, choices: &'c [T]) -> Result<&'c T, Malformed> {
        let index = usize::try_from(self.long()?).ok();
        let choice = index.and_then(|index| choices.get(index));
        choice.ok_or(Malformed::Index)
    }

    /// Reads the blocks of an array or a map, and calls `item` for each of their items.
    #[inline]
    pub fn items<E: From<Malformed>>(
        &mut self,
        mut item: impl FnMut(&mut Self) -> Result<(), E>,
    ) -> Result<(), E> {
        loop {
            let count = self.long()?;
            if count == 0 {
                return Ok(());
            }
            // A negative count is followed by the size of the block.
            if count < 0 && self.length()? > self.rest.len() {
                return Err(Malformed::Truncated.into());
            }
            let count = usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX);
            self.spend(count)?;
            for _ in 0..count {
                item(self)?;
            }
        }
    }
}

/// Appends an int or a long.
#[inline]
pub fn put_long(out: &mut Vec<u8>, value: i64) {
    let mut zigzag = ((value << 1) ^ (value >> 63)).cast_unsigned();
    while zigzag >= 0x80 {
        out.push((zigzag & 0x7f) as u8 | 0x80);
        zigzag >>= 7;
    }
    out.push((zigzag & 0x7f) as u8);
}

/// Appends a length, a count or the number of a choice.
#[inline]
pub fn put_count(out: &mut Vec<u8>, count: usize) {
    put_long(out, i64::try_from(count).unwrap_or(i64::MAX));
}

/// Appends bytes or a string, with the length.
#[inline]
pub fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_count(out, bytes.len());
    out.extend_from_slice(bytes);
}

/// Appends an array or a map as one block; `item` appends each item.
///
/// # Errors
/// Returns the first error of `item`.
pub fn put_items<T, E>(
    out: &mut Vec<u8>,
    items: impl ExactSizeIterator<Item = T>,
    mut item: impl FnMut(&mut Vec<u8>, T) -> Result<(), E>,
) -> Result<(), E> {
    if items.len() > 0 {
        put_count(out, items.len());
    }
    for each in items {
        item(out, each)?;
    }
    out.push(0);
    Ok(())
}
