//! A lost machine, for the tests of the crates that must notice one.

use std::os::fd::AsRawFd;

/// Makes the kernel drop all packets for this socket without an answer: none has so high a time to live.
/// A socket filter would need `CAP_NET_ADMIN` on some kernels.
#[allow(unsafe_code, reason = "no safe wrapper has this option")]
pub(crate) fn drop_all_packets(socket: &impl AsRawFd) {
    let (socket, least) = (socket.as_raw_fd(), 255_i32);
    // SAFETY: the kernel only reads the four bytes of `least`.
    let result =
        unsafe { libc::setsockopt(socket, libc::IPPROTO_IP, libc::IP_MINTTL, (&raw const least).cast(), 4) };
    assert_eq!(result, 0, "{}", std::io::Error::last_os_error());
}
