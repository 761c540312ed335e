//! An HTTP proxy before [`S3Server`](crate::store::S3Server) that fails as an object store does.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use crate::namespace::Namespace;

const ADDRESS: &str = "127.0.0.1:9001";
const SERVER: &str = "127.0.0.1:9000";
/// How long a slow store takes for each write.
pub const SLOW_WRITE: Duration = Duration::from_secs(5);

/// What the proxy does to requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreFault {
    /// Each request gets 503.
    Down,
    /// Four of five requests get 503.
    Storm,
    /// Each write gets 409, and writes nothing.
    Conflicts,
    /// Each write gets 507.
    Full,
    /// Each write takes [`SLOW_WRITE`].
    Slow,
    /// Four of five requests take effect, and their connections end without a reply.
    LostReplies,
    /// Each deletion gets 403.
    NoDeletions,
    /// Each listing gets 403.
    NoListings,
}

#[derive(Debug, Default)]
struct State {
    fault: Option<StoreFault>,
    requests: u64,
    hits: u64,
    log_end: u64,
    is_closed: bool,
}

/// The proxy, in threads of this process. Dropping the value closes its port.
#[derive(Debug)]
pub struct FaultyProxy<'a> {
    network: &'a Namespace,
    state: Arc<Mutex<State>>,
}

impl<'a> FaultyProxy<'a> {
    /// The value of `store.url` for this proxy.
    pub const URL: &'static str = "s3://backups/a/b?endpoint=http://127.0.0.1:9001";

    /// Starts the proxy in the network of the server.
    ///
    /// # Errors
    /// The port is in use.
    pub fn start(network: &'a Namespace) -> Result<Self> {
        let listener = network.enter(|| Ok(TcpListener::bind(ADDRESS)?))?;
        let state = Arc::new(Mutex::new(State::default()));
        let shared = Arc::clone(&state);
        network.spawn(move || {
            for client in listener.incoming().take_while(|_| !shared.lock().unwrap().is_closed) {
                let (client, state) = (client?, Arc::clone(&shared));
                std::thread::spawn(move || serve(&client, &state));
            }
            Ok(())
        });
        Ok(Self { network, state })
    }

    /// Begins or ends a fault. Returns how many requests the fault before has hit.
    #[must_use]
    pub fn set_fault(&self, fault: Option<StoreFault>) -> u64 {
        let mut state = self.state.lock().unwrap();
        state.fault = fault;
        std::mem::take(&mut state.hits)
    }

    /// The greatest offset of the log that the server has been given.
    #[must_use]
    pub fn log_end(&self) -> u64 {
        self.state.lock().unwrap().log_end
    }
}

impl Drop for FaultyProxy<'_> {
    fn drop(&mut self) {
        self.state.lock().unwrap().is_closed = true;
        let _ = self.network.enter(|| Ok(TcpStream::connect(ADDRESS)?));
    }
}

impl State {
    /// The fault that hits the next request.
    fn draw(&mut self, request: &str) -> Option<StoreFault> {
        self.requests += 1;
        // A hash, so that no pattern of requests is always spared.
        let is_likely = !(self.requests.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32).is_multiple_of(5);
        let hit = self.fault.filter(|fault| match fault {
            StoreFault::Down => true,
            StoreFault::Storm | StoreFault::LostReplies => is_likely,
            StoreFault::Conflicts | StoreFault::Full | StoreFault::Slow => request.starts_with("PUT "),
            StoreFault::NoDeletions => request.starts_with("DELETE ") || request.contains("?delete"),
            StoreFault::NoListings => request.contains("list-type="),
        });
        self.hits += u64::from(hit.is_some());
        hit
    }
}

/// Answers one request, and closes the connection.
fn serve(mut client: &TcpStream, state: &Mutex<State>) -> Result<()> {
    let (head, body) = read_request(client)?;
    let is_write = head.starts_with("PUT ");
    let fault = state.lock().unwrap().draw(head.lines().next().unwrap_or_default());
    match fault {
        Some(StoreFault::Down | StoreFault::Storm) => return refuse(client, 503, "SlowDown"),
        Some(StoreFault::Conflicts) => return refuse(client, 409, "ConditionalRequestConflict"),
        Some(StoreFault::Full) => return refuse(client, 507, "XMinioStorageFull"),
        Some(StoreFault::NoDeletions | StoreFault::NoListings) => return refuse(client, 403, "AccessDenied"),
        Some(StoreFault::Slow) => std::thread::sleep(SLOW_WRITE),
        Some(StoreFault::LostReplies) | None => {}
    }
    let (mut server, mut reply) = (TcpStream::connect(SERVER)?, Vec::new());
    server.write_all(&[head.as_bytes(), b"Connection: close\r\n\r\n", &body].concat())?;
    server.read_to_end(&mut reply)?;
    // Only an object that exists can be reported as stored, so a refusal with 412 counts, too.
    if let Some(end) = end_of_piece(&head).filter(|_| is_write) {
        let mut state = state.lock().unwrap();
        state.log_end = state.log_end.max(end);
    }
    if fault != Some(StoreFault::LostReplies) {
        client.write_all(&reply)?;
    }
    Ok(())
}

/// Returns the head of a request without its empty line, and the body.
fn read_request(client: &TcpStream) -> Result<(String, Vec<u8>)> {
    let (mut reader, mut head, mut length) = (BufReader::new(client), String::new(), 0);
    loop {
        let mut line = String::new();
        ensure!(reader.read_line(&mut line)? > 0, "the client has gone");
        if line == "\r\n" {
            let mut body = vec![0; length];
            reader.read_exact(&mut body)?;
            return Ok((head, body));
        }
        if let Some(value) = line.to_lowercase().strip_prefix("content-length:") {
            length = value.trim().parse().context("the length")?;
        }
        head.push_str(&line);
    }
}

/// The offset TO, if the request names a piece `log/FROM-TO-…`.
fn end_of_piece(head: &str) -> Option<u64> {
    let (_, name) = head.lines().next()?.split_once("/log/")?;
    u64::from_str_radix(name.split('-').nth(1)?, 16).ok()
}

fn refuse(mut client: &TcpStream, status: u16, code: &str) -> Result<()> {
    let body = format!("<Error><Code>{code}</Code></Error>");
    let head = format!("HTTP/1.1 {status} {code}\r\nConnection: close\r\nContent-Length: {}", body.len());
    Ok(write!(client, "{head}\r\n\r\n{body}")?)
}
