//! The settings of glibc's allocator, which the binary uses for all but small blocks.

/// Prepares the allocator for a command that passes large buffers between threads. Call it before any thread starts.
///
/// - One arena keeps a load within its memory bound (I8). By default each thread has its own arena and cannot reuse
///   memory that another has freed: a load of a thousand columns then takes nine times the memory.
/// - Freed buffers stay in the heap, up to 16 MiB at its top. By default they return to the system at once, and the
///   next ones cost a page fault for each page.
#[expect(unsafe_code, reason = "no library offers it in safe code")]
pub(super) fn tune_for_batches() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    for (parameter, value) in [
        (libc::M_ARENA_MAX, 1),
        (libc::M_MMAP_THRESHOLD, 4 << 20),
        (libc::M_TRIM_THRESHOLD, 16 << 20),
    ] {
        // SAFETY: the call only sets an allocator parameter, and no other thread has started yet.
        unsafe { libc::mallopt(parameter, value) };
    }
}
