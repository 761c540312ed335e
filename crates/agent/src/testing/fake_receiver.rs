//! A receiver of notifications.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use trine_platform::{BoxStream, Listener, Network};

/// A network with one HTTP server, which accepts every request.
#[derive(Debug, Default)]
pub(crate) struct FakeReceiver {
    received: Arc<Mutex<Vec<Value>>>,
    is_down: AtomicBool,
}

impl FakeReceiver {
    /// The URL of the server.
    pub(crate) const URL: &'static str = "http://10.0.0.9/";

    /// The JSON of each request, in the order of their arrival. `null` stands for a request without a body.
    pub(crate) fn received(&self) -> Vec<Value> {
        self.received.lock().clone()
    }

    /// Refuses all connections from now on, or accepts them again.
    pub(crate) fn set_down(&self, is_down: bool) {
        self.is_down.store(is_down, Ordering::Relaxed);
    }
}

#[async_trait]
impl Network for FakeReceiver {
    async fn connect(&self, _: SocketAddr) -> io::Result<BoxStream> {
        if self.is_down.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let (near, mut far) = duplex(1 << 16);
        let received = self.received.clone();
        tokio::spawn(async move {
            if let Some(request) = read_request(&mut far).await {
                received.lock().push(request);
                let _ = far.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await;
                // The client closes the connection.
                let _ = far.read_u8().await;
            }
        });
        Ok(Box::new(near))
    }

    async fn listen(&self, _: SocketAddr) -> io::Result<Box<dyn Listener>> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

async fn read_request(stream: &mut DuplexStream) -> Option<Value> {
    let mut bytes = Vec::new();
    while stream.read_buf(&mut bytes).await.ok()? > 0 {
        let text = String::from_utf8_lossy(&bytes);
        let Some((head, body)) = text.split_once("\r\n\r\n") else { continue };
        if head.starts_with("GET ") {
            return Some(Value::Null);
        }
        if let Ok(body) = serde_json::from_str(body) {
            return Some(body);
        }
    }
    None
}
