//! The endpoints: the TCP ports of each node that clients connect to.
//!
//! The writer endpoint leads to the open primary, on any node. The reader endpoint leads to one of the
//! healthy standbys or read replicas. The instance endpoint leads to the database of its own node. An
//! [`Endpoint`] takes no part in elections. The agent sends it the current [`Route`] through a `watch`
//! channel, and provides a [`Dialer`] that opens connections to databases. The endpoint guarantees:
//!
//! * After a new route has been sent, clients receive no more bytes from the old primary, and its sessions
//!   end at once. The same holds for the sessions of a local primary whose lease ([`Permit`]) has run out.
//! * Only a session whose state was captured in a pause goes on: on a new connection, under the new route.
//! * While a [`Permit`] is paused, the clients of its database receive no bytes, and their sessions stay.
//! * While there is no primary, new connections wait. They are refused only after
//!   [`EndpointLimits::hold_timeout`]. At the instance endpoint, they are refused at once.
//! * When the endpoint ends a PostgreSQL or MySQL session, it sends the client an error message of that
//!   protocol, if the stream allows one at that point. Drivers then reconnect.
//! * A commit whose wait for the standbys was cancelled is never reported as successful.

mod backlog;
mod conn;
mod counters;
mod dial;
mod endpoint;
mod flow;
mod forwarded;
#[doc(hidden)]
pub mod fuzzing;
mod hold;
mod idle_detector;
mod keyed_counter;
mod limits;
mod login_ahead;
mod login_queue;
mod mysql;
mod mysql_login;
mod postgres;
mod proxy;
mod relay;
mod reserved;
mod route;
mod session;
mod session_end;
mod session_log;
mod session_monitor;
mod session_numbers;
mod session_refusal;
mod session_registry;
mod session_state;
mod shared;
mod termination;
mod tracker;
mod unencrypted;
mod unreadable_session;
mod weighted_choice;

pub use conn::{Conn, EndpointListener};
pub use counters::{BusySessions, CounterValues, Counters};
pub use dial::{Backend, Dialer, Permit};
pub use endpoint::Endpoint;
pub use forwarded::ForwardedSession;
pub use limits::EndpointLimits;
pub use mysql::ddl::has_volatile_default;
pub use mysql::tokens::{mysql_words, tokens as mysql_tokens};
pub use mysql::{heard_passwords, keep_passwords};
pub use route::{Destination, EndpointKind, Route, RoutedReplica, Target, WireProtocol};
pub use session_registry::{MoveCounts, PlacedSession, SessionVerdict};
pub use session_state::{SessionIdentity, Unmovable};
