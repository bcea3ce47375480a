//! Parquet's hybrid of run-length encoding and bit packing, for levels and dictionary indices.

/// Values are packed in groups of this many.
const GROUP: usize = 8;
/// The groups after one header, as many as other writers put there.
const MAX_GROUPS: usize = 63;

/// Appends numbers of `width` bits.
pub(super) fn encode(numbers: &[u32], width: u8, out: &mut Vec<u8>) {
    let mut rest = numbers;
    while let Some(first) = rest.first() {
        let groups = rest.chunks(GROUP).take(MAX_GROUPS);
        let taken = match groups.take_while(|group| !is_run(group)).count() {
            0 => {
                let count = rest.iter().take_while(|number| *number == first).count();
                repeat(*first, count, width, out);
                count
            }
            groups => {
                let packed = rest.get(..groups * GROUP).unwrap_or(rest);
                pack_groups(packed, width, out);
                packed.len()
            }
        };
        rest = rest.get(taken..).unwrap_or_default();
    }
}

/// Like [`encode`] for numbers with their repetitions, at a cost that does not depend on the length of a run.
pub(super) fn encode_runs(runs: &[(u32, usize)], width: u8, out: &mut Vec<u8>) {
    let mut unpacked = Vec::new();
    for &(number, count) in runs {
        // Only the last group may be incomplete.
        let filling = unpacked.len().next_multiple_of(GROUP) - unpacked.len();
        if count < filling + GROUP {
            unpacked.extend(std::iter::repeat_n(number, count));
            continue;
        }
        unpacked.extend(std::iter::repeat_n(number, filling));
        pack_groups(&unpacked, width, out);
        unpacked.clear();
        repeat(number, count - filling, width, out);
    }
    pack_groups(&unpacked, width, out);
}

fn pack_groups(numbers: &[u32], width: u8, out: &mut Vec<u8>) {
    for packed in numbers.chunks(MAX_GROUPS * GROUP) {
        let groups = packed.len().div_ceil(GROUP);
        varint(groups << 1 | 1, out);
        let end = out.len() + groups * usize::from(width);
        pack(packed, width, out);
        out.resize(end, 0);
    }
}

/// Appends a run of one number.
fn repeat(number: u32, count: usize, width: u8, out: &mut Vec<u8>) {
    varint(count << 1, out);
    out.extend(number.to_le_bytes().iter().take(width.div_ceil(8).into()));
}

#[inline]
fn is_run(group: &[u32]) -> bool {
    group.array_windows().all(|[one, next]| one == next)
}

/// Appends the numbers from the lowest bit on, and then up to eight bytes of zeros.
fn pack(numbers: &[u32], width: u8, out: &mut Vec<u8>) {
    let (mut word, mut bits) = (0_u64, 0);
    for number in numbers {
        word |= u64::from(*number) << bits;
        bits += width;
        if bits >= 32 {
            let [a, b, c, d, ..] = word.to_le_bytes();
            out.extend([a, b, c, d]);
            (word, bits) = (word >> 32, bits - 32);
        }
    }
    out.extend(word.to_le_bytes());
}

fn varint(mut number: usize, out: &mut Vec<u8>) {
    loop {
        let [low, ..] = number.to_le_bytes();
        number >>= 7;
        if number == 0 {
            return out.push(low);
        }
        out.push(low | 0x80);
    }
}
