//! Speeds up the end of a process that was killed.

use std::os::fd::{AsFd, AsRawFd};

/// Frees the memory of a killed process on the calling thread, while the process frees it on another core.
///
/// A process counts as ended only after its memory is free, and a failover waits for this. For 450 MiB, the
/// call has shortened the wait by about a third. `pidfd` is a descriptor from `pidfd_open`.
///
/// The kernel refuses the call if the process was not killed, has come too far, or if Linux is older than
/// 5.15. The process then ends as it would anyway.
///
/// The calling thread loses its real-time priority: a large database takes seconds, and the kernel ends a
/// real-time thread that computes for so long.
pub fn free_memory_of_killed(pidfd: impl AsFd) {
    crate::priority::leave_real_time();
    // SAFETY: the call takes two numbers, and touches no memory of this process.
    #[allow(unsafe_code)]
    unsafe {
        libc::syscall(libc::SYS_process_mrelease, pidfd.as_fd().as_raw_fd(), 0);
    }
}
