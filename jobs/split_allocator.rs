//! The binary's allocator: mimalloc for small blocks, and the system's for all others.
//!
//! A load confines glibc to one arena, whose lock its threads would fight over for every small block of nested rows.
//! mimalloc alone would exceed the memory bound (I8), because its threads keep the large blocks that they have freed.
#![expect(unsafe_code, reason = "an allocator cannot be written without it")]

use std::alloc::{GlobalAlloc, Layout, System};

use mimalloc::MiMalloc;

const MAX_SMALL_BYTES: usize = 1024;

#[global_allocator]
static ALLOCATOR: SplitAllocator = SplitAllocator;

struct SplitAllocator;

const fn is_small(size: usize) -> bool {
    size <= MAX_SMALL_BYTES
}

/// Calls a method of the allocator that owns the blocks of this size.
macro_rules! by_size {
    ($size:expr, $method:ident($($argument:expr),*)) => {
        match is_small($size) {
            true => MiMalloc.$method($($argument),*),
            false => System.$method($($argument),*),
        }
    };
}

// SAFETY: callers pass the size with which a block was allocated, so each block returns to the allocator that made it.
unsafe impl GlobalAlloc for SplitAllocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: both allocators have the caller's contract.
        unsafe { by_size!(layout.size(), alloc(layout)) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: both allocators have the caller's contract.
        unsafe { by_size!(layout.size(), alloc_zeroed(layout)) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the size selects the allocator that made the block.
        unsafe { by_size!(layout.size(), dealloc(block, layout)) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        if is_small(layout.size()) == is_small(new_size) {
            // SAFETY: the block stays with the allocator that made it.
            return unsafe { by_size!(new_size, realloc(block, layout, new_size)) };
        }
        // SAFETY: the caller vouches for the new layout, and both blocks have the bytes that are copied.
        unsafe {
            let moved = self.alloc(Layout::from_size_align_unchecked(new_size, layout.align()));
            if !moved.is_null() {
                moved.copy_from_nonoverlapping(block, layout.size().min(new_size));
                self.dealloc(block, layout);
            }
            moved
        }
    }
}

#[cfg(test)]
mod tests {
    use super::MAX_SMALL_BYTES;

    #[test]
    fn a_block_keeps_its_bytes_on_its_way_between_the_allocators() {
        let numbers = || (0..=u8::MAX).cycle();
        let mut bytes = Vec::new();
        for number in numbers().take(3 * MAX_SMALL_BYTES) {
            bytes.reserve_exact(1);
            bytes.push(number);
        }
        while bytes.pop().is_some() {
            bytes.shrink_to_fit();
            assert!(bytes.iter().copied().eq(numbers().take(bytes.len())));
        }
    }
}
