//! Loads bytes into the CPU's cache before they are needed.

const PREFETCH_DISTANCE_BYTES: usize = 2048;
const CACHE_LINE_BYTES: usize = 64;

/// Prefetches about as many bytes as `value` has, further on in its buffer. Another thread has received the records, and
/// each one's place depends on the length of the one before it, so a decoder would otherwise wait for memory at every record.
#[inline(always)]
pub(crate) fn prefetch_after(value: &[u8]) {
    let ahead = value.as_ptr().wrapping_add(PREFETCH_DISTANCE_BYTES);
    for line in 0..=value
        .len()
        .min(PREFETCH_DISTANCE_BYTES)
        .div_ceil(CACHE_LINE_BYTES)
    {
        prefetch(ahead.wrapping_add(line * CACHE_LINE_BYTES));
    }
}

/// Prefetches the first and the last bytes of `value`.
#[inline(always)]
pub(crate) fn prefetch_ends(value: &[u8]) {
    let ends = value.as_ptr_range();
    prefetch(ends.start);
    prefetch(ends.end);
}

#[cfg(target_arch = "x86_64")]
#[expect(unsafe_code, reason = "stable Rust has no safe prefetch")]
#[inline(always)]
fn prefetch(address: *const u8) {
    use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
    // SAFETY: every x86-64 processor has SSE, and a prefetch never faults, whatever its address.
    unsafe { _mm_prefetch::<_MM_HINT_T0>(address.cast()) }
}

#[cfg(not(target_arch = "x86_64"))]
const fn prefetch(_: *const u8) {}
