//! The server on loopback, over UDP and TCP.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, mpsc};
use std::time::Duration;

use hickory_proto::op::Message;
use hickory_proto::rr::RecordType;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use trine_dns::{DnsServer, DnsSockets, DnsSource, DnsView};
use trine_platform::{RelayThreads, TcpNetwork};

use super::{data, question, view, zone};

/// How long a test waits before it fails.
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// A defect that the first request meets. It blocks its thread until a message arrives here. If there is no
/// sender, it panics.
type Defect = Option<mpsc::Receiver<()>>;

/// Always returns the same view.
struct Source(Mutex<Defect>);

impl DnsSource for Source {
    fn view(&self) -> DnsView {
        let defect = self.0.lock().unwrap().take();
        if let Some(defect) = defect {
            defect.recv().expect("a defect in the agent");
        }
        view()
    }

    fn count_answer(&self, kind: &'static str, code: &'static str) {
        assert_eq!((kind, code), ("A", "NOERROR"));
    }
}

struct Server {
    address: SocketAddr,
    stop: CancellationToken,
    ended: JoinHandle<()>,
}

async fn start(defect: Defect) -> Server {
    start_with_patience(defect, WAIT_TIMEOUT).await
}

/// A thread that is busy for `patience` is replaced. Such a thread keeps its copy of the UDP socket.
async fn start_with_patience(defect: Defect, patience: Duration) -> Server {
    let sockets = DnsSockets::open("127.0.0.1:0".parse().unwrap(), &TcpNetwork).await.unwrap();
    let (address, stop) = (sockets.local_addr().unwrap(), CancellationToken::new());
    let server = DnsServer::new(zone(), Arc::new(Source(Mutex::new(defect))));
    let threads = RelayThreads::start(1).unwrap();
    let served = server.run(sockets, threads.clone(), stop.clone());
    let ended = tokio::spawn(async move {
        tokio::select! {
            () = served => {}
            () = threads.replace_hung_threads("dns", patience) => {}
        }
    });
    Server { address, stop, ended }
}

async fn ask_udp(client: &UdpSocket) -> Vec<String> {
    client.send(&question("prod.db.test.", RecordType::A).to_vec().unwrap()).await.unwrap();
    let mut reply = [0; 1500];
    let length = timeout(WAIT_TIMEOUT, client.recv(&mut reply)).await.unwrap().unwrap();
    data(&Message::from_vec(&reply[..length]).unwrap())
}

#[tokio::test]
async fn a_panic_costs_one_answer_and_both_ports_close_at_the_end() {
    let server = start(Some(mpsc::channel().1)).await;
    let client = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    client.connect(server.address).await.unwrap();
    client.send(&question("prod.db.test.", RecordType::A).to_vec().unwrap()).await.unwrap();
    // The server answers packets in their order, and the first one gets no answer.
    assert_eq!(ask_udp(&client).await, ["10.0.0.1"]);
    server.stop.cancel();
    timeout(WAIT_TIMEOUT, server.ended).await.unwrap().unwrap();
    std::net::UdpSocket::bind(server.address).unwrap();
}

#[tokio::test]
async fn an_answer_that_never_ends_stops_no_others() {
    let (go_on, defect) = mpsc::channel();
    let server = start_with_patience(Some(defect), Duration::from_millis(100)).await;
    let client = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    client.connect(server.address).await.unwrap();
    client.send(&question("prod.db.test.", RecordType::A).to_vec().unwrap()).await.unwrap();
    assert_eq!(ask_udp(&client).await, ["10.0.0.1"]);
    go_on.send(()).unwrap();
}

#[tokio::test]
async fn a_connection_carries_several_requests() {
    let server = start(None).await;
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    let message = question("prod-ro.db.test.", RecordType::A).to_vec().unwrap();
    let framed = [u16::try_from(message.len()).unwrap().to_be_bytes().as_slice(), &message].concat();
    stream.write_all(&[framed.clone(), framed].concat()).await.unwrap();
    for _ in 0..2 {
        let length = timeout(WAIT_TIMEOUT, stream.read_u16()).await.unwrap().unwrap();
        let mut reply = vec![0; usize::from(length)];
        stream.read_exact(&mut reply).await.unwrap();
        assert_eq!(data(&Message::from_vec(&reply).unwrap()), ["10.0.0.2", "10.0.0.3"]);
    }
    // A request that is too long ends its connection.
    stream.write_all(&[0xff; 2]).await.unwrap();
    let end = timeout(WAIT_TIMEOUT, stream.read_u16()).await.unwrap();
    assert!(end.is_err(), "{end:?}");
}
