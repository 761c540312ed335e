//! The packets of a client that the endpoint replaces. A replacement is checked like any other packet.

use std::io;

use super::MySqlTracker;
use super::command::{code, query_text};
use super::leftovers::shown_warnings;
use super::packets::{PIECE, encode, length};
use super::password::PasswordForm;
use super::prepared::PreparedStatement;
use crate::session_refusal::SessionRefusal;
use crate::unreadable_session::UnreadableSession;
use crate::{Conn, Dialer, EndpointKind};

/// Longer packets pass unchanged.
const MAX_INTERCEPTED: usize = 4096;
/// The same for DDL. The relay holds no more than its buffer.
pub(super) const MAX_DDL: usize = crate::relay::BUFFER_SIZE - 4;

/// The content of the first packet in `bytes`. `None`: it is not complete.
pub(super) fn content(bytes: &[u8]) -> Option<&[u8]> {
    let (&[a, b, c, _], rest) = bytes.split_first_chunk()?;
    rest.get(..length([a, b, c]))
}

impl MySqlTracker {
    /// Makes this the tracker of the endpoint that has the client. `number` replaces the database's number
    /// for the session.
    pub(crate) fn face_client(&mut self, number: Option<u32>, kind: EndpointKind) {
        self.is_reader = kind == EndpointKind::Reader;
        (self.faces_client, self.number) = (true, number);
        self.protocol.looks_for_dumps = self.is_reader;
        if kind != EndpointKind::Writer {
            self.protocol.may_be_on_standby();
        }
    }

    /// Returns whether the client's next `bytes` begin a packet that may have to be replaced.
    pub(super) fn holds_back(&self, bytes: &[u8]) -> bool {
        let form = self.protocol.password_form.filter(|_| self.faces_client);
        let may_replace = self.faces_client || self.protocol.recorder.is_some();
        let is_watched = form.is_some() || (may_replace && self.protocol.expects_command());
        if !is_watched || self.is_replaced || !self.client.between_packets() {
            return false;
        }
        let &[a, b, c, sequence, ..] = bytes else { return true };
        if let Some((statement, start)) = self.untyped_statement(bytes) {
            let place = statement.types_place(start, self.protocol.capabilities.query_attributes());
            return place.map_or(start.len() < length([a, b, c]), |place| !place.are_present);
        }
        let has_text = matches!(bytes.get(4), None | Some(&(code::QUERY | code::PREPARE)));
        let is_ddl = || {
            (self.faces_client && form.is_none() && has_text)
                && content(bytes).is_none_or(|content| self.protocol.has_hazard(content))
        };
        let is_short = length([a, b, c]) <= MAX_INTERCEPTED;
        (is_short || (length([a, b, c]) <= MAX_DDL && is_ddl()))
            && sequence == self.protocol.awaited.unwrap_or(0)
            && content(bytes).is_none_or(|content| match form {
                Some(form) => self.needs_rsa(form, content),
                None => {
                    (self.number.is_some() && self.number_use(content).is_some())
                        || self.with_leftovers(content).is_some()
                        || (self.faces_client && self.protocol.has_hazard(content))
                }
            })
    }

    /// If `bytes` execute a statement whose types the database lacks since a move or a `KILL`: the
    /// statement, and as much of the command as has arrived.
    fn untyped_statement<'a>(&self, bytes: &'a [u8]) -> Option<(&PreparedStatement, &'a [u8])> {
        let recorder = self.protocol.recorder.as_ref()?;
        let [_, _, _, 0, code::EXECUTE | code::BULK_EXECUTE, ..] = bytes else { return None };
        let start = content(bytes).or(bytes.get(4..)).filter(|_| self.protocol.expects_command())?;
        Some((recorder.statement(start).filter(|statement| statement.backend_lacks_types)?, start))
    }

    /// A query with the values that a capture has overwritten, and whether it shows the warnings.
    fn with_leftovers(&self, command: &[u8]) -> Option<(Vec<u8>, bool)> {
        let recorder = self.protocol.recorder.as_ref().filter(|recorder| !recorder.leftovers.is_empty())?;
        let text = query_text(command, self.protocol.capabilities)?;
        let new = recorder.leftovers.substitute(text, self.protocol.escapes())?;
        Some(([command.strip_suffix(text)?, &new].concat(), shown_warnings(text).is_some()))
    }

    /// `held`, with the types in its first command. `None`: they don't fit into it.
    fn with_types(&self, held: &[u8]) -> Option<Vec<u8>> {
        let (statement, _) = self.untyped_statement(held)?;
        let (&[a, b, c, sequence], old) = held.split_first_chunk()?;
        let new = statement.with_types(old, self.protocol.capabilities.query_attributes())?;
        let length = length([a, b, c]) + new.len() - old.len();
        let [a, b, c, ..] = length.to_le_bytes();
        (length < PIECE).then(|| [&[a, b, c, sequence], new.as_slice()].concat())
    }

    /// Returns whether it is time to [replace](Self::replace) the first packet of `held`.
    pub(crate) fn intercepts(&self, held: &[u8]) -> bool {
        let attributes = self.protocol.capabilities.query_attributes();
        let has_enough = match self.untyped_statement(held) {
            Some((statement, start)) => statement.types_place(start, attributes).is_some(),
            None => content(held).is_some(),
        };
        !self.in_request() && !self.awaits_own_answer() && has_enough && self.holds_back(held)
    }

    pub(crate) fn awaits_password(&self) -> bool {
        self.protocol.password_form.is_some()
    }

    /// Replaces the first packet of `held`.
    pub(crate) async fn replace(
        &mut self,
        held: &mut Vec<u8>,
        client: &mut Conn,
        server: &mut Conn,
        dialer: &dyn Dialer,
    ) -> io::Result<()> {
        if self.untyped_statement(held).is_some() {
            match self.with_types(held) {
                Some(new) => *held = new,
                None => self.protocol.refuse(SessionRefusal::Unreadable(UnreadableSession::LostTypes)),
            }
            self.is_replaced = true;
            return Ok(());
        }
        let Some(old) = content(held) else { return Ok(()) };
        let new = match self.protocol.password_form {
            Some(PasswordForm::Clear) => self.decrypt_password(old.to_vec(), client, dialer).await?,
            Some(PasswordForm::Encrypted) => self.encrypt_password(old, server).await?,
            None => {
                let (new, is_showing) = self.with_leftovers(old).unwrap_or_else(|| (old.to_vec(), false));
                if let Some(recorder) = &mut self.protocol.recorder {
                    recorder.leftovers.is_showing = is_showing;
                }
                match self.protocol.refuse_hazard(&new, server).await? {
                    Some(refusal) => refusal,
                    None if self.number.is_some() => self.translate(&new, dialer).await.unwrap_or(new),
                    None => new,
                }
            }
        };
        let end = 4 + old.len();
        held.splice(..end, encode(self.protocol.awaited.unwrap_or(0), &new));
        self.is_replaced = true;
        Ok(())
    }
}
