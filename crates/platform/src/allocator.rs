//! Settings of the C library's memory allocator.

/// Makes the process return large buffers to the kernel when it frees them.
///
/// By default, glibc raises its limits after the first large buffer is freed, and each thread then keeps what
/// it has used once. After one base backup, an agent kept 40 MiB that it did not use. Other C libraries need
/// no setting.
pub fn release_large_buffers() {
    #[cfg(target_env = "gnu")]
    for parameter in [libc::M_MMAP_THRESHOLD, libc::M_TRIM_THRESHOLD] {
        /// Above the 1 MiB of the buffers that are allocated all the time, in bytes.
        const LIMIT: i32 = 2 << 20;
        // SAFETY: the call takes two numbers, and locks the allocator while it changes the setting.
        #[allow(unsafe_code)]
        unsafe {
            libc::mallopt(parameter, LIMIT);
        }
    }
}
