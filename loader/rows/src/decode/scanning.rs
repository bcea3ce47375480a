//! The inner loops of the JSON reader, which look at 8 or 16 bytes at a time.

use wide::u8x16;

const fn ends_plain_text(byte: u8) -> bool {
    matches!(byte, b'"' | b'\\' | 0..=0x1F)
}

/// Returns the first position from `at` on with a quote, a backslash or a control character; the length if there is none.
#[inline(always)]
pub(super) fn plain_end(bytes: &[u8], mut at: usize) -> usize {
    let stops = |block: &[u8; 16]| {
        let block = u8x16::from_array(*block);
        let is = |byte| block.simd_eq(u8x16::splat(byte));
        (is(b'"') | is(b'\\') | block.min(u8x16::splat(0x1F)).simd_eq(block)).to_bitmask()
    };
    while let Some(block) = bytes.get(at..).and_then(<[u8]>::first_chunk) {
        match stops(block) {
            0 => at += 16,
            found => return at + found.trailing_zeros() as usize,
        }
    }
    let rest = bytes.get(at..).unwrap_or_default();
    let plain = match bytes.last_chunk() {
        // The last block overlaps the bytes before `at`.
        Some(block) => (stops(block) >> (16 - rest.len())).trailing_zeros() as usize,
        None => rest
            .iter()
            .take_while(|byte| !ends_plain_text(**byte))
            .count(),
    };
    at + plain.min(rest.len())
}

/// Returns the position of the opening quote where `text` first stands in quotes. Unlike a general search, it needs no set-up.
pub(super) fn find_quoted(bytes: &[u8], text: &[u8]) -> Option<usize> {
    let is_at = |at: usize| matches!(bytes.get(at..at + text.len() + 2), Some([b'"', inner @ .., b'"']) if inner == text);
    let equal = |at: usize, byte: u8| {
        Some(u8x16::from_array(*bytes.get(at..)?.first_chunk()?).simd_eq(u8x16::splat(byte)))
    };
    let mut start = 0;
    while let Some(closing) = equal(start + text.len() + 1, b'"') {
        let mut candidates =
            (equal(start, b'"')? & equal(start + 1, *text.first()?)? & closing).to_bitmask();
        while candidates != 0 {
            let at = start + candidates.trailing_zeros() as usize;
            if is_at(at) {
                return Some(at);
            }
            candidates &= candidates - 1;
        }
        start += 16;
    }
    (start..bytes.len()).find(|at| is_at(*at))
}

/// Returns the value of the decimal digits that `bytes` begin with, modulo 2^64, and their number.
#[inline(always)]
pub(super) fn leading_digits(bytes: &[u8]) -> (u64, usize) {
    const ONES: u64 = 0x0101_0101_0101_0101;
    const POWERS_OF_TEN: [u64; 9] = [
        1,
        10,
        100,
        1_000,
        10_000,
        100_000,
        1_000_000,
        10_000_000,
        100_000_000,
    ];
    let (mut value, mut count) = (0_u64, 0);
    while let Some(eight) = bytes.get(count..).and_then(<[u8]>::first_chunk) {
        let digits = u64::from_le_bytes(*eight) ^ (ONES * 0x30);
        // A byte above 9 has a bit in its upper half, before or after adding 6.
        let others = (digits | digits.wrapping_add(ONES * 6)) & (ONES * 0xF0);
        let found = others.trailing_zeros() / 8;
        // Zeros take the place of the other bytes, in front.
        let digits = digits.unbounded_shl(64 - 8 * found);
        let pairs = (digits * 10 + (digits >> 8)) & 0x00FF_00FF_00FF_00FF;
        let fours = (pairs * 100 + (pairs >> 16)) & 0x0000_FFFF_0000_FFFF;
        let scale = POWERS_OF_TEN.get(found as usize).copied().unwrap_or(1);
        value = value
            .wrapping_mul(scale)
            .wrapping_add((fours & 0xFFFF) * 10_000 + (fours >> 32));
        count += found as usize;
        if found < 8 {
            return (value, count);
        }
    }
    while let Some(digit @ b'0'..=b'9') = bytes.get(count) {
        value = value.wrapping_mul(10).wrapping_add(u64::from(digit - b'0'));
        count += 1;
    }
    (value, count)
}

/// A key in quotes, as a record without escapes has it.
#[derive(Debug)]
pub(super) struct QuotedKey {
    /// Empty if the key needs escapes, so that no record has it as it is.
    bytes: Box<[u8]>,
    /// Its first 16 bytes, and the bits of a block that they cover.
    start: u128,
    mask: u128,
}

impl QuotedKey {
    pub(super) fn new(key: &str) -> Self {
        let bytes = match key.bytes().any(ends_plain_text) {
            true => Vec::new(),
            false => format!("\"{key}\"").into_bytes(),
        };
        let word = |of: fn(u8) -> u8| {
            bytes
                .iter()
                .take(16)
                .rev()
                .fold(0, |word, byte| word << 8 | u128::from(of(*byte)))
        };
        Self {
            start: word(|byte| byte),
            mask: word(|_| u8::MAX),
            bytes: bytes.into(),
        }
    }

    /// Returns its length if `text` begins with it, and 0 otherwise.
    #[inline(always)]
    pub(super) fn length_in(&self, text: &[u8]) -> usize {
        let is_found = match text.first_chunk() {
            Some(block) if self.bytes.len() <= 16 => {
                u128::from_le_bytes(*block) & self.mask == self.start
            }
            _ => text.starts_with(&self.bytes),
        };
        if is_found { self.bytes.len() } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns texts of every length up to 40, with every byte at every place.
    fn texts(filler: &[u8]) -> impl Iterator<Item = Vec<u8>> {
        let places = (1..=40).flat_map(|length| (0..length).map(move |place| (length, place)));
        places.flat_map(move |(length, place)| {
            (0..=u8::MAX).map(move |byte| {
                let mut text: Vec<_> = filler.iter().copied().cycle().take(length).collect();
                text[place] = byte;
                text
            })
        })
    }

    #[test]
    fn plain_end_agrees_with_a_bytewise_search() {
        for text in texts(b"a") {
            for at in [0, text.len() / 2, text.len()] {
                let plain = text[at..]
                    .iter()
                    .take_while(|byte| !ends_plain_text(**byte));
                assert_eq!(
                    plain_end(&text, at),
                    at + plain.count(),
                    "{text:?} from {at}"
                );
            }
        }
    }

    #[test]
    fn leading_digits_agree_with_a_bytewise_sum() {
        for text in texts(b"99887654321") {
            let digits = || text.iter().take_while(|byte| byte.is_ascii_digit());
            let value = digits().fold(0_u64, |sum, digit| {
                sum.wrapping_mul(10).wrapping_add((digit - b'0').into())
            });
            assert_eq!(leading_digits(&text), (value, digits().count()), "{text:?}");
        }
    }

    #[test]
    fn a_key_matches_only_itself() {
        for (length, rest) in
            (0..20).flat_map(|length| [(length, ":1"), (length, ":\"a long value follows\"")])
        {
            let name = "k".repeat(length);
            let found = |written: &str| {
                QuotedKey::new(&name).length_in(format!("\"{written}\"{rest}").as_bytes())
            };
            assert_eq!((found(&name), found(&format!("{name}k"))), (length + 2, 0));
        }
        assert_eq!(
            QuotedKey::new("a\"b").length_in(br#""a"b":1,"another":2"#),
            0
        );
    }
}
