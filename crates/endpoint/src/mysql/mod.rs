//! The part of the client/server protocol of MySQL and MariaDB that an endpoint needs.
//!
//! Every packet of a client is checked before the database has all of it. An unchecked packet could change to
//! an account of the cluster, or acknowledge commits. So the greeting offers nothing that hides packets, a
//! packet waits until its meaning is certain, and a session that can't be followed sends nothing more.
//!
//! For a move, `recorder` turns commands (`effects`) and their answers into `holdings`. `moves` asks the
//! session for its values (`snapshot`), and gives them to the next database (`login`, `exchange`).

mod account;
mod capabilities;
mod cascade;
mod command;
mod command_response;
mod compression;
pub(crate) mod ddl;
mod effects;
mod error;
mod exchange;
mod freshness;
mod fuzzing;
mod greeting;
mod holdings;
mod intercept;
mod kill;
mod leftovers;
mod login;
mod moves;
mod own_command;
mod packets;
mod password;
mod passwords_heard;
mod prepared;
mod protocol;
mod recorder;
mod renumber;
mod reply;
mod semi_sync;
mod snapshot;
mod startup;
mod statement;
#[cfg(test)]
mod tests;
pub(crate) mod tokens;

use std::num::Wrapping;

use crate::unreadable_session::UnreadableSession;
pub(crate) use error::{ErrorPlacement, error, is_not_ready};
pub(crate) use fuzzing::fuzz_move;
pub(crate) use kill::has_statement;
pub use passwords_heard::{heard_passwords, keep_passwords};
pub(crate) use startup::{
    GreetingReply, MySqlStartupError, accept_response, offer, read_packet, send_greeting, start_tls,
};

use command::code;
use greeting::GreetingFilter;
use packets::PacketScanner;
use protocol::{Phase, ProtocolState};
use renumber::Renumber;
use reply::status;

use crate::session_refusal::SessionRefusal;
use crate::session_state::DumpStep;

/// Follows both directions of one session, packet by packet.
#[derive(Debug, Default)]
pub(crate) struct MySqlTracker {
    client: PacketScanner,
    server: PacketScanner,
    protocol: ProtocolState,
    greeting: GreetingFilter,
    /// Set until the end of the authentication, if the endpoint has exchanged packets with one side only: the
    /// request for TLS, or a public key.
    shift: Option<Box<SequenceShift>>,
    /// The session comes from a client, not from another node's endpoint.
    faces_client: bool,
    is_encrypted: bool,
    /// The endpoint's own number for the session.
    number: Option<u32>,
    /// The client has seen this database's own numbers, so its `KILL` may mean one of them.
    has_listed: bool,
    /// The client's next packet is a replacement already.
    is_replaced: bool,
    /// The endpoint's sessions are on several databases.
    is_reader: bool,
    /// The result of the last capture.
    replay: Option<moves::Replay>,
}

/// Changes the sequence numbers in both directions. The tracker itself reads packets with the client's
/// numbers.
#[derive(Debug, Default)]
struct SequenceShift {
    /// How far the client's numbers are ahead.
    by: Wrapping<u8>,
    client: Renumber,
    server: Renumber,
}

impl MySqlTracker {
    /// Creates the tracker of a session whose client has received `greeting`. `encrypted`: the endpoint has
    /// answered the client's request for TLS.
    pub(crate) fn greeted(greeting: &[u8], encrypted: bool) -> Self {
        let mut greeted = Self::default();
        greeted.server.scan(greeting, |packet| greeted.protocol.process(|d| d.server(packet)));
        if encrypted {
            greeted.is_encrypted = true;
            greeted.shift.get_or_insert_default().by += 1;
            greeted.protocol.awaited = Some(2);
        }
        greeted
    }

    /// Reads bytes on their way to the server, and changes their sequence numbers to those that the server
    /// expects. Changes a replica's question whether the server supports semi-synchronous replication, too.
    ///
    /// Returns how many bytes may be forwarded. The caller passes the others again when the server or the
    /// client has sent more bytes. They may also wait for [`Self::own_command`].
    pub(crate) fn on_client_bytes(&mut self, bytes: &mut [u8]) -> usize {
        let mut taken = 0;
        while let Some(length) = bytes.get_mut(taken..).and_then(|rest| self.take_part(rest)) {
            taken += length;
        }
        let bytes = bytes.get_mut(..taken).unwrap_or_default();
        if self.protocol.is_replica {
            semi_sync::hide(bytes);
        }
        if let Some(shift) = &mut self.shift {
            shift.client.add((-shift.by).0, bytes);
        }
        taken
    }

    /// Reads one header or the content of one piece, as far as it is in `bytes`. Returns the number of bytes.
    /// `None`: no byte may be forwarded now.
    fn take_part(&mut self, bytes: &mut [u8]) -> Option<usize> {
        let is_held = self.holds_back(bytes);
        let Self { client, protocol, .. } = self;
        if bytes.is_empty() || protocol.refusal.is_some() {
            return None;
        }
        if protocol.phase == Phase::Over && protocol.has_long_data {
            // The server does not close the connection after this error.
            protocol.refuse(SessionRefusal::Unreadable(UnreadableSession::LongData));
        }
        if matches!(protocol.phase, Phase::Over | Phase::Lost) || protocol.is_servers_turn() {
            return None;
        }
        if protocol.phase == Phase::Greeting {
            // This is not a MySQL client, which would wait for the greeting. Its bytes don't tell for which
            // account it asks, so it is refused.
            protocol.refuse(SessionRefusal::ReservedAccount);
            protocol.phase = Phase::Lost;
            return None;
        }
        if protocol.expects_command() && client.between_packets() {
            // The header waits for the command's code, because the endpoint's own command may come first.
            let is_empty = matches!(bytes, [0, 0, 0, _, ..]);
            if !is_empty && protocol.needed_before(*bytes.get(4)?).is_some() {
                return None;
            }
            // The number of a statement is replaced as a whole.
            let lacks_number = matches!(*bytes, [a, b, c, _, first, ..]
                if bytes.len() < 9 && packets::length([a, b, c]) >= 5 && code::OF_STATEMENT.contains(&first));
            if protocol.recorder.as_ref().is_some_and(|r| r.is_full() || (r.has_moved && lacks_number)) {
                return None;
            }
        }
        if is_held {
            return None;
        }
        self.is_replaced = false;
        let (length, sequence) = client.next_part(bytes);
        // The databases can skip a header with a wrong number, and then read the content as commands.
        if sequence.is_some_and(|number| number != client.continuation().or(protocol.awaited).unwrap_or(0)) {
            protocol.refuse(SessionRefusal::Unreadable(UnreadableSession::OutOfOrder));
            return None;
        }
        let part = bytes.get_mut(..length)?;
        let is_start = client.content_so_far().map(<[u8]>::is_empty);
        let number = match &protocol.recorder {
            Some(recorder) if is_start == Some(true) && protocol.expects_command() => {
                recorder.backend_number(part)
            }
            _ => None,
        };
        let content: &[u8] = if is_start.is_some() { part } else { &[] };
        client.scan(part, |packet| {
            protocol.record(content, true);
            protocol.process(|d| d.client(packet))
        });
        if !client.between_packets() {
            protocol.record(content, false);
        }
        if let (Some(number), Some(place)) = (number, part.get_mut(1..5)) {
            place.copy_from_slice(&number.to_le_bytes());
        }
        if protocol.phase == Phase::Lost && !protocol.receives_log {
            // The response is too short.
            protocol.refuse(SessionRefusal::ReservedAccount);
        }
        Some(length)
    }

    /// Returns the command that the endpoint must send now. `held` are the client's bytes that have not been
    /// accepted.
    pub(crate) fn own_command(&mut self, held: &[u8]) -> Option<Vec<u8>> {
        let Self { client, server, protocol, .. } = self;
        if !(protocol.expects_command() && client.between_packets() && server.between_packets()) {
            return None;
        }
        protocol.send_own(protocol.needed_before(*held.get(4)?)?)
    }

    /// Returns whether the server's next bytes answer the endpoint's own command.
    pub(crate) fn awaits_own_answer(&self) -> bool {
        self.protocol.own_command.is_some()
    }

    /// Reads bytes from the server before they are forwarded, and changes their sequence numbers to those
    /// that the client expects. Changes the capabilities in the greeting, too.
    pub(crate) fn on_server_bytes(&mut self, mut bytes: &mut [u8]) {
        while !bytes.is_empty() && self.protocol.recorder.as_ref().is_some_and(|r| r.renumbers()) {
            let (length, _) = self.server.next_part(bytes);
            let (part, rest) = std::mem::take(&mut bytes).split_at_mut(length);
            let is_ok = |before: &&[u8]| before.first().or(part.first()) == Some(&reply::OK);
            let offset = self.server.content_so_far().filter(is_ok).map(<[u8]>::len);
            let number = self.protocol.new_statement_number();
            self.read_server_bytes(part);
            if let (Some(offset), Some([a, b, c, d])) = (offset, number.map(u32::to_le_bytes)) {
                for (byte, new) in part.iter_mut().zip([reply::OK, a, b, c, d].into_iter().skip(offset)) {
                    *byte = new;
                }
            }
            bytes = rest;
        }
        self.read_server_bytes(bytes);
    }

    fn read_server_bytes(&mut self, bytes: &mut [u8]) {
        let Self { server, protocol, greeting, shift, .. } = self;
        if protocol.phase == Phase::Greeting {
            greeting.apply(bytes);
        }
        if let Some(shift) = shift {
            shift.server.add(shift.by.0, bytes);
        }
        server.scan(bytes, |packet| protocol.process(|d| d.server(packet)));
        if shift.is_some() && !matches!(protocol.phase, Phase::Response | Phase::Authentication) {
            *shift = None;
        }
    }

    /// Returns whether the tracker can't follow the rest of the session, because it is the binary log or has
    /// unknown packets. The other methods then return meaningless values.
    pub(crate) fn is_lost(&self) -> bool {
        self.protocol.phase == Phase::Lost
    }

    /// What the commands since the last call mean for a dump.
    pub(crate) fn take_dump_step(&mut self) -> Option<DumpStep> {
        self.protocol.dump_step.take()
    }

    /// Returns why the session must end.
    pub(crate) fn refusal(&self) -> Option<SessionRefusal> {
        self.protocol.refusal
    }

    /// Returns whether the client has requested the binary log. This stays known when the tracker is lost.
    pub(crate) fn receives_log(&self) -> bool {
        self.protocol.receives_log
    }

    /// The server's number for the connection, once it is known.
    pub(crate) fn backend_id(&self) -> Option<u32> {
        self.protocol.backend
    }

    /// Returns whether the server's last packet is complete and was not its last message.
    pub(crate) fn between_messages(&self) -> bool {
        self.server.between_packets() && !self.is_lost() && self.protocol.phase != Phase::Over
    }

    /// Returns whether the session is between two transactions and has no unanswered command.
    ///
    /// An error packet does not say whether a transaction is open. After an error, the last state that the
    /// server has sent still counts.
    pub(crate) fn is_idle(&self) -> bool {
        let ProtocolState { phase, unanswered, status, .. } = &self.protocol;
        *phase == Phase::Commands
            && unanswered.is_empty()
            && !self.awaits_own_answer()
            && *status & status::IN_TRANS == 0
            && self.client.between_packets()
            && self.server.between_packets()
    }

    /// Returns whether a command is unanswered. The client then can't know whether its last transaction was
    /// committed.
    pub(crate) fn in_request(&self) -> bool {
        !self.protocol.unanswered.is_empty()
    }

    /// Returns whether the client has been authenticated.
    pub(crate) fn is_authenticated(&self) -> bool {
        self.protocol.is_authenticated
    }

    /// Returns whether the client already knows that the session is over: the client has quit, or the server
    /// has ended the session with an error.
    pub(crate) fn has_ended(&self) -> bool {
        self.protocol.phase == Phase::Over || self.protocol.has_quit
    }

    /// What an ERR packet of the endpoint must look like at this point.
    pub(crate) fn error_placement(&self) -> ErrorPlacement {
        ErrorPlacement { sequence: self.protocol.next_sequence, has_state: self.protocol.has_response }
    }
}
