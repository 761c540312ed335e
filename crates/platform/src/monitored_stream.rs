//! A TCP connection that ends when the machine of its peer is lost.

use std::io;
use std::net::Shutdown;
use std::os::fd::AsRawFd;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Sleep, sleep};

use crate::MoveToRuntime;
use crate::peer_liveness::PeerLiveness;
use crate::tcp_info::TcpInfo;

/// A TCP connection that ends when the peer's machine has not responded for the response timeout, although
/// sent bytes wait for the peer. A peer that responds keeps its connection, however long it reads nothing.
///
/// The option `TCP_USER_TIMEOUT` can't do this: it also ends the connection of a peer that responds, but
/// whose window stays full. So this type regularly asks the kernel for the peer's last response.
///
/// Before Linux 6.15, the kernel probes a full window more and more rarely, at last every 2 min. There, a
/// peer that is lost after a long pause is noticed up to 6 min later, unless it is a node (see
/// [`expect_keepalive`](crate::expect_keepalive)).
///
/// While no bytes wait for the peer, only keepalive finds a lost peer. The creator of the socket sets it.
#[derive(Debug)]
pub struct MonitoredStream {
    socket: TcpStream,
    liveness: PeerLiveness,
    /// The time of the next check. `None`: no bytes wait for the peer.
    next_check: Option<Pin<Box<Sleep>>>,
}

impl MonitoredStream {
    /// Monitors the peer of `socket`. A lost peer is noticed within about 1.2 times the response timeout if
    /// this timeout is 4 s or more. With a shorter timeout this can take 4 s, because the kernel probes a
    /// full window at most once a second.
    #[must_use]
    pub fn new(socket: TcpStream, response_timeout: Duration) -> Self {
        limit_probe_interval(&socket, response_timeout / 4);
        Self { socket, liveness: PeerLiveness::new(response_timeout), next_check: None }
    }

    /// The number of bytes that wait to be read, if they fill the receive buffer, so that the peer can send
    /// no more. Always `None` before Linux 4.12.
    #[must_use]
    pub fn unread_if_full(&self) -> Option<usize> {
        let [used, size] = receive_memory(&self.socket)?;
        // The kernel closes the window a little before the buffer is full.
        let unread = (used >= size / 4 * 3).then(|| rustix::io::ioctl_fionread(&self.socket).ok())??;
        usize::try_from(unread).ok()
    }

    /// Sets the size of the receive buffer, within the kernel's limits. The kernel then no longer tunes it.
    pub fn set_receive_buffer(&self, bytes: usize) {
        // The kernel refuses no size.
        let _ = SockRef::from(&self.socket).set_recv_buffer_size(bytes);
    }

    pub(crate) fn expect_keepalive(&mut self) {
        self.liveness.expect_keepalive();
    }

    /// Makes the next check if it is due. `Ready`: the peer is lost, and the connection has ended. Otherwise
    /// the task is woken for the next check.
    fn poll_lost(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        while let Some(next_check) = &mut self.next_check {
            ready!(next_check.as_mut().poll(cx));
            self.next_check = None;
            match TcpInfo::read(&self.socket) {
                Ok(info) if !info.has_unacknowledged => {}
                Ok(info) if self.liveness.is_lost(&info) => return Poll::Ready(self.end()),
                Ok(_) => self.start_timer(),
                Err(error) => return Poll::Ready(error),
            }
        }
        Poll::Pending
    }

    fn start_timer(&mut self) {
        self.next_check = Some(Box::pin(sleep(self.liveness.check_interval())));
    }

    /// Ends the connection to a lost peer.
    fn end(&self) -> io::Error {
        let socket = SockRef::from(&self.socket);
        // These calls fail only if the connection has already ended. Without the first one, the kernel would
        // keep the unsent bytes after the close, and send them again for minutes. The second one wakes the
        // other task if one task reads and another one writes.
        let _ = socket.set_linger(Some(Duration::ZERO));
        let _ = socket.shutdown(Shutdown::Both);
        io::Error::new(io::ErrorKind::TimedOut, "the machine at the other end no longer responds")
    }

    /// Monitors the peer from the first written bytes on.
    fn after_write(
        &mut self,
        cx: &mut Context<'_>,
        written: Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        match &written {
            Poll::Ready(Ok(_)) if self.next_check.is_none() => self.start_timer(),
            Poll::Ready(_) => return written,
            Poll::Pending => {}
        }
        match self.poll_lost(cx) {
            Poll::Ready(error) => Poll::Ready(Err(error)),
            Poll::Pending => written,
        }
    }
}

impl AsyncRead for MonitoredStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        match Pin::new(&mut this.socket).poll_read(cx, buf) {
            Poll::Pending => this.poll_lost(cx).map(Err),
            read => read,
        }
    }
}

impl AsyncWrite for MonitoredStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = Pin::new(&mut this.socket).poll_write(cx, bytes);
        this.after_write(cx, written)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let written = Pin::new(&mut this.socket).poll_write_vectored(cx, pieces);
        this.after_write(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().socket).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().socket).poll_shutdown(cx)
    }
}

impl MoveToRuntime for MonitoredStream {
    fn move_to_runtime(self) -> io::Result<Self> {
        let is_monitoring = self.next_check.is_some();
        let socket = self.socket.move_to_runtime()?;
        let mut moved = Self { socket, liveness: self.liveness, next_check: None };
        if is_monitoring {
            // A timer belongs to the runtime on which it was created.
            moved.start_timer();
        }
        Ok(moved)
    }
}

/// The memory that received packets use, and its limit.
#[allow(unsafe_code)]
fn receive_memory(socket: &TcpStream) -> Option<[u32; 2]> {
    let mut values = [0_u32; 2];
    let mut len = size_of_val(&values) as libc::socklen_t;
    let (fd, buffer) = (socket.as_raw_fd(), values.as_mut_ptr().cast::<libc::c_void>());
    // SAFETY: the call writes at most `len` bytes to `values`, and keeps no reference. The socket is open
    // while `socket` exists.
    let result = unsafe { libc::getsockopt(fd, libc::SOL_SOCKET, libc::SO_MEMINFO, buffer, &mut len) };
    (result == 0).then_some(values)
}

/// Limits the time between two probes of a full window, and between two attempts to send bytes again. Does
/// nothing before Linux 6.15.
#[allow(unsafe_code)]
fn limit_probe_interval(socket: &TcpStream, interval: Duration) {
    /// From `linux/tcp.h`. The crate `libc` does not have this option.
    const TCP_RTO_MAX_MS: libc::c_int = 44;
    // The kernel accepts no other values.
    let interval = interval.clamp(Duration::from_secs(1), Duration::from_secs(120));
    let ms = interval.as_millis() as libc::c_int;
    let value = std::ptr::from_ref(&ms).cast::<libc::c_void>();
    let len = size_of::<libc::c_int>() as libc::socklen_t;
    // SAFETY: the call reads `len` bytes of `ms` and keeps no reference. The socket is open while `socket`
    // exists.
    unsafe { libc::setsockopt(socket.as_raw_fd(), libc::IPPROTO_TCP, TCP_RTO_MAX_MS, value, len) };
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use socket2::TcpKeepalive;
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn a_node_that_is_lost_during_a_pause_is_noticed_in_time_on_every_kernel() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let peer = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let second = Duration::from_secs(1);
        let keepalive = TcpKeepalive::new().with_time(second).with_interval(second);
        SockRef::from(&peer).set_tcp_keepalive(&keepalive).unwrap();
        // Without a limit for the probe interval, as before Linux 6.15.
        let socket = listener.accept().await.unwrap().0;
        let mut stream =
            MonitoredStream { socket, liveness: PeerLiveness::new(3 * second), next_check: None };
        stream.expect_keepalive();

        // More than the buffers of both sockets can hold.
        let bytes = vec![0; 32 << 20];
        let mut sending = pin!(stream.write_all(&bytes));
        assert!(timeout(2 * second, &mut sending).await.is_err(), "the peer reads nothing");
        // From now on, the peer's kernel sends nothing by itself, and drops all packets that arrive.
        SockRef::from(&peer).set_keepalive(false).unwrap();
        crate::deaf_socket::drop_all_packets(&peer);
        // The third probe without a response would be due only after 10 s.
        let lost = timeout(8 * second, sending).await.expect("in time").unwrap_err();
        assert_eq!(lost.kind(), io::ErrorKind::TimedOut);
    }
}
