//! Finds the IP addresses of hosts, and connects to them.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::future::select_ok;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::{BoxStream, HostAddress, HostPort, Network};

/// The shortest time between the beginnings of two lookups of a name.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(250);

/// How long a lookup has before it counts as failed and another one may begin. The operating system normally
/// gives up earlier.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(60);

/// How long an attempt to connect has before the host's next address is tried at the same time.
const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(50);

/// For so long, the caches of name servers may lack an address at which a host has answered.
const PROOF_LIFETIME: Duration = Duration::from_secs(120);

/// Finds the IP addresses of hosts, and connects to them. A clone has the same knowledge.
///
/// Each use of a name begins a new lookup, but does not wait for it: the last good answer is used. So a slow
/// name server delays nothing, and a changed address counts from the next use on. Only the first lookup of a
/// name is waited for.
#[derive(Clone, Debug)]
pub struct Resolver {
    network: Arc<dyn Network>,
    names: Arc<Mutex<BTreeMap<String, NameRecord>>>,
}

#[derive(Debug, Default)]
struct NameRecord {
    answer: watch::Sender<Answer>,
    /// The latest lookup and its beginning.
    lookup: Option<(Instant, JoinHandle<()>)>,
    /// Earlier lookups that still hang. Nothing can end them, and each of them keeps a thread.
    hung: Vec<JoinHandle<()>>,
}

/// What is known of a name. At first, nothing is.
#[derive(Clone, Debug, Default)]
struct Answer {
    /// The last good answer. The address in use comes first.
    addresses: Vec<IpAddr>,
    /// Why the latest lookup has failed.
    error: Option<String>,
    /// Where and when the host has proved who it is.
    proof: Option<(IpAddr, Instant)>,
}

impl Resolver {
    /// Creates a resolver that knows no name yet.
    #[must_use]
    pub fn new(network: Arc<dyn Network>) -> Self {
        Self { network, names: Arc::default() }
    }

    /// Returns the IP address of a host. If the host has several, this is the one that last accepted a
    /// connection of this resolver. The caller sets the deadline.
    ///
    /// # Errors
    /// The name is not known, or the name server has never answered.
    pub async fn ip_address(&self, host: &HostAddress) -> io::Result<IpAddr> {
        match host {
            HostAddress::Ip(ip) => Ok(*ip),
            HostAddress::Name(name) => {
                let addresses = wait_known(name, &self.look_up(name)).await?;
                addresses.first().copied().ok_or_else(|| io::ErrorKind::NotFound.into())
            }
        }
    }

    /// Returns the IP address of a host as far as it is known, and never waits. `None`: the first lookup of
    /// the name is not over, or no lookup has succeeded. Must be called on a runtime.
    #[must_use]
    pub fn known_ip_address(&self, host: &HostAddress) -> Option<IpAddr> {
        match host {
            HostAddress::Ip(ip) => Some(*ip),
            HostAddress::Name(name) => self.look_up(name).borrow().addresses.first().copied(),
        }
    }

    /// Opens a connection. If the host has several addresses, the first one that accepts is taken. The caller
    /// sets the deadline.
    ///
    /// # Errors
    /// The name is not known, or none of the addresses accepts a connection.
    pub async fn connect(&self, to: &HostPort) -> io::Result<BoxStream> {
        let name = match &to.host {
            HostAddress::Ip(ip) => return self.network.connect(SocketAddr::new(*ip, to.port)).await,
            HostAddress::Name(name) => name,
        };
        let answer = self.look_up(name);
        let addresses = wait_known(name, &answer).await?;
        let attempts: Vec<_> = addresses
            .into_iter()
            .zip(0_u32..)
            .map(|(ip, nth)| {
                Box::pin(self.try_address(SocketAddr::new(ip, to.port), NEXT_ADDRESS_DELAY * nth))
            })
            .collect();
        let ((stream, ip), _) = select_ok(attempts).await?;
        answer.send_modify(|known| move_to_front(&mut known.addresses, ip));
        Ok(stream)
    }

    /// Puts an address first at which the host has just proved who it is.
    pub fn confirm(&self, name: &str, ip: IpAddr) {
        self.look_up(name).send_modify(|known| {
            known.addresses.retain(|other| *other != ip);
            known.addresses.insert(0, ip);
            known.proof = Some((ip, Instant::now()));
        });
    }

    /// Lets the next answer of the name server decide again.
    pub fn doubt(&self, name: &str) {
        self.look_up(name).send_modify(|known| known.proof = None);
    }

    async fn try_address(&self, to: SocketAddr, delay: Duration) -> io::Result<(BoxStream, IpAddr)> {
        if !delay.is_zero() {
            sleep(delay).await;
        }
        match self.network.connect(to).await {
            Ok(stream) => Ok((stream, to.ip())),
            Err(e) => Err(io::Error::new(e.kind(), format!("{to}: {e}"))),
        }
    }

    /// Begins a lookup, unless one is in progress or has just begun. Returns the channel of the answers.
    fn look_up(&self, name: &str) -> watch::Sender<Answer> {
        let mut names = self.names.lock();
        let record = names.entry(name.to_owned()).or_default();
        record.hung.retain(|lookup| !lookup.is_finished());
        // Each lookup that hangs doubles the wait for the next one, so the threads stay few.
        let patience = LOOKUP_TIMEOUT * (1_u32 << record.hung.len());
        let is_due = record.lookup.as_ref().is_none_or(|(began, lookup)| {
            // A lookup can take half a minute. A second one at the same time would not be faster.
            let pause = if lookup.is_finished() { LOOKUP_INTERVAL } else { patience };
            began.elapsed() >= pause
        });
        if is_due {
            if let Some((_, hung)) = record.lookup.take().filter(|(_, lookup)| !lookup.is_finished()) {
                record.answer.send_modify(|known| known.update(name, Err(io::ErrorKind::TimedOut.into())));
                record.hung.push(hung);
            }
            let (network, answer, name) = (self.network.clone(), record.answer.clone(), name.to_owned());
            let lookup = tokio::spawn(async move {
                let found = network.resolve(&name).await;
                answer.send_modify(|known| known.update(&name, found));
            });
            record.lookup = Some((Instant::now(), lookup));
        }
        record.answer.clone()
    }
}

impl Answer {
    fn update(&mut self, name: &str, found: io::Result<Vec<IpAddr>>) {
        let before = self.addresses.first().copied();
        match found {
            Ok(addresses) if !addresses.is_empty() => {
                let proof =
                    self.proof.filter(|(ip, at)| before == Some(*ip) && at.elapsed() < PROOF_LIFETIME);
                let missing = proof.map(|(ip, _)| ip).filter(|ip| !addresses.contains(ip));
                *self =
                    Self { addresses: missing.into_iter().chain(addresses).collect(), error: None, proof };
                let Some(before) = before else { return };
                // The order may differ from answer to answer. Nobody has to reconnect because of that.
                move_to_front(&mut self.addresses, before);
                if self.addresses.first() != Some(&before) {
                    tracing::info!(host = name, %before, now = ?self.addresses, "a host has another address");
                }
            }
            found => {
                let error = found.err().map_or_else(|| "it has no address".to_owned(), |e| e.to_string());
                if let Some(address) = before
                    && self.error.is_none()
                {
                    tracing::warn!(
                        host = name, error, %address,
                        "can't find the address of a host: its last known address is used"
                    );
                }
                self.error = Some(error);
            }
        }
    }
}

/// Waits until the first lookup is over. Returns at least one address.
async fn wait_known(name: &str, answer: &watch::Sender<Answer>) -> io::Result<Vec<IpAddr>> {
    let mut answers = answer.subscribe();
    let is_known = |known: &Answer| !known.addresses.is_empty() || known.error.is_some();
    let known = answers.wait_for(is_known).await.map_err(io::Error::other)?.clone();
    match known.error {
        Some(error) if known.addresses.is_empty() => {
            Err(io::Error::new(io::ErrorKind::NotFound, format!("can't find the address of {name}: {error}")))
        }
        _ => Ok(known.addresses),
    }
}

fn move_to_front(addresses: &mut [IpAddr], first: IpAddr) {
    if let Some(at) = addresses.iter().position(|address| *address == first) {
        addresses.swap(0, at);
    }
}

#[cfg(test)]
mod tests {
    use async_trait::async_trait;

    use super::*;
    use crate::Listener;

    /// A network in which 10.0.0.1 never answers.
    #[derive(Debug, Default)]
    struct TestNetwork {
        /// The last numbers of the addresses of every name. Empty: the name server is down. 0: lookups hang.
        answer: Mutex<Vec<u8>>,
    }

    fn ip(last: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, last])
    }

    #[async_trait]
    impl Network for TestNetwork {
        async fn connect(&self, to: SocketAddr) -> io::Result<BoxStream> {
            if to.ip() == ip(1) {
                std::future::pending::<()>().await;
            }
            Ok(Box::new(tokio::io::duplex(1).0))
        }

        async fn listen(&self, _: SocketAddr) -> io::Result<Box<dyn Listener>> {
            Err(io::ErrorKind::Unsupported.into())
        }

        async fn resolve(&self, _: &str) -> io::Result<Vec<IpAddr>> {
            let answer = self.answer.lock().clone();
            match answer.as_slice() {
                [] => Err(io::Error::other("the name server is down")),
                [0] => std::future::pending().await,
                answer => Ok(answer.iter().copied().map(ip).collect()),
            }
        }
    }

    /// Changes the answer of the name server, uses the name, and returns the address after the next lookup.
    async fn address_after(network: &TestNetwork, resolver: &Resolver, answer: &[u8]) -> io::Result<IpAddr> {
        *network.answer.lock() = answer.to_vec();
        let host = "db1".parse().unwrap();
        sleep(LOOKUP_INTERVAL).await;
        let _ = resolver.ip_address(&host).await;
        // The time is simulated: it goes on when the lookup is over.
        sleep(Duration::from_millis(1)).await;
        resolver.ip_address(&host).await
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_good_answer_counts_until_there_is_another() {
        let network = Arc::new(TestNetwork::default());
        let resolver = Resolver::new(network.clone());
        let unknown = address_after(&network, &resolver, &[]).await.unwrap_err().to_string();
        assert!(unknown.contains("db1") && unknown.contains("the name server is down"), "{unknown}");
        let steps: [(&[u8], u8); 4] = [(&[2, 3], 2), (&[], 2), (&[3, 2], 2), (&[4], 4)];
        for (answer, expected) in steps {
            let found = address_after(&network, &resolver, answer).await.unwrap();
            assert_eq!(found, ip(expected), "{answer:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_lookup_that_hangs_is_followed_by_another() {
        let network = Arc::new(TestNetwork { answer: Mutex::new(vec![0]) });
        let resolver = Resolver::new(network.clone());
        assert_eq!(resolver.known_ip_address(&"db1".parse().unwrap()), None);
        sleep(LOOKUP_TIMEOUT).await;
        let unknown = address_after(&network, &resolver, &[0]).await.unwrap_err().to_string();
        assert!(unknown.contains("db1") && unknown.contains("timed out"), "{unknown}");
        sleep(LOOKUP_TIMEOUT).await;
        assert!(address_after(&network, &resolver, &[2]).await.is_err(), "the second wait is longer");
        sleep(LOOKUP_TIMEOUT).await;
        assert_eq!(address_after(&network, &resolver, &[2]).await.unwrap(), ip(2));
        // The threads that hang do not delay later lookups.
        assert_eq!(address_after(&network, &resolver, &[3]).await.unwrap(), ip(3));
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_known_is_returned_at_once() {
        let network = Arc::new(TestNetwork::default());
        let resolver = Resolver::new(network.clone());
        let host = "db1".parse().unwrap();
        assert_eq!(resolver.known_ip_address(&host), None);
        assert_eq!(address_after(&network, &resolver, &[2]).await.unwrap(), ip(2));
        assert_eq!(resolver.known_ip_address(&host), Some(ip(2)));
        assert_eq!(resolver.known_ip_address(&ip(3).into()), Some(ip(3)));
    }

    #[tokio::test(start_paused = true)]
    async fn an_address_that_does_not_answer_is_passed_over() {
        let network = Arc::new(TestNetwork::default());
        let resolver = Resolver::new(network.clone());
        assert_eq!(address_after(&network, &resolver, &[1, 2]).await.unwrap(), ip(1));
        let to = HostPort { host: "db1".parse().unwrap(), port: 5 };
        resolver.connect(&to).await.unwrap();
        assert_eq!(address_after(&network, &resolver, &[1, 2]).await.unwrap(), ip(2));
    }
}
