//! Settings of the C library's memory allocator.

/// Makes the process return each buffer of at least `min_bytes` bytes to the kernel when it frees it.
///
/// By default, glibc raises its limits after the first large buffer is freed, and each thread then keeps what
/// it has used once. After one base backup, an agent kept 40 MiB that it did not use. Other C libraries need
/// no setting. A buffer above the limit costs a page fault for each of its pages, each time.
pub fn release_large_buffers(min_bytes: i32) {
    #[cfg(target_env = "gnu")]
    for parameter in [libc::M_MMAP_THRESHOLD, libc::M_TRIM_THRESHOLD] {
        // SAFETY: the call takes two numbers, and locks the allocator while it changes the setting.
        #[allow(unsafe_code)]
        unsafe {
            libc::mallopt(parameter, min_bytes);
        }
    }
    #[cfg(not(target_env = "gnu"))]
    let _ = min_bytes;
}
