//! Database sessions of the drill's clients. A session can use any address of the writer endpoint.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::timeout;

use crate::session_error::{CONNECT_TIMEOUT, DrillSessionError, DrillStatementError};

/// A database behind the writer endpoint.
#[async_trait]
pub trait DrillDatabase: Send + Sync {
    /// Opens a session at the first address that accepts one. `first` is the index of the address that is
    /// tried first.
    ///
    /// # Errors
    /// [`DrillSessionError::Rejected`] from the first address that rejects the user, the password or the
    /// database name. Otherwise the error of the last address.
    async fn open(&self, first: usize) -> Result<Box<dyn DrillSession>, DrillSessionError>;

    /// Opens a session as an application with this connection string would: the addresses are tried in their
    /// order, with the timeouts of the string and no others.
    ///
    /// # Errors
    /// Those of [`open`](Self::open).
    async fn open_as_application(&self) -> Result<Box<dyn DrillSession>, DrillSessionError> {
        self.open(0).await
    }

    /// What contains all rows of a drill, and the statement that removes it.
    fn location(&self) -> (&'static str, &'static str);
}

/// The session of one client.
#[async_trait]
pub trait DrillSession: Send {
    /// Creates the table. `label` says whose table this is: letters, digits, spaces and `-`.
    ///
    /// # Errors
    /// [`DrillStatementError::AlreadyExists`]: another drill is under way.
    async fn create_table(&mut self, label: &str) -> Result<(), DrillStatementError>;

    /// Writes a row. Returns when the row is acknowledged.
    ///
    /// # Errors
    /// [`DrillStatementError`]: it is unknown whether the row was written.
    async fn insert(&mut self, id: i64) -> Result<(), DrillStatementError>;

    /// The ids of the rows from 0 to `last`. Other clients can write any number of rows into the table.
    async fn ids(&mut self, last: i64) -> Result<BTreeSet<i64>, DrillStatementError>;

    /// The label of the table. `None`: there is no table, or the table has no label.
    async fn label(&mut self) -> Result<Option<String>, DrillStatementError>;

    /// Removes the table, and everything else that the drill has created.
    async fn remove_table(&mut self) -> Result<(), DrillStatementError>;
}

/// One address, with the options for connecting to it.
#[async_trait]
pub(crate) trait Host: Send + Sync + 'static {
    /// What contains all rows of a drill, and the statement that removes it.
    const LOCATION: (&'static str, &'static str);

    /// How long an application waits for a login here. `None`: as long as the system lets it.
    fn login_timeout(&self) -> Option<Duration> {
        None
    }

    async fn open(&self) -> Result<Box<dyn DrillSession>, DrillSessionError>;
}

/// The addresses in a connection string.
struct Hosts<H>(Vec<H>);

/// The database behind these addresses.
///
/// # Errors
/// There is no address.
pub(crate) fn addresses<H: Host>(hosts: Vec<H>) -> Result<Arc<dyn DrillDatabase>, DrillSessionError> {
    if hosts.is_empty() { Err(DrillSessionError::NoHost) } else { Ok(Arc::new(Hosts(hosts))) }
}

impl<H: Host> Hosts<H> {
    async fn open_within(
        &self,
        first: usize,
        each: fn(&H) -> Option<Duration>,
    ) -> Result<Box<dyn DrillSession>, DrillSessionError> {
        let mut last = DrillSessionError::NoHost;
        for host in self.0.iter().cycle().skip(first).take(self.0.len()) {
            last = match timeout(each(host).unwrap_or(Duration::MAX), host.open()).await {
                Ok(Err(e @ DrillSessionError::Refused(_))) => e,
                Ok(done) => return done,
                Err(_) => DrillSessionError::Refused("it does not answer".to_owned()),
            };
        }
        Err(last)
    }
}

#[async_trait]
impl<H: Host> DrillDatabase for Hosts<H> {
    async fn open(&self, first: usize) -> Result<Box<dyn DrillSession>, DrillSessionError> {
        self.open_within(first, |_| Some(CONNECT_TIMEOUT)).await
    }

    async fn open_as_application(&self) -> Result<Box<dyn DrillSession>, DrillSessionError> {
        self.open_within(0, H::login_timeout).await
    }

    fn location(&self) -> (&'static str, &'static str) {
        H::LOCATION
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    /// Refuses each session, and remembers the order.
    struct Closed(usize, Arc<Mutex<Vec<usize>>>);

    #[async_trait]
    impl Host for Closed {
        const LOCATION: (&'static str, &'static str) = ("", "");

        async fn open(&self) -> Result<Box<dyn DrillSession>, DrillSessionError> {
            self.1.lock().unwrap().push(self.0);
            Err(DrillSessionError::Refused(format!("{} is closed", self.0)))
        }
    }

    #[tokio::test]
    async fn every_address_is_tried_once() {
        let tried = Arc::<Mutex<Vec<usize>>>::default();
        let database = addresses((0..3).map(|n| Closed(n, tried.clone())).collect()).unwrap();
        let error = database.open(5).await.err().unwrap();
        assert!(error.to_string().contains("1 is closed"), "{error}");
        assert_eq!(*tried.lock().unwrap(), [2, 0, 1]);
        assert!(matches!(addresses(Vec::<Closed>::new()), Err(DrillSessionError::NoHost)));
    }
}
