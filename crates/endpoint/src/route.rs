//! The routes of an endpoint: which databases its sessions are connected to.

use std::fmt;

use derive_more::Display;
use trine_protocol::{Epoch, NodeName};

/// The kind of an endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Display)]
#[display(rename_all = "lowercase")]
pub enum EndpointKind {
    /// Leads to the primary.
    Writer,
    /// Leads to the standbys.
    Reader,
    /// Leads to the database of its own node, whatever the role of this database is. New connections never
    /// wait.
    Instance,
}

/// The protocol of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WireProtocol {
    /// PostgreSQL's protocol, version 3. The endpoint ends sessions with a server message, and pauses them
    /// between transactions during a switchover.
    Postgres,
    /// The client/server protocol of MySQL and MariaDB. Sessions are ended and paused as with PostgreSQL,
    /// except those of replicas. The endpoint offers no compression, and no TLS with the database itself.
    MySql,
    /// Any other protocol. The bytes are forwarded unchanged, and the endpoint ends a session by closing its
    /// connection.
    Raw,
}

/// A database that a session can be connected to.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Target {
    /// The database on this node.
    Local,
    /// The database on another node.
    Remote(NodeName),
    /// The database of a read replica.
    Replica(NodeName),
}

/// A read replica in the route of a reader endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoutedReplica {
    /// The replica's name.
    pub name: NodeName,
    /// Whether the replica gets new connections. Its sessions stay in either case.
    pub is_open: bool,
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Local => f.write_str("this node"),
            Self::Remote(node) => node.fmt(f),
            Self::Replica(name) => write!(f, "replica {name}"),
        }
    }
}

/// Where new connections go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Destination {
    /// New connections wait.
    Hold {
        /// The reason, for the error message to a client that has waited too long.
        why: String,
    },
    /// New connections go to one of these databases. The list of a writer has one entry. The sessions of a
    /// reader are spread over all entries. With an empty list, new connections wait.
    To(Vec<Target>),
}

/// The instructions of the agent to an endpoint.
///
/// A session ends when `generation` changes, or when the session's target is no longer in the list. A
/// writer's session also ends when `epoch` changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    /// The epoch of the primary that the writer leads to. The endpoint passes the epoch to the
    /// [`Dialer`](crate::Dialer).
    pub epoch: Epoch,
    /// A number whose change ends all sessions, even if the rest of the route stays the same. A `watch`
    /// channel keeps only the newest value: an endpoint can miss a short change to `Hold` and back, but it
    /// always sees a new generation. On an instance endpoint, this number is the epoch that the node's
    /// database leads, or 0 while the database is a standby.
    pub generation: u64,
    /// Where new connections go.
    pub destination: Destination,
    /// The targets of the list that get new connections only if no other target can be reached. Their
    /// existing sessions stay.
    pub spare: Vec<Target>,
    /// The read replicas. They are targets whatever the destination is.
    pub replicas: Vec<RoutedReplica>,
    /// Whether the endpoint is paused. During a pause, new connections wait, and the endpoint does not read
    /// from sessions that are between two transactions. The other sessions continue until they are between
    /// two transactions too. [`Endpoint::busy`](crate::Endpoint::busy) counts these.
    pub drain: bool,
}

impl Route {
    /// A route on which new connections wait.
    #[must_use]
    pub fn hold(epoch: Epoch, why: impl Into<String>) -> Self {
        let destination = Destination::Hold { why: why.into() };
        Self { epoch, generation: 0, destination, spare: Vec::new(), replicas: Vec::new(), drain: false }
    }

    /// A route to the database on this node.
    #[must_use]
    pub fn local(epoch: Epoch) -> Self {
        Self::to(epoch, vec![Target::Local])
    }

    /// A route to the database on another node.
    #[must_use]
    pub fn remote(epoch: Epoch, node: NodeName) -> Self {
        Self::to(epoch, vec![Target::Remote(node)])
    }

    /// A route to several databases, over which the sessions are spread.
    #[must_use]
    pub fn to(epoch: Epoch, targets: Vec<Target>) -> Self {
        Self { destination: Destination::To(targets), ..Self::hold(epoch, "") }
    }

    /// Sets whether the endpoint is paused.
    #[must_use]
    pub fn draining(mut self, drain: bool) -> Self {
        self.drain = drain;
        self
    }

    /// Sets the targets that are the last choice for new connections.
    #[must_use]
    pub fn with_spare(mut self, spare: Vec<Target>) -> Self {
        self.spare = spare;
        self
    }

    /// Sets the generation.
    #[must_use]
    pub fn with_generation(mut self, generation: u64) -> Self {
        self.generation = generation;
        self
    }

    /// Returns whether a read replica gets new connections.
    #[must_use]
    pub fn has_open_replica(&self) -> bool {
        self.replicas.iter().any(|replica| replica.is_open)
    }

    fn nodes(&self) -> &[Target] {
        match &self.destination {
            Destination::To(targets) => targets,
            Destination::Hold { .. } => &[],
        }
    }

    fn nodes_and_replicas(&self, is_wanted: fn(&RoutedReplica) -> bool) -> Vec<Target> {
        let replicas = self.replicas.iter().filter(|replica| is_wanted(replica));
        self.nodes().iter().cloned().chain(replicas.map(|r| Target::Replica(r.name.clone()))).collect()
    }

    /// The databases that may have sessions.
    pub(crate) fn targets(&self) -> Vec<Target> {
        self.nodes_and_replicas(|_| true)
    }

    /// The databases that a new connection can be connected to now.
    pub(crate) fn open_targets(&self) -> Vec<Target> {
        if self.drain { Vec::new() } else { self.nodes_and_replicas(|replica| replica.is_open) }
    }

    /// The reason why a new connection has to wait, as text for the client.
    pub(crate) fn hold_reason(&self, kind: EndpointKind) -> String {
        match (&self.destination, kind) {
            (Destination::Hold { why }, _) => why.clone(),
            (Destination::To(_), _) if self.drain => "a switchover is in progress".to_owned(),
            (Destination::To(_), EndpointKind::Writer) => "no primary is known".to_owned(),
            (Destination::To(_), EndpointKind::Reader) => "no healthy standby is known".to_owned(),
            (Destination::To(_), EndpointKind::Instance) => "this node has no database".to_owned(),
        }
    }

    /// Returns whether a session with `target` that began under the route `then` can continue.
    pub(crate) fn allows(&self, kind: EndpointKind, then: &Self, target: &Target) -> bool {
        let listed = match target {
            Target::Replica(name) => self.replicas.iter().any(|replica| replica.name == *name),
            Target::Local | Target::Remote(_) => self.nodes().contains(target),
        };
        listed
            && self.generation == then.generation
            && (kind != EndpointKind::Writer || self.epoch == then.epoch)
    }
}

impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.destination {
            Destination::Hold { why } if !self.has_open_replica() => write!(f, "no database ({why})"),
            _ => {
                for (i, t) in self.nodes_and_replicas(|replica| replica.is_open).iter().enumerate() {
                    write!(f, "{}{t}", if i == 0 { "" } else { ", " })?;
                }
                if self.drain { f.write_str(" (paused)") } else { Ok(()) }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn n(name: &str) -> Target {
        Target::Remote(name.parse().unwrap())
    }

    #[test]
    fn a_writer_session_lives_as_long_as_its_epoch_and_target() {
        let then = Route::local(Epoch(3));
        assert!(Route::local(Epoch(3)).allows(EndpointKind::Writer, &then, &Target::Local));
        assert!(Route::local(Epoch(3)).draining(true).allows(EndpointKind::Writer, &then, &Target::Local));
        assert!(!Route::local(Epoch(4)).allows(EndpointKind::Writer, &then, &Target::Local));
        let restarted = Route::local(Epoch(3)).with_generation(1);
        assert!(!restarted.allows(EndpointKind::Writer, &then, &Target::Local));
        assert!(!Route::hold(Epoch(3), "lease").allows(EndpointKind::Writer, &then, &Target::Local));
        assert!(!Route::to(Epoch(3), vec![n("n2")]).allows(EndpointKind::Writer, &then, &Target::Local));
    }

    #[test]
    fn a_reader_session_lives_as_long_as_its_standby_is_listed() {
        let then = Route::to(Epoch(3), vec![Target::Local, n("n2")]);
        assert!(Route::to(Epoch(4), vec![n("n2")]).allows(EndpointKind::Reader, &then, &n("n2")));
        assert!(!Route::to(Epoch(3), vec![Target::Local]).allows(EndpointKind::Reader, &then, &n("n2")));
    }

    #[test]
    fn a_closed_replica_keeps_its_sessions_and_gets_no_new_ones() {
        let name: NodeName = "r1".parse().unwrap();
        let (replica, none) = (Target::Replica(name.clone()), Route::hold(Epoch(4), "no standby"));
        let with =
            |is_open| Route { replicas: vec![RoutedReplica { name: name.clone(), is_open }], ..none.clone() };
        assert_eq!(with(true).open_targets(), std::slice::from_ref(&replica));
        assert!(with(false).open_targets().is_empty());
        assert!(with(false).allows(EndpointKind::Reader, &with(true), &replica));
        assert!(!none.allows(EndpointKind::Reader, &with(true), &replica));
    }

    #[test]
    fn an_instance_session_lives_as_long_as_the_role_of_its_database() {
        let standby = Route::local(Epoch(3));
        assert!(Route::local(Epoch(4)).allows(EndpointKind::Instance, &standby, &Target::Local));
        let primary = Route::local(Epoch(4)).with_generation(4);
        assert!(!primary.allows(EndpointKind::Instance, &standby, &Target::Local));
        assert!(!Route::local(Epoch(5)).allows(EndpointKind::Instance, &primary, &Target::Local));
    }
}
