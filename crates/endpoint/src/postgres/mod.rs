//! The part of PostgreSQL's protocol that an endpoint needs.

mod cancellation;
mod client;
mod header;
mod message;
mod moving;
mod replication_filter;
mod server;
mod startup;

pub(crate) use cancellation::Cancellation;
pub(crate) use message::fatal;
pub(crate) use moving::{EarlyLogin, LoginPlan, fuzzing};
pub(crate) use replication_filter::ReplicationRefusal;
pub(crate) use startup::{PostgresStartupError, StartupRequest, has_line_break, is_reserved, read_startup};

use client::ClientScanner;
use moving::FollowedSession;
use replication_filter::ReplicationFilter;
use server::ServerScanner;

use trine_protocol::ClientOrigin;

use crate::session_state::{DumpStep, MoveContext, MoveError, SessionIdentity, Unmovable};
use crate::{Conn, Dialer};

/// Returns whether a server's first message says that the server refuses connections for now, because it is
/// starting up or shutting down.
pub(crate) fn is_not_ready(first: &[u8]) -> bool {
    // A `NegotiateProtocolVersion` comes before the error if the client has asked for a newer protocol.
    matches!(first.first(), Some(b'E' | b'v')) && memchr::memmem::find(first, b"\0C57P03\0").is_some()
}

/// Follows both directions of one session, message by message.
#[derive(Debug, Default)]
pub(crate) struct PostgresTracker {
    client: ClientScanner,
    server: ServerScanner,
    /// The number of unanswered `Query` and `FunctionCall` messages, including the startup packet. The server
    /// answers each with one `ReadyForQuery`.
    queries: u32,
    /// The number of unanswered `Sync` messages. The server answers each with one `ReadyForQuery`.
    syncs: u32,
    /// The client has sent messages of the extended protocol, and no `Sync` after them.
    unsynced: bool,
    /// The server waits for `CopyData`; it ignores `Sync` until the copy is over.
    copy_in: bool,
    /// The server has begun a copy, and no `ReadyForQuery` has followed. With the extended protocol, no other
    /// field shows this request.
    has_open_copy: bool,
    /// The client has sent `Terminate`.
    terminated: bool,
    /// The ID of the server process for the session. 0: not yet known.
    backend: u32,
    /// The status in the last `ReadyForQuery`: `I` between transactions. 0: there was none yet.
    status: u8,
    /// A transaction has ended since a strong reader's last wait. With `AND CHAIN`, no status shows this.
    pub(crate) may_have_chained: bool,
    /// An `Execute` is among the unanswered requests.
    executes: bool,
    /// Set if the client has asked for a replication session.
    replication: Option<Box<ReplicationFilter>>,
    /// Set if the session may have to move.
    followed: Option<Box<FollowedSession>>,
}

impl PostgresTracker {
    /// Creates the tracker of a session. The startup packet must be passed to [`Self::on_client_bytes`], too.
    pub(crate) fn new() -> Self {
        Self { queries: 1, ..Self::default() }
    }

    /// Creates the tracker of a session that has logged in, and is idle.
    pub(crate) fn logged_in() -> Self {
        let mut tracker = Self { status: b'I', ..Self::default() };
        tracker.client.started = true;
        tracker
    }

    /// Like [`Self::new`], and also filters the session if `startup` asks for replication.
    pub(crate) fn filtered(startup: &[u8]) -> Self {
        let replication = startup::is_replication(startup).then(|| Box::new(ReplicationFilter::new()));
        Self { replication, ..Self::new() }
    }

    /// Returns why this replication session must end.
    pub(crate) fn refusal(&self) -> Option<ReplicationRefusal> {
        self.replication.as_ref()?.refusal()
    }

    /// The offset of the first message in the client's next bytes that must wait for [`Self::replace`].
    pub(crate) fn first_intercepted(&self, bytes: &[u8]) -> Option<usize> {
        let session =
            self.followed.as_ref().filter(|_| self.is_authenticated() && self.client.between_messages())?;
        session.first_intercepted(bytes, !self.in_request() && self.status != b'E' && self.between_messages())
    }

    /// Makes up for a move in the first message of `held`. `for_client` gets the messages that the client
    /// must see.
    pub(crate) async fn replace(
        &mut self,
        held: &mut Vec<u8>,
        backend: &mut Conn,
        dialer: &dyn Dialer,
        origin: &ClientOrigin,
        for_client: &mut Vec<u8>,
    ) -> Result<(), MoveError> {
        let is_ready = !self.in_request() && self.status != b'E' && self.between_messages();
        let session = self.followed.as_mut().ok_or(Unmovable::Disabled)?;
        if is_ready {
            session.give_last_value(held, backend, for_client).await?;
        }
        session.translate_signal(held, dialer, origin).await;
        Ok(())
    }

    /// See [`Tracker::may_begin`](crate::tracker::Tracker::may_begin).
    pub(crate) fn may_begin(&self, mut bytes: &[u8]) -> bool {
        let mut is_within = matches!(self.status, b'T' | b'E')
            && self.queries == 0
            && !self.executes
            && !self.may_have_chained;
        while let Some((&[kind, a, b, c, d], rest)) = bytes.split_first_chunk()
            && let Some((body, rest)) =
                header::body(u32::from_be_bytes([a, b, c, d])).and_then(|len| rest.split_at_checked(len))
        {
            let mut text = body.iter().rev().skip_while(|byte| b"\0; \n".contains(byte));
            match kind {
                b'p' | b'X' | b'S' | b'H' | b'C' | b'd' => {}
                b'P' | b'B' | b'D' if is_within => {}
                // This may be a commit.
                b'E' if is_within => is_within = false,
                b'Q' if is_within && text.all(|byte| *byte != b';') => is_within = false,
                _ => return true,
            }
            bytes = rest;
        }
        !bytes.is_empty() || !self.client.between_messages()
    }

    /// What the requests since the last call mean for a dump.
    pub(crate) fn take_dump_step(&mut self) -> Option<DumpStep> {
        self.followed.as_mut()?.take_export().then_some(DumpStep::Lead)
    }

    /// Reads bytes on their way to the server. Returns how many of them may be forwarded.
    pub(crate) fn on_client_bytes(&mut self, bytes: &[u8]) -> usize {
        let (bytes, _) = bytes.split_at(self.first_intercepted(bytes).unwrap_or(bytes.len()));
        if let Some(session) = self.followed.as_mut().filter(|_| !bytes.is_empty()) {
            session.is_replaced = false;
        }
        let Self { client, queries, syncs, unsynced, copy_in, terminated, replication, followed, .. } = self;
        let executes = &mut self.executes;
        let seen = |kind, length| {
            *executes |= kind == b'E';
            if let Some(filter) = replication {
                filter.on_client_message(kind, length);
            }
            match kind {
                b'Q' | b'F' => {
                    *queries += 1;
                    // Like `Sync`, these end the implicit transaction of the extended protocol.
                    *unsynced = false;
                }
                b'S' if !*copy_in => {
                    *syncs += 1;
                    *unsynced = false;
                }
                // A `Flush` alone begins nothing.
                b'P' | b'B' | b'E' | b'D' | b'C' => *unsynced = true,
                b'c' | b'f' => *copy_in = false,
                b'X' => *terminated = true,
                _ => {}
            }
        };
        client.scan(bytes, seen, |kind, piece, is_last| {
            if let Some(session) = followed {
                session.recorder.on_client_piece(kind, piece, is_last);
            }
        });
        bytes.len()
    }

    /// Reads bytes from the server *before* they are forwarded. `Some(n)`: a wait for the standbys was
    /// cancelled. Only the first `n` bytes, up to the end of a message, may be forwarded, and nothing after
    /// them.
    pub(crate) fn on_server_bytes(&mut self, bytes: &[u8]) -> Option<usize> {
        let Self { server, queries, syncs, copy_in, backend, status, replication, followed, .. } = self;
        let has_open_copy = &mut self.has_open_copy;
        let seen = |kind, payload: u8| {
            if let Some(filter) = replication {
                filter.on_server_message(kind, payload);
            }
            match kind {
                b'Z' => {
                    *status = payload;
                    (*copy_in, *has_open_copy) = (false, false);
                    // The order of the requests does not matter. It only matters whether any is unanswered.
                    if *queries > 0 {
                        *queries -= 1;
                    } else {
                        *syncs = syncs.saturating_sub(1);
                    }
                }
                b'G' => {
                    (*copy_in, *has_open_copy) = (true, true);
                    if *queries == 0 {
                        // This is a COPY of the extended protocol. The server does not answer the `Sync` that
                        // came right after the `Execute`.
                        *syncs = 0;
                    }
                }
                b'E' => *copy_in = false,
                b'K' => *backend = *backend << 8 | u32::from(payload),
                _ => {}
            }
        };
        let may_have_chained = &mut self.may_have_chained;
        let cut = server.scan(bytes, seen, |kind, piece, is_last| {
            // The tags COMMIT and ROLLBACK may arrive in pieces, so one letter stands for each.
            *may_have_chained |= kind == b'C'
                && !piece.starts_with(b"LOCK")
                && !piece.starts_with(b"MOVE")
                && piece.iter().any(|letter| b"MK".contains(letter));
            if let Some(session) = followed {
                session.recorder.on_server_piece(kind, piece, is_last);
            }
        });
        self.executes &= self.in_request();
        if !self.in_request()
            && let Some(session) = &mut self.followed
        {
            session.recorder.on_answered();
        }
        cut
    }

    /// The ID of the server process for the session, once the server has sent it.
    pub(crate) fn backend_id(&self) -> Option<u32> {
        (self.backend != 0).then_some(self.backend)
    }

    /// Returns whether the server's last message is complete.
    pub(crate) fn between_messages(&self) -> bool {
        self.server.between_messages()
    }

    /// Returns whether the session is between two transactions and has no unanswered request.
    pub(crate) fn is_idle(&self) -> bool {
        self.status == b'I' && !self.in_request() && self.client.between_messages() && self.between_messages()
    }

    /// Returns whether a request is unanswered. The client then can't know whether its last transaction was
    /// committed.
    pub(crate) fn in_request(&self) -> bool {
        self.queries > 0 || self.syncs > 0 || self.unsynced || self.has_open_copy
    }

    /// Returns whether the client has been authenticated.
    pub(crate) fn is_authenticated(&self) -> bool {
        self.status != 0
    }

    /// Returns whether the client already knows that the session is over: the client has sent `Terminate`, or
    /// the server's last message was an error.
    pub(crate) fn has_ended(&self) -> bool {
        self.terminated || self.server.last() == b'E'
    }

    /// Records what a move needs. Must be called before the tracker gets the startup packet.
    pub(crate) fn follow_state(&mut self) {
        self.followed = Some(Box::new(FollowedSession::new()));
    }

    pub(crate) fn identity(&self) -> SessionIdentity {
        self.followed.as_ref().map(|session| session.recorder.identity()).unwrap_or_default()
    }

    /// Returns whether the session is idle, and this is a good moment for a capture.
    pub(crate) fn is_at_rest(&self) -> bool {
        self.is_idle() && self.followed.as_ref().is_none_or(|session| session.is_at_rest())
    }

    /// Why the session can't move, as far as this is known without a capture.
    pub(crate) fn obstacle(&self) -> Option<Unmovable> {
        match &self.followed {
            _ if self.replication.is_some() => Some(Unmovable::Replication),
            Some(session) => session.recorder.obstacle(),
            None => Some(Unmovable::Disabled),
        }
    }

    /// Returns whether the session listened for notifications at its last capture.
    pub(crate) fn listens(&self) -> bool {
        self.followed.as_ref().is_some_and(|session| session.listens())
    }

    /// The body of the present server's `BackendKeyData`.
    pub(crate) fn cancel_key(&self) -> &[u8] {
        self.followed.as_ref().map(|session| session.recorder.cancel_key.as_slice()).unwrap_or_default()
    }

    /// Asks the server what the idle session holds, and leaves the session as it is. `for_client` gets the
    /// messages that the client must see.
    pub(crate) async fn capture(
        &mut self,
        backend: &mut Conn,
        context: &MoveContext<'_>,
        for_client: &mut Vec<u8>,
    ) -> Result<(), MoveError> {
        if let Some(why) = self.obstacle() {
            return Err(why.into());
        }
        self.followed.as_mut().ok_or(Unmovable::Disabled)?.capture(backend, context, for_client).await
    }

    /// What a login needs, according to the last capture.
    pub(crate) fn login_plan(&self) -> Option<LoginPlan> {
        self.followed.as_ref()?.login_plan()
    }

    /// Says whether the connection of the next restore has logged in already.
    pub(crate) fn set_early_login(&mut self, login: Option<Box<EarlyLogin>>) {
        if let Some(session) = &mut self.followed {
            session.early = login;
        }
    }

    /// Logs in on a new connection, and gives it the state of the last capture. Only a success changes the
    /// tracker.
    pub(crate) async fn restore(
        &mut self,
        backend: &mut Conn,
        context: &MoveContext<'_>,
        for_client: &mut Vec<u8>,
    ) -> Result<(), MoveError> {
        self.followed.as_mut().ok_or(Unmovable::Disabled)?.restore(backend, context, for_client).await?;
        self.backend = self.cancel_key().first_chunk().copied().map_or(0, u32::from_be_bytes);
        self.server = ServerScanner::default();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn msg(kind: u8, body: &[u8]) -> Vec<u8> {
        let mut m = vec![kind];
        m.extend((u32::try_from(body.len()).unwrap() + 4).to_be_bytes());
        m.extend(body);
        m
    }

    fn started() -> PostgresTracker {
        let mut t = PostgresTracker::new();
        t.on_client_bytes(&[0, 0, 0, 9, 0, 3, 0, 0, 0]);
        assert!(!t.is_idle() && !t.is_authenticated());
        t.on_server_bytes(&[msg(b'R', &[0; 4]), msg(b'K', &[0, 0, 2, 1, 9, 9, 9, 9])].concat());
        assert_eq!(t.backend_id(), Some(513));
        assert!(!t.is_idle());
        t.on_server_bytes(&msg(b'Z', b"I"));
        assert!(t.is_idle() && t.is_authenticated());
        t
    }

    #[test]
    fn a_starting_server_is_recognized_after_a_negotiation() {
        let negotiation = msg(b'v', &[0, 3, 0, 0, 0, 0, 0, 0]);
        assert!(!is_not_ready(&negotiation));
        assert!(is_not_ready(&[negotiation, msg(b'E', b"SFATAL\0C57P03\0\0")].concat()));
    }

    #[test]
    fn only_single_statements_of_a_transaction_need_no_wait() {
        let all = |kinds: &[u8]| kinds.iter().flat_map(|kind| msg(*kind, b"select 1;\0")).collect::<Vec<_>>();
        let mut t = started();
        assert!(t.may_begin(&all(b"Q")) && t.may_begin(&all(b"PS")) && !t.may_begin(&all(b"X")));
        t.on_server_bytes(&[msg(b'C', b"LOCK TABLE\0"), msg(b'Z', b"T")].concat());
        for waits in [all(b"QQ"), all(b"BEBES"), msg(b'Q', b"end; table t\0"), all(b"Q")[..7].to_vec()] {
            assert!(t.may_begin(&waits), "{waits:?}");
        }
        t.on_client_bytes(&all(b"PDH"));
        assert!(!t.may_begin(&all(b"BES")) && !t.may_begin(&all(b"Q")));
        t.on_client_bytes(&all(b"BES"));
        assert!(t.may_begin(&all(b"Q")), "the unanswered statement may be a commit");
        for byte in [msg(b'C', b"COMMIT\0"), msg(b'Z', b"T")].concat() {
            t.on_server_bytes(&[byte]);
        }
        assert!(t.may_begin(&all(b"Q")), "the transaction is a chained one");
    }

    #[test]
    fn a_pipeline_is_busy_until_its_last_answer() {
        let mut t = started();
        t.on_client_bytes(&[msg(b'Q', b"1\0"), msg(b'Q', b"2\0")].concat());
        t.on_server_bytes(&msg(b'Z', b"I"));
        assert!(!t.is_idle());
        t.on_server_bytes(&msg(b'Z', b"I"));
        assert!(t.is_idle());
    }

    #[test]
    fn a_transaction_is_busy_between_its_statements() {
        let mut t = started();
        t.on_client_bytes(&msg(b'Q', b"begin\0"));
        t.on_server_bytes(&msg(b'Z', b"T"));
        assert!(!t.is_idle() && !t.in_request());
        t.on_client_bytes(&msg(b'Q', b"commit\0"));
        t.on_server_bytes(&msg(b'Z', b"I"));
        assert!(t.is_idle());
    }

    #[test]
    fn the_extended_protocol_is_busy_until_its_sync_is_answered() {
        let mut t = started();
        t.on_client_bytes(&[msg(b'P', b"x"), msg(b'B', b"x"), msg(b'E', b"x")].concat());
        assert!(!t.is_idle());
        t.on_client_bytes(&msg(b'S', b""));
        assert!(!t.is_idle());
        t.on_server_bytes(&msg(b'Z', b"I"));
        assert!(t.is_idle());
    }

    #[test]
    fn a_flush_after_the_sync_begins_no_request() {
        let mut t = started();
        t.on_client_bytes(&[msg(b'E', b"x"), msg(b'S', b""), msg(b'H', b"")].concat());
        t.on_server_bytes(&msg(b'Z', b"I"));
        assert!(t.is_idle());
    }

    #[test]
    fn a_query_ends_what_was_only_flushed() {
        let mut t = started();
        t.on_client_bytes(&[msg(b'P', b"x"), msg(b'H', b""), msg(b'Q', b"1\0")].concat());
        assert!(!t.is_idle());
        t.on_server_bytes(&msg(b'Z', b"I"));
        assert!(t.is_idle());
    }

    #[test]
    fn a_copy_by_either_protocol_ends_idle() {
        let mut t = started();
        t.on_client_bytes(&msg(b'Q', b"copy\0"));
        t.on_server_bytes(&msg(b'G', b"xxx"));
        t.on_client_bytes(&[msg(b'd', b"1"), msg(b'c', b"")].concat());
        assert!(!t.is_idle());
        t.on_server_bytes(&[msg(b'C', b"COPY 1\0"), msg(b'Z', b"I")].concat());
        assert!(t.is_idle());

        t.on_client_bytes(&[msg(b'P', b"x"), msg(b'B', b"x"), msg(b'E', b"x"), msg(b'S', b"")].concat());
        t.on_server_bytes(&msg(b'G', b"xxx"));
        t.on_client_bytes(&[msg(b'd', b"1"), msg(b'c', b""), msg(b'S', b"")].concat());
        assert!(!t.is_idle());
        t.on_server_bytes(&[msg(b'C', b"COPY 1\0"), msg(b'Z', b"I")].concat());
        assert!(t.is_idle());
    }

    #[test]
    fn an_extended_copy_is_busy_at_each_step() {
        let request = [msg(b'P', b"x"), msg(b'B', b"x"), msg(b'E', b"x"), msg(b'S', b"")].concat();
        let (row, done, sync) = (msg(b'd', b"1"), msg(b'c', b""), msg(b'S', b""));
        let (begun, failed) = (msg(b'G', b"xxx"), msg(b'E', b"x\0"));
        for steps in [
            [&begun, &row, &done, &sync].as_slice(),
            &[&begun, &row, &failed, &done, &sync],
            // This client does not wait for the server.
            &[&row, &done, &sync, &begun],
        ] {
            let mut t = started();
            t.on_client_bytes(&request);
            for (at, step) in steps.iter().enumerate() {
                if [&begun, &failed].contains(step) {
                    t.on_server_bytes(step);
                } else {
                    t.on_client_bytes(step);
                }
                assert!(t.in_request() && !t.is_idle(), "after step {at} of {steps:?}");
            }
            t.on_server_bytes(&msg(b'Z', b"I"));
            assert!(t.is_idle());
        }
    }

    #[test]
    fn half_a_message_is_busy() {
        let mut t = started();
        let q = msg(b'Q', b"select 1\0");
        for cut in 1..q.len() {
            t.on_client_bytes(&q[..cut]);
            assert!(!t.is_idle(), "{cut}");
            t.on_client_bytes(&q[cut..]);
            t.on_server_bytes(&msg(b'Z', b"I"));
            assert!(t.is_idle(), "{cut}");
        }
    }
}
