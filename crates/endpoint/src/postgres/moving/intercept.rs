//! Statements that use a value of an earlier connection: its last value of a sequence, or its process ID.

use memchr::{memchr_iter, memchr2_iter};
use trine_protocol::ClientOrigin;

use super::FollowedSession;
use super::exchange::Exchange;
use super::lexer::{Lexer, contains, is_one_of};
use super::wire::{Request, put_message, split_string};
use crate::postgres::header;
use crate::session_state::MoveError;
use crate::{Conn, Dialer};

/// The temporary sequence from which a moved session takes its last value once more.
pub(super) const LAST_VALUE_SEQUENCE: &str = "pg_temp.trine_last_value";
/// Longer messages pass unchanged.
const MAX_INTERCEPTED: usize = 4096;
const SIGNALS: [&str; 2] = ["pg_cancel_backend", "pg_terminate_backend"];

/// A complete message of a client.
struct Message<'a> {
    kind: u8,
    body: &'a [u8],
}

impl<'a> Message<'a> {
    fn first_in(bytes: &'a [u8]) -> Option<Self> {
        let (&[kind, a, b, c, d], rest) = bytes.split_first_chunk()?;
        Some(Self { kind, body: rest.get(..header::body(u32::from_be_bytes([a, b, c, d]))?)? })
    }

    /// The body from its SQL on. Empty if it has none.
    fn text(&self) -> &'a [u8] {
        match self.kind {
            _ if self.body.len() > MAX_INTERCEPTED => &[],
            b'Q' => self.body,
            b'P' => split_string(self.body).1,
            _ => &[],
        }
    }

    fn reads_last_value(&self) -> bool {
        let text = self.text();
        memchr2_iter(b'v', b'V', text).any(|at| has_at(text, at.checked_sub(4), "lastval"))
    }

    /// The number or parameter with which the statement names a process to signal, and the bytes after it.
    fn signalled(&self) -> Option<(&'a [u8], &'a [u8])> {
        let text = self.text();
        memchr_iter(b'_', text).find(|at| has_at(text, Some(*at), "_backend"))?;
        let mut lexer = Lexer::new(text);
        lexer.find(|token| is_one_of(token, &SIGNALS)).filter(|_| lexer.eat(b'('))?;
        let argument = lexer.next()?;
        let is_number = argument.iter().all(|byte| byte.is_ascii_digit() || b"$'".contains(byte));
        (is_number && argument.iter().any(u8::is_ascii_digit)).then_some((argument, lexer.rest))
    }
}

fn has_at(text: &[u8], at: Option<usize>, word: &str) -> bool {
    at.and_then(|at| text.get(at..at + word.len())).is_some_and(|found| contains(found, word))
}

impl FollowedSession {
    /// `is_ready`: the server can run a statement of the endpoint now.
    pub(in crate::postgres) fn first_intercepted(&self, bytes: &[u8], is_ready: bool) -> Option<usize> {
        let mut at = 0;
        loop {
            let message = Message::first_in(bytes.get(at..)?)?;
            let lacks_value =
                at == 0 && is_ready && self.recorder.owes_last_value && message.reads_last_value();
            if (lacks_value || message.signalled().is_some()) && !(at == 0 && self.is_replaced) {
                return Some(at);
            }
            at += 5 + message.body.len();
        }
    }

    /// Gives the session its last value of a sequence, if the first message of `held` asks for it.
    pub(in crate::postgres) async fn give_last_value(
        &mut self,
        held: &[u8],
        backend: &mut Conn,
        for_client: &mut Vec<u8>,
    ) -> Result<(), MoveError> {
        if self.recorder.owes_last_value && Message::first_in(held).is_some_and(|m| m.reads_last_value()) {
            let mut server = Exchange::new(backend, self.recorder.parameters.clone(), for_client);
            self.restore_last_value(&mut server).await?;
            self.tell_client(server.inbox);
        }
        Ok(())
    }

    /// No function sets the value without changing its sequence, so a temporary sequence gives it. If the
    /// session has a newer value, or may not make the sequence, nothing happens. The statement never fails,
    /// because it may run within the client's transaction.
    pub(super) async fn restore_last_value(&mut self, server: &mut Exchange<'_>) -> Result<(), MoveError> {
        self.recorder.owes_last_value = false;
        let Some(value) = self.last_value else { return Ok(()) };
        let mut request = Request::default();
        let sql = format!(
            "DO $$BEGIN PERFORM pg_catalog.lastval(); EXCEPTION WHEN OTHERS THEN BEGIN \
             CREATE SEQUENCE {LAST_VALUE_SEQUENCE} MINVALUE {} START {value}; \
             PERFORM pg_catalog.nextval('{LAST_VALUE_SEQUENCE}'); EXCEPTION WHEN OTHERS THEN NULL; END; \
             END$$",
            i64::MIN
        );
        request.run(sql, &[]);
        server.ask_once(&request).await.map(drop)
    }

    /// Asks for the session's last value of a sequence, if there is a sign that the client will.
    pub(super) async fn capture_last_value(&mut self, server: &mut Exchange<'_>) -> Result<(), MoveError> {
        let recorder = &self.recorder;
        let owed = self.last_value.take().filter(|_| recorder.owes_last_value);
        if owed.is_some() || recorder.hints.uses_last_value || recorder.has_just_inserted {
            self.last_value = owed;
            let mut request = server.request();
            let step = request.run("SELECT pg_catalog.lastval()", &[]);
            let answer = server.ask(&request).await?;
            let found = answer.value(step).and_then(|value| value.try_into().ok());
            self.last_value = found.map(i64::from_be_bytes).or(owed);
        }
        Ok(())
    }

    /// Drivers cancel by the process ID of their login. So in the first message of `held`, the ID of each
    /// moved session of the same user and address becomes its present one.
    pub(in crate::postgres) async fn translate_signal(
        &mut self,
        held: &mut Vec<u8>,
        dialer: &dyn Dialer,
        origin: &ClientOrigin,
    ) {
        self.is_replaced = true;
        let Some(message) = Message::first_in(held) else { return };
        let Some((argument, after)) = message.signalled() else { return };
        if message.kind == b'P' && message.body.first() != Some(&0) {
            // The IDs in a named statement would be outdated after the next move.
            self.recorder.hints.block(crate::Unmovable::LastResult);
        }
        let (user, address) = (self.recorder.identity().user, origin.address.map(|address| address.ip()));
        let mut sessions = dialer.placed_sessions().await;
        sessions.retain(|s| s.identity.user == user && Some(s.client.ip().to_canonical()) == address);
        let moved = sessions.iter().filter(|session| session.first_backend != session.backend);
        let cases: String = moved.map(|s| format!(" WHEN {} THEN {}", s.first_backend, s.backend)).collect();
        if cases.is_empty() {
            return;
        }
        let (before, _) = message.body.split_at(message.body.len() - after.len() - argument.len());
        let id = [argument, b"::pg_catalog.int4"].concat();
        let mut new = Vec::new();
        put_message(
            &mut new,
            message.kind,
            &[before, b"CASE ", &id, cases.as_bytes(), b" ELSE ", &id, b" END", after],
        );
        let end = 5 + message.body.len();
        held.splice(..end, new);
    }
}
