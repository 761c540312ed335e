use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::Notify;
use tokio::task::{JoinHandle, yield_now};
use tokio::time::timeout;

use super::*;
use crate::counters::BusySessions;

/// A monitor that can signal one change twice. A `watch` channel does so when its value is read before its
/// waiters are woken.
#[derive(Clone, Default)]
struct TestMonitor(Arc<Inner>);

#[derive(Default)]
struct Inner {
    notify: Notify,
    is_over: AtomicBool,
    is_paused: AtomicBool,
    checks: AtomicUsize,
}

impl TestMonitor {
    /// Wakes the relay, and returns once the relay has checked for a change.
    async fn notify(&self) {
        let before = self.0.checks.load(SeqCst);
        self.0.notify.notify_waiters();
        while self.0.checks.load(SeqCst) == before {
            yield_now().await;
        }
    }
}

impl SessionMonitor for TestMonitor {
    fn has_changed(&self) -> bool {
        self.0.checks.fetch_add(1, SeqCst);
        self.0.is_over.load(SeqCst)
    }

    fn permitted(&self) -> bool {
        true
    }

    fn is_paused(&self) -> bool {
        self.0.is_paused.load(SeqCst)
    }

    fn changed(&self) -> impl Future<Output = ()> + Send + 'static {
        let monitor = self.0.clone();
        async move {
            loop {
                let notify = monitor.notify.notified();
                if monitor.is_over.load(SeqCst) {
                    return;
                }
                notify.await;
            }
        }
    }

    fn check(&mut self) -> Decision {
        if self.0.is_over.load(SeqCst) {
            Decision::End(SessionEnd::RouteChanged)
        } else {
            Decision::Continue { drain: false }
        }
    }
}

/// Bytes for many turns of a session.
const BULK: usize = 16 * MAX_READS * BUFFER_SIZE;

/// Starts a session. Returns the client's end, the database's end, and the session's task.
fn start(monitor: &TestMonitor) -> (DuplexStream, DuplexStream, JoinHandle<SessionEnd>) {
    let (client, clients_end) = tokio::io::duplex(BULK);
    let (backend, databases_end) = tokio::io::duplex(BULK);
    let mut watching = monitor.clone();
    let session = tokio::spawn(async move {
        let mut client = Conn::Boxed(Box::new(client));
        let backend = Conn::Boxed(Box::new(backend));
        let (busy, counters) = (BusySessions::default().increment(), Counters::default());
        let mut relay =
            Relay::new(&mut client, backend, Vec::new(), None, Duration::from_secs(1), busy, &counters);
        relay.run(&mut watching).await
    });
    (clients_end, databases_end, session)
}

#[tokio::test(start_paused = true)]
async fn an_answer_waits_while_the_permit_is_paused() {
    let monitor = TestMonitor::default();
    let (mut client, mut database, session) = start(&monitor);
    let mut answer = [0; 4];
    monitor.0.is_paused.store(true, SeqCst);
    database.write_all(b"done").await.unwrap();
    assert!(timeout(Duration::from_secs(60), client.read(&mut answer)).await.is_err());
    monitor.0.is_paused.store(false, SeqCst);
    timeout(Duration::from_secs(1), client.read_exact(&mut answer)).await.unwrap().unwrap();
    assert_eq!(&answer, b"done");

    // A session that ends during a pause does not send what has waited.
    monitor.0.is_paused.store(true, SeqCst);
    database.write_all(b"late").await.unwrap();
    assert!(timeout(Duration::from_secs(1), client.read(&mut answer)).await.is_err());
    monitor.0.is_over.store(true, SeqCst);
    assert_eq!(session.await.unwrap(), SessionEnd::RouteChanged);
    assert_eq!(client.read(&mut answer).await.unwrap(), 0);
}

/// Regression test. A session missed the end of a switchover: it had already read the route before, was woken
/// for that route afterwards, and this late wake-up used up the notification.
#[tokio::test]
async fn a_late_notification_does_not_hide_the_next_one() {
    let monitor = TestMonitor::default();
    let (_client, _database, session) = start(&monitor);
    while monitor.0.checks.load(SeqCst) == 0 {
        yield_now().await;
    }
    monitor.notify().await;
    monitor.0.is_over.store(true, SeqCst);
    monitor.0.notify.notify_waiters();
    let ended = timeout(Duration::from_secs(20), session).await;
    assert_eq!(ended.expect("in time").unwrap(), SessionEnd::RouteChanged);
}

#[tokio::test]
async fn other_tasks_run_between_the_turns_of_a_large_transfer() {
    for is_upload in [true, false] {
        let (client, database, _session) = start(&TestMonitor::default());
        let (mut from, mut to) = if is_upload { (client, database) } else { (database, client) };
        let mut bytes = vec![1; BULK];
        from.write_all(&bytes).await.unwrap();
        // This task goes on when the runtime has looked at its sockets.
        yield_now().await;
        let arrived = to.read(&mut bytes).await.unwrap();
        assert!(arrived <= 2 * MAX_READS * BUFFER_SIZE, "{arrived} bytes at once, upload: {is_upload}");
        to.read_exact(&mut bytes[arrived..]).await.unwrap();
    }
}
