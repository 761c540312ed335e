//! A receiver of HTTP requests that can misbehave.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::time::{Instant, sleep};
use trine_notify::Courier;
use trine_platform::{BoxStream, Clock, Listener, Network};
use trine_protocol::Moment;

/// The receiver's URL. Its server is the only one on the network.
pub(crate) const URL: &str = "http://10.0.0.9/hook?x=1";

/// 22 December 2026, 00:20:05 UTC.
pub(crate) const TODAY: Duration = Duration::from_secs(1_797_898_805);

/// How the receiver treats a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Behaviour {
    Accept,
    /// The connection is refused.
    Refuse,
    /// The answer comes after the sender has given up. The request was accepted.
    Slow,
    /// The answer is a server error.
    Fail,
    /// The answer leads to another server, which does not exist.
    Redirect,
    /// The connection ends before the answer. The request was accepted.
    CloseBeforeAnswer,
    /// The connection ends in the middle of the answer. The request was accepted.
    CloseInAnswer,
    /// The answer is this text.
    Say(&'static str),
}

impl Behaviour {
    pub(crate) const FAULTS: [Self; 6] =
        [Self::Refuse, Self::Slow, Self::Fail, Self::Redirect, Self::CloseBeforeAnswer, Self::CloseInAnswer];
}

/// A request as it has arrived.
#[derive(Clone, Debug)]
pub(crate) struct Received {
    pub(crate) line: String,
    /// The names are in lower case.
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) body: String,
}

/// A network with one server, which answers as `behave` says.
pub(crate) struct Receiver {
    behave: Box<dyn Fn() -> Behaviour + Send + Sync>,
    /// All requests that the receiver has accepted.
    accepted: Arc<Mutex<Vec<Received>>>,
}

impl Receiver {
    pub(crate) fn new(behave: impl Fn() -> Behaviour + Send + Sync + 'static) -> Arc<Self> {
        Arc::new(Self { behave: Box::new(behave), accepted: Arc::default() })
    }

    pub(crate) fn accepted(&self) -> Vec<Received> {
        self.accepted.lock().unwrap().clone()
    }

    /// A courier whose clock moves with tokio's time.
    pub(crate) fn courier(self: &Arc<Self>) -> Courier {
        let network = MemoryNetwork(Arc::clone(self));
        Courier::new(Arc::new(TestClock(Instant::now())), Arc::new(network)).with_proxies(Default::default())
    }
}

#[derive(derive_more::Debug)]
#[debug("MemoryNetwork")]
struct MemoryNetwork(Arc<Receiver>);

#[async_trait]
impl Network for MemoryNetwork {
    async fn connect(&self, to: SocketAddr) -> io::Result<BoxStream> {
        assert_eq!(to, SocketAddr::from(([10, 0, 0, 9], 80)), "only the configured server is called");
        let behaviour = (self.0.behave)();
        if behaviour == Behaviour::Refuse {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let (near, far) = duplex(1 << 20);
        tokio::spawn(serve(far, behaviour, Arc::clone(&self.0.accepted)));
        Ok(Box::new(near))
    }

    async fn listen(&self, _: SocketAddr) -> io::Result<Box<dyn Listener>> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

async fn serve(mut stream: DuplexStream, behaviour: Behaviour, accepted: Arc<Mutex<Vec<Received>>>) {
    let Some(request) = read(&mut stream).await else { return };
    let answer = match behaviour {
        Behaviour::Say(text) => text,
        Behaviour::Fail => "HTTP/1.1 500 Internal Server Error\r\ncontent-length: 0\r\n\r\n",
        Behaviour::Redirect => "HTTP/1.1 307 X\r\nlocation: http://10.0.0.66/\r\ncontent-length: 0\r\n\r\n",
        _ => {
            accepted.lock().unwrap().push(request);
            match behaviour {
                Behaviour::CloseBeforeAnswer => return,
                Behaviour::CloseInAnswer => "HTTP/1.1 200 OK\r\ncontent-length: 100\r\n\r\nhalf",
                _ => "HTTP/1.1 202 Accepted\r\ncontent-length: 2\r\n\r\nok",
            }
        }
    };
    if behaviour == Behaviour::Slow {
        sleep(Duration::from_secs(60)).await;
    }
    // The sender may be gone.
    let _ = stream.write_all(answer.as_bytes()).await;
}

async fn read(stream: &mut DuplexStream) -> Option<Received> {
    let mut bytes = Vec::new();
    loop {
        if stream.read_buf(&mut bytes).await.ok()? == 0 {
            return None;
        }
        let Ok(text) = std::str::from_utf8(&bytes) else { continue };
        let Some((head, body)) = text.split_once("\r\n\r\n") else { continue };
        let mut lines = head.lines();
        let line = lines.next()?.to_owned();
        let header = |line: &str| {
            let (name, value) = line.split_once(": ")?;
            Some((name.to_lowercase(), value.to_owned()))
        };
        let headers: BTreeMap<_, _> = lines.filter_map(header).collect();
        let length = headers.get("content-length").map_or(0, |length| length.parse().unwrap());
        if body.len() >= length {
            return Some(Received { line, body: body.to_owned(), headers });
        }
    }
}

/// Moves with tokio's time.
#[derive(Debug)]
struct TestClock(Instant);

impl Clock for TestClock {
    fn now(&self) -> Moment {
        Moment::ZERO + self.0.elapsed()
    }

    fn wall(&self) -> Duration {
        TODAY + self.0.elapsed()
    }
}
