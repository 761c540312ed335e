//! Asks all nodes of a cluster again and again, from the clients' network.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Result, anyhow};

use crate::cluster::Cluster;

/// The threads that ask the nodes. Each node has one.
#[derive(Debug)]
pub struct Poller<A> {
    stop: Arc<AtomicBool>,
    threads: Vec<(String, PollingThread<A>)>,
}

type PollingThread<A> = JoinHandle<Result<Vec<A>>>;

impl<A: Send + 'static> Poller<A> {
    /// Calls `ask` with this port of each node and the node's answers so far, with `pause` between two calls.
    pub(crate) fn start(
        cluster: &Cluster,
        port: u16,
        pause: Duration,
        ask: impl Fn(SocketAddr, &mut Vec<A>) + Clone + Send + 'static,
    ) -> Result<Self> {
        let mut this = Self { stop: Arc::default(), threads: Vec::new() };
        for node in cluster.nodes() {
            let address = SocketAddr::new(node.address.parse()?, port);
            let (ask, stop) = (ask.clone(), Arc::clone(&this.stop));
            let thread = cluster.client_namespace().spawn(move || {
                let mut answers = Vec::new();
                while !stop.load(Ordering::Relaxed) {
                    ask(address, &mut answers);
                    std::thread::sleep(pause);
                }
                Ok(answers)
            });
            this.threads.push((node.name.clone(), thread));
        }
        Ok(this)
    }

    /// Stops, and returns the answers of each node.
    ///
    /// # Errors
    /// A thread could not ask.
    pub fn finish(mut self) -> Result<Vec<(String, Vec<A>)>> {
        self.stop.store(true, Ordering::Relaxed);
        let join = |(node, thread): (String, PollingThread<A>)| {
            let answers =
                thread.join().map_err(|_| anyhow!("the thread that asks {node} has panicked"))??;
            Ok((node, answers))
        };
        std::mem::take(&mut self.threads).into_iter().map(join).collect()
    }
}

impl<A> Drop for Poller<A> {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}
