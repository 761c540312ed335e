//! Follows a session, independent of its protocol.

use crate::session_refusal::SessionRefusal;
use crate::session_state::{DumpStep, MoveContext, MoveError, SessionIdentity, Unmovable};
use crate::termination::TerminationMessage;
use crate::{Conn, WireProtocol, mysql, postgres};

/// Follows both directions of one session whose protocol is known.
pub(crate) enum Tracker {
    /// A PostgreSQL session.
    Postgres(postgres::PostgresTracker),
    /// A MySQL or MariaDB session.
    MySql(Box<mysql::MySqlTracker>),
}

impl Tracker {
    /// Creates the tracker of a new session. `None`: the session is a raw one, whose protocol is unknown.
    pub(crate) fn new(wire: WireProtocol) -> Option<Self> {
        match wire {
            WireProtocol::Postgres => Some(Self::Postgres(postgres::PostgresTracker::new())),
            WireProtocol::MySql => Some(Self::MySql(Box::default())),
            WireProtocol::Raw => None,
        }
    }

    /// Like [`Self::new`], for a client of this endpoint that has sent `opening` so far. Another node's
    /// endpoint has already filtered the sessions that it forwards.
    pub(crate) fn of_client(wire: WireProtocol, opening: &[u8]) -> Option<Self> {
        match wire {
            WireProtocol::Postgres => Some(Self::Postgres(postgres::PostgresTracker::filtered(opening))),
            WireProtocol::MySql | WireProtocol::Raw => Self::new(wire),
        }
    }

    /// Creates the tracker of a MySQL session whose client has already received `greeting`. `encrypted`: the
    /// endpoint provides TLS for the client.
    pub(crate) fn greeted(greeting: &[u8], encrypted: bool) -> Self {
        Self::MySql(Box::new(mysql::MySqlTracker::greeted(greeting, encrypted)))
    }

    /// Reads bytes on their way to the server. The tracker may change the bytes, but not their number.
    /// Returns how many bytes may be forwarded. The others must wait for more bytes from either side.
    pub(crate) fn on_client_bytes(&mut self, bytes: &mut [u8]) -> usize {
        match self {
            Self::Postgres(t) => t.on_client_bytes(bytes),
            Self::MySql(t) => t.on_client_bytes(bytes),
        }
    }

    /// Returns whether it is time to replace the first message in `held`.
    pub(crate) fn intercepts(&self, held: &[u8]) -> bool {
        match self {
            Self::Postgres(t) => t.first_intercepted(held) == Some(0),
            Self::MySql(t) => t.intercepts(held),
        }
    }

    /// Returns `false` only if the client's next bytes surely read nothing outside of the transaction for
    /// which the session has [waited](Self::note_fresh). Such statements should not wait: the replay may be
    /// waiting for their transaction's locks.
    pub(crate) fn may_begin(&mut self, bytes: &[u8]) -> bool {
        match self {
            Self::Postgres(t) => t.may_begin(bytes),
            Self::MySql(t) => t.may_begin(bytes),
        }
    }

    pub(crate) fn note_fresh(&mut self) {
        match self {
            Self::Postgres(t) => t.may_have_chained = false,
            Self::MySql(t) => t.note_fresh(),
        }
    }

    /// What the requests since the last call mean for a dump.
    pub(crate) fn take_dump_step(&mut self) -> Option<DumpStep> {
        match self {
            Self::Postgres(t) => t.take_dump_step(),
            Self::MySql(t) => t.take_dump_step(),
        }
    }

    /// Returns the command that the endpoint must send before `held`, the client's bytes that have not been
    /// accepted.
    pub(crate) fn own_command(&mut self, held: &[u8]) -> Option<Vec<u8>> {
        match self {
            Self::Postgres(_) => None,
            Self::MySql(t) => t.own_command(held),
        }
    }

    /// Returns whether the server's next bytes answer the endpoint's own command. The client must not get
    /// them.
    pub(crate) fn awaits_own_answer(&self) -> bool {
        match self {
            Self::Postgres(_) => false,
            Self::MySql(t) => t.awaits_own_answer(),
        }
    }

    /// Reads bytes from the server *before* they are forwarded. The tracker may change the bytes, but not
    /// their number. `Some(n)`: a wait for the standbys was cancelled. Only the first `n` bytes may be
    /// forwarded, and nothing after them.
    pub(crate) fn on_server_bytes(&mut self, bytes: &mut [u8]) -> Option<usize> {
        match self {
            Self::Postgres(t) => t.on_server_bytes(bytes),
            Self::MySql(t) => {
                t.on_server_bytes(bytes);
                None
            }
        }
    }

    /// Returns whether the tracker can't follow the session any more. Only the server's bytes may be
    /// forwarded then.
    pub(crate) fn is_lost(&self) -> bool {
        match self {
            Self::Postgres(_) => false,
            Self::MySql(t) => t.is_lost(),
        }
    }

    /// Returns why the session must end. No further bytes of the client may be forwarded then. The account of
    /// a PostgreSQL session is in the startup packet, which is checked before the session begins.
    pub(crate) fn refusal(&self) -> Option<SessionRefusal> {
        match self {
            Self::Postgres(t) => t.refusal().map(SessionRefusal::Replication),
            Self::MySql(t) => t.refusal(),
        }
    }

    /// Returns whether the client receives the binary log of MySQL or MariaDB. All that such a client still
    /// sends are acknowledgements.
    pub(crate) fn receives_log(&self) -> bool {
        match self {
            Self::Postgres(_) => false,
            Self::MySql(t) => t.receives_log(),
        }
    }

    /// The database's own number for the connection, once the database has sent it.
    pub(crate) fn backend_id(&self) -> Option<u32> {
        match self {
            Self::Postgres(t) => t.backend_id(),
            Self::MySql(t) => t.backend_id(),
        }
    }

    /// Returns whether the session is between two transactions and has no unanswered request.
    pub(crate) fn is_idle(&self) -> bool {
        match self {
            Self::Postgres(t) => t.is_idle(),
            Self::MySql(t) => t.is_idle(),
        }
    }

    /// Returns whether the database refuses connections for now, because it is starting up or shutting down.
    /// `first` is the beginning of the database's first message.
    pub(crate) fn is_not_ready(&self, first: &[u8]) -> bool {
        match self {
            Self::Postgres(_) => postgres::is_not_ready(first),
            Self::MySql(_) => mysql::is_not_ready(first),
        }
    }

    /// The current state of the session. The endpoint needs the state to end the session.
    pub(crate) fn state(&self) -> SessionState {
        match self {
            Self::Postgres(t) => SessionState {
                between_messages: t.between_messages(),
                in_request: t.in_request(),
                is_authenticated: t.is_authenticated(),
                has_ended: t.has_ended(),
                format: MessageFormat::Postgres,
            },
            Self::MySql(t) => SessionState {
                between_messages: t.between_messages(),
                in_request: t.in_request(),
                is_authenticated: t.is_authenticated(),
                has_ended: t.has_ended(),
                format: MessageFormat::MySql(t.error_placement()),
            },
        }
    }
}

/// What a move to another database needs.
impl Tracker {
    /// Begins to record what the database can't be asked for. Call this before the client's first byte.
    pub(crate) fn follow_state(&mut self) {
        match self {
            Self::Postgres(t) => t.follow_state(),
            Self::MySql(t) => t.follow_state(),
        }
    }

    /// Who the client is.
    pub(crate) fn identity(&self) -> SessionIdentity {
        match self {
            Self::Postgres(t) => t.identity(),
            Self::MySql(t) => t.identity(),
        }
    }

    /// Returns whether the session is idle, and a capture would do no harm.
    pub(crate) fn is_at_rest(&self) -> bool {
        match self {
            Self::Postgres(t) => t.is_at_rest(),
            Self::MySql(t) => t.is_at_rest(),
        }
    }

    /// What is known against a move without asking the database.
    pub(crate) fn obstacle(&self) -> Option<Unmovable> {
        match self {
            Self::Postgres(t) => t.obstacle(),
            Self::MySql(t) => t.obstacle(),
        }
    }

    /// Asks the database what the session holds, and leaves the session unchanged. `for_client` gets the
    /// messages that the client must see.
    pub(crate) async fn capture(
        &mut self,
        backend: &mut Conn,
        context: &MoveContext<'_>,
        for_client: &mut Vec<u8>,
    ) -> Result<(), MoveError> {
        match self {
            Self::Postgres(t) => t.capture(backend, context, for_client).await,
            Self::MySql(t) => t.capture(backend, context, for_client).await,
        }
    }

    /// Logs in on a new connection, and gives it the captured state. May be dropped and tried again.
    pub(crate) async fn restore(
        &mut self,
        backend: &mut Conn,
        context: &MoveContext<'_>,
        for_client: &mut Vec<u8>,
    ) -> Result<(), MoveError> {
        match self {
            Self::Postgres(t) => t.restore(backend, context, for_client).await,
            Self::MySql(t) => t.restore(backend, context, for_client).await,
        }
    }

    /// Returns whether the captured session waits for notifications.
    pub(crate) fn listens(&self) -> bool {
        matches!(self, Self::Postgres(t) if t.listens())
    }

    /// The key that the present database wants in a cancel request.
    pub(crate) fn cancel_key(&self) -> Vec<u8> {
        match self {
            Self::Postgres(t) => t.cancel_key().to_vec(),
            Self::MySql(_) => Vec::new(),
        }
    }

    /// The message with which a client ends its session.
    pub(crate) fn quit(&self) -> &'static [u8] {
        match self {
            Self::Postgres(_) => &[b'X', 0, 0, 0, 4],
            Self::MySql(_) => &[1, 0, 0, 0, 1],
        }
    }
}

/// The state of a session at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SessionState {
    /// The server's last message is complete, so a message of the endpoint can follow.
    pub(crate) between_messages: bool,
    /// A request is unanswered, so the client can't know whether its last transaction was committed.
    pub(crate) in_request: bool,
    /// The client has been authenticated.
    pub(crate) is_authenticated: bool,
    /// The client already knows that the session is over, because the client or the server has said so.
    pub(crate) has_ended: bool,
    /// How to encode a message of the endpoint.
    pub(crate) format: MessageFormat,
}

impl SessionState {
    /// The state after a MySQL client's response to the greeting, of which `response` is the beginning. The
    /// database has not answered.
    pub(crate) fn after_mysql_response(response: &[u8]) -> Self {
        Self {
            between_messages: true,
            in_request: false,
            is_authenticated: false,
            has_ended: false,
            format: MessageFormat::MySql(mysql::ErrorPlacement::after_response(response)),
        }
    }
}

/// How a message of the endpoint is encoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MessageFormat {
    /// A PostgreSQL message is the same at every point of a session.
    Postgres,
    /// A MySQL packet has a sequence number, which depends on the point in the session.
    MySql(mysql::ErrorPlacement),
}

impl MessageFormat {
    /// The encoding for a client that has received no bytes yet. `None`: the protocol is unknown, so no
    /// message is possible.
    pub(crate) fn initial(wire: WireProtocol) -> Option<Self> {
        match wire {
            WireProtocol::Postgres => Some(Self::Postgres),
            WireProtocol::MySql => Some(Self::MySql(mysql::ErrorPlacement::OPENING)),
            WireProtocol::Raw => None,
        }
    }

    /// Encodes the message.
    pub(crate) fn encode(self, termination: &TerminationMessage) -> Vec<u8> {
        match self {
            Self::Postgres => postgres::fatal(termination),
            Self::MySql(place) => mysql::error(termination, place),
        }
    }
}
