//! The binary's allocator: mimalloc for small blocks, and the system's for all others.
//!
//! A load confines glibc to one arena, and its threads would contend for that lock at every small block of nested rows.
//! mimalloc alone would exceed the memory bound (I8), because its threads keep the large blocks that they have freed.
#![expect(unsafe_code, reason = "an allocator cannot be written without it")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::ptr::null_mut;

use mimalloc::MiMalloc;

const MAX_SMALL_BYTES: usize = 1024;
/// The alignment of every block from `malloc`.
const MALLOC_ALIGN: usize = 2 * size_of::<usize>();

#[global_allocator]
static ALLOCATOR: SplitAllocator = SplitAllocator;

struct SplitAllocator;

/// The origin of a block, which follows from its layout alone.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    Mimalloc,
    System,
    /// An aligned part of a larger block from the system; the word before it holds its offset from that block's start.
    /// glibc's `memalign` would cut small pieces off, which stay in the threads' caches and keep free blocks from coalescing.
    OverAligned,
}

impl Origin {
    const fn of(size: usize, align: usize) -> Self {
        match (size <= MAX_SMALL_BYTES, align <= MALLOC_ALIGN) {
            (true, _) => Self::Mimalloc,
            (false, true) => Self::System,
            (false, false) => Self::OverAligned,
        }
    }
}

/// Returns the layout of the block around an over-aligned one, unless that is too large.
fn with_padding(layout: Layout) -> Option<Layout> {
    Layout::from_size_align(layout.size() + layout.align(), MALLOC_ALIGN).ok()
}

impl SplitAllocator {
    /// Gets a block from the allocator that its layout selects, by means of `alloc`.
    #[inline]
    fn allocate(layout: Layout, alloc: impl Fn(&dyn GlobalAlloc, Layout) -> *mut u8) -> *mut u8 {
        match Origin::of(layout.size(), layout.align()) {
            Origin::Mimalloc => alloc(&MiMalloc, layout),
            Origin::System => alloc(&System, layout),
            Origin::OverAligned => {
                let outer = with_padding(layout).map_or(null_mut(), |outer| alloc(&System, outer));
                if outer.is_null() {
                    return outer;
                }
                let offset = layout.align() - outer.addr() % layout.align();
                // SAFETY: the offset is at least `MALLOC_ALIGN`, and at most the padding.
                unsafe {
                    let block = outer.add(offset);
                    block
                        .sub(size_of::<usize>())
                        .cast::<[u8; size_of::<usize>()]>()
                        .write(offset.to_ne_bytes());
                    block
                }
            }
        }
    }
}

// SAFETY: callers pass the layout with which a block was allocated, so each block returns to the allocator that made it.
unsafe impl GlobalAlloc for SplitAllocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the size is the caller's, or greater.
        Self::allocate(layout, |from, layout| unsafe { from.alloc(layout) })
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the size is the caller's, or greater.
        Self::allocate(layout, |from, layout| unsafe { from.alloc_zeroed(layout) })
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the layout selects the allocator that made the block, and `allocate` has stored an over-aligned one's offset.
        unsafe {
            match Origin::of(layout.size(), layout.align()) {
                Origin::Mimalloc => MiMalloc.dealloc(block, layout),
                Origin::System => System.dealloc(block, layout),
                Origin::OverAligned => {
                    let offset = usize::from_ne_bytes(
                        block
                            .sub(size_of::<usize>())
                            .cast::<[u8; size_of::<usize>()]>()
                            .read(),
                    );
                    if let Some(outer) = with_padding(layout) {
                        System.dealloc(block.sub(offset), outer);
                    }
                }
            }
        }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        let align = layout.align();
        // SAFETY: a block stays with the allocator that made it, or else is copied into one with the caller's new layout.
        unsafe {
            match (
                Origin::of(layout.size(), align),
                Origin::of(new_size, align),
            ) {
                (Origin::Mimalloc, Origin::Mimalloc) => MiMalloc.realloc(block, layout, new_size),
                (Origin::System, Origin::System) => System.realloc(block, layout, new_size),
                _ => {
                    let moved = self.alloc(Layout::from_size_align_unchecked(new_size, align));
                    if !moved.is_null() {
                        moved.copy_from_nonoverlapping(block, layout.size().min(new_size));
                        self.dealloc(block, layout);
                    }
                    moved
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::alloc::{Layout, alloc_zeroed, dealloc};
    use std::hint::black_box;

    use super::MAX_SMALL_BYTES;

    #[derive(Debug, Clone, Copy, PartialEq)]
    #[repr(align(128))]
    struct Aligned([u8; 128]);

    /// Grows a vector to three times the size of a small block, and shrinks it again, one item at a time.
    fn grow_and_shrink<T: PartialEq>(item: fn(u8) -> T) {
        let items = || (0..=u8::MAX).cycle().map(item);
        let is_intact = |block: &[T]| {
            black_box(block.as_ptr()).is_aligned()
                && block.iter().zip(items()).all(|(a, b)| *a == b)
        };
        let mut block = Vec::new();
        for item in items().take(3 * MAX_SMALL_BYTES / size_of::<T>()) {
            block.reserve_exact(1);
            block.push(item);
            assert!(is_intact(&block));
        }
        while block.pop().is_some() {
            block.shrink_to_fit();
            assert!(is_intact(&block));
        }
    }

    #[test]
    fn a_block_keeps_its_bytes_and_alignment_on_its_way_between_the_allocators() {
        grow_and_shrink(|byte| byte);
        grow_and_shrink(|byte| Aligned([byte; 128]));
    }

    #[test]
    fn a_reused_over_aligned_block_is_zeroed() {
        let layout = Layout::new::<[Aligned; 32]>();
        for _ in 0..8 {
            // SAFETY: the block is checked for null, has the layout's size, and is freed once.
            unsafe {
                let block = black_box(alloc_zeroed(layout));
                assert!(!block.is_null());
                let bytes = std::slice::from_raw_parts_mut(block, layout.size());
                assert!(bytes.iter().all(|byte| *byte == 0));
                black_box(bytes).fill(1);
                dealloc(block, layout);
            }
        }
    }
}
