//! The packets of a client that the endpoint replaces. A replacement is checked like any other packet.

use std::io;

use super::MySqlTracker;
use super::packets::{encode, length};
use super::password::PasswordForm;
use crate::{Conn, Dialer};

/// Longer packets pass unchanged.
const MAX_INTERCEPTED: usize = 4096;

/// The content of the first packet in `bytes`. `None`: it is not complete.
fn content(bytes: &[u8]) -> Option<&[u8]> {
    let (&[a, b, c, _], rest) = bytes.split_first_chunk()?;
    rest.get(..length([a, b, c]))
}

impl MySqlTracker {
    /// Makes this the tracker of the endpoint that has the client. `number` replaces the database's number
    /// for the session.
    pub(crate) fn face_client(&mut self, number: Option<u32>) {
        (self.faces_client, self.number) = (true, number);
        self.numbering = number.map(super::GreetingFilter::numbering);
    }

    /// Returns whether the client's next `bytes` begin a packet that may have to be replaced.
    pub(super) fn holds_back(&self, bytes: &[u8]) -> bool {
        let form = self.protocol.password_form.filter(|_| self.faces_client);
        let is_watched = form.is_some() || (self.number.is_some() && self.protocol.expects_command());
        if !is_watched || self.is_replaced || !self.client.between_packets() {
            return false;
        }
        let &[a, b, c, sequence, ..] = bytes else { return true };
        length([a, b, c]) <= MAX_INTERCEPTED
            && sequence == self.protocol.awaited.unwrap_or(0)
            && content(bytes).is_none_or(|content| match form {
                Some(form) => self.needs_rsa(form, content),
                None => self.number_use(content).is_some(),
            })
    }

    /// Returns whether it is time to [replace](Self::replace) the first packet of `held`.
    pub(crate) fn intercepts(&self, held: &[u8]) -> bool {
        !self.in_request() && !self.awaits_own_answer() && content(held).is_some() && self.holds_back(held)
    }

    /// Replaces the first packet of `held`.
    pub(crate) async fn replace(
        &mut self,
        held: &mut Vec<u8>,
        client: &mut Conn,
        server: &mut Conn,
        dialer: &dyn Dialer,
    ) -> io::Result<()> {
        let Some(old) = content(held) else { return Ok(()) };
        let new = match self.protocol.password_form {
            Some(PasswordForm::Clear) => self.decrypt_password(old.to_vec(), client, dialer).await?,
            Some(PasswordForm::Encrypted) => self.encrypt_password(old, server).await?,
            None => self.translate(old, dialer).await.unwrap_or_else(|| old.to_vec()),
        };
        let end = 4 + old.len();
        held.splice(..end, encode(self.protocol.awaited.unwrap_or(0), &new));
        self.is_replaced = true;
        Ok(())
    }
}
