//! The part of the client/server protocol of MySQL and MariaDB that an endpoint needs.

mod capabilities;
mod command;
mod command_response;
mod error;
mod packets;
mod renumber;
mod reply;
mod semi_sync;
mod startup;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;

pub(crate) use error::{ErrorPlacement, error, is_not_ready};
pub(crate) use startup::{
    GreetingReply, MySqlStartupError, offer_tls, read_greeting, send_greeting, start_tls,
};

use capabilities::Capabilities;
use command::{LOG_REQUESTS, MySqlCommand, REGISTER_REPLICA, Request};
use command_response::CommandResponse;
use packets::{Packet, PacketScanner};
use renumber::Renumber;
use reply::status;

use crate::reserved::is_reserved;

/// The maximum number of unanswered commands. With more, the endpoint stops following the session. Drivers
/// send hundreds at a time.
const MAX_UNANSWERED: usize = 1 << 14;

/// The packet in which an authentication plugin says that it needs nothing more from the client. The next
/// packet comes from the server, too.
const FAST_AUTH_DONE: &[u8] = &[1, 3];

/// Follows both directions of one session, packet by packet.
#[derive(Debug, Default)]
pub(crate) struct MySqlTracker {
    client: PacketScanner,
    server: PacketScanner,
    protocol: ProtocolState,
    /// Set until the end of the authentication, if the client has sent one packet more than the server has
    /// received: the request for TLS.
    shift: Option<Box<SequenceShift>>,
}

/// Changes the sequence numbers in both directions. The tracker itself reads packets with the client's
/// numbers.
#[derive(Debug, Default)]
struct SequenceShift {
    client: Renumber,
    server: Renumber,
}

impl MySqlTracker {
    /// Creates the tracker of a session whose client has received `greeting`. `encrypted`: the endpoint has
    /// answered the client's request for TLS.
    pub(crate) fn greeted(greeting: &[u8], encrypted: bool) -> Self {
        let mut greeted = Self::default();
        greeted.server.scan(greeting, |packet| greeted.protocol.process(|d| d.server(packet)));
        greeted.shift = encrypted.then(Box::default);
        greeted
    }

    /// Reads bytes on their way to the server, and changes their sequence numbers to those that the server
    /// expects. Changes a replica's question whether the server supports semi-synchronous replication, too.
    pub(crate) fn on_client_bytes(&mut self, bytes: &mut [u8]) {
        let Self { client, protocol, shift, .. } = self;
        client.scan(bytes, |packet| protocol.process(|d| d.client(packet)));
        if protocol.is_replica {
            semi_sync::hide(bytes);
        }
        if let Some(shift) = shift {
            shift.client.add(u8::MAX, bytes);
        }
    }

    /// Reads bytes from the server before they are forwarded, and changes their sequence numbers to those
    /// that the client expects.
    pub(crate) fn on_server_bytes(&mut self, bytes: &mut [u8]) {
        let Self { server, protocol, shift, .. } = self;
        if let Some(shift) = shift {
            shift.server.add(1, bytes);
        }
        server.scan(bytes, |packet| protocol.process(|d| d.server(packet)));
        if shift.is_some() && !matches!(protocol.phase, Phase::Response | Phase::Authentication) {
            *shift = None;
        }
    }

    /// Returns whether the tracker can't follow the rest of the session, because of TLS, compression or
    /// unknown packets. The other methods then return meaningless values.
    pub(crate) fn is_lost(&self) -> bool {
        self.protocol.phase == Phase::Lost
    }

    /// Returns whether the client has asked for an account of the cluster, at login or later.
    pub(crate) fn wants_reserved_account(&self) -> bool {
        self.protocol.wants_reserved_account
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

/// The phases of a session.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The server's greeting comes next.
    #[default]
    Greeting,
    /// The client's response to the greeting comes next.
    Response,
    /// The server authenticates the client.
    Authentication,
    /// Commands and their answers.
    Commands,
    /// The server has ended the session, with an error that answers no command.
    Over,
    /// The rest of the session can't be followed.
    Lost,
}

/// A command whose answer is not complete.
#[derive(Debug, Clone, Copy)]
struct UnansweredCommand {
    command: MySqlCommand,
    /// The sequence number of the command's last piece.
    last: u8,
}

/// The state of the exchange between client and server.
#[derive(Debug, Default)]
struct ProtocolState {
    phase: Phase,
    capabilities: Capabilities,
    /// The unanswered commands. The server answers the oldest one now. The client has sent the others ahead.
    unanswered: VecDeque<UnansweredCommand>,
    response: CommandResponse,
    /// The sequence number that the client expects in the server's next packet. If the client must send a
    /// packet first, this is the number after that packet's.
    next_sequence: u8,
    /// The number of the connection, from the greeting.
    backend: Option<u32>,
    /// The server's latest status flags.
    status: u16,
    has_response: bool,
    is_authenticated: bool,
    has_quit: bool,
    wants_reserved_account: bool,
    /// The client has registered as a replica.
    is_replica: bool,
    /// The client has requested the binary log.
    receives_log: bool,
}

impl ProtocolState {
    /// Processes one packet. Returns false after a packet that does not fit: the session can't be followed
    /// any more.
    fn process(&mut self, packet: impl FnOnce(&mut Self) -> Option<()>) -> bool {
        let fits = self.phase != Phase::Lost && packet(self).is_some();
        if !fits {
            self.phase = Phase::Lost;
            self.unanswered = VecDeque::new();
        }
        fits
    }

    fn client(&mut self, packet: &Packet<'_>) -> Option<()> {
        match self.phase {
            Phase::Response => {
                // The account comes after the flags, the maximum packet size, the character set and 23 unused
                // bytes.
                self.check_account(packet.head.get(32..));
                // A response of a protocol before 4.1 has the account in another place, and is refused.
                self.wants_reserved_account |= !Capabilities::is_protocol_41(packet.head);
                self.capabilities = self.capabilities.accepted(packet.head)?;
                self.has_response = true;
                self.phase = Phase::Authentication;
                self.next_sequence = packet.last.wrapping_add(1);
            }
            Phase::Authentication => {
                // This can be a command that was sent ahead, or a part of the authentication. The endpoint
                // can't tell.
                if packet.first == 0 {
                    return None;
                }
                self.next_sequence = packet.last.wrapping_add(1);
            }
            Phase::Commands if self.response == CommandResponse::File => {
                self.next_sequence = packet.last.wrapping_add(1);
                if packet.length == 0 {
                    self.response.file_ended();
                }
            }
            Phase::Commands => self.request(packet)?,
            Phase::Over => {}
            Phase::Greeting => {
                // This is not a MySQL client, which would wait for the greeting. Its bytes don't tell for
                // which account it asks, so it is refused.
                self.wants_reserved_account = true;
                return None;
            }
            Phase::Lost => return None,
        }
        Some(())
    }

    /// Checks the account that a client asks for. `text` contains the account up to a zero byte.
    fn check_account(&mut self, text: Option<&[u8]>) {
        let name = text.and_then(|text| text.split(|b| *b == 0).next());
        self.wants_reserved_account |= match name {
            // The databases remove single quotes around a name.
            Some([b'\'', name @ .., b'\''] | name) => is_reserved(name),
            None => false,
        };
    }

    fn request(&mut self, packet: &Packet<'_>) -> Option<()> {
        if packet.first != 0 {
            return None;
        }
        let command = *packet.head.first()?;
        self.is_replica |= command == REGISTER_REPLICA;
        self.receives_log |= LOG_REQUESTS.contains(&command);
        match Request::of(command)? {
            Request::Command(command) => {
                if self.unanswered.len() >= MAX_UNANSWERED {
                    return None;
                }
                self.unanswered.push_back(UnansweredCommand { command, last: packet.last });
                if self.unanswered.len() == 1 {
                    self.start_response();
                }
            }
            Request::NoResponse => {}
            Request::Quit => self.has_quit = true,
            Request::ChangeUser => {
                self.check_account(packet.head.get(1..));
                if !self.unanswered.is_empty() {
                    return None;
                }
                self.phase = Phase::Authentication;
                self.next_sequence = packet.last.wrapping_add(1);
            }
        }
        Some(())
    }

    fn server(&mut self, packet: &Packet<'_>) -> Option<()> {
        match self.phase {
            Phase::Greeting => {
                if packet.first != 0 {
                    return None;
                }
                if reply::error(packet).is_some() {
                    self.phase = Phase::Over;
                } else {
                    self.capabilities = Capabilities::offered(packet.head)?;
                    self.backend = capabilities::connection(packet.head);
                    self.phase = Phase::Response;
                }
                self.next_sequence = packet.last.wrapping_add(2);
            }
            Phase::Authentication => self.authentication(packet)?,
            Phase::Commands => match self.unanswered.front().map(|unanswered| unanswered.command) {
                Some(command) => self.response(command, packet)?,
                // Without a command to answer, the server only sends the error that says why it closes the
                // connection.
                None => {
                    reply::error(packet)?;
                    self.phase = Phase::Over;
                }
            },
            Phase::Response => {
                reply::error(packet)?;
                self.phase = Phase::Over;
            }
            Phase::Over | Phase::Lost => return None,
        }
        Some(())
    }

    fn authentication(&mut self, packet: &Packet<'_>) -> Option<()> {
        match *packet.head.first()? {
            reply::OK => {
                self.is_authenticated = true;
                if !self.capabilities.can_be_followed() {
                    return None;
                }
                self.status = reply::ok(packet)?;
                self.phase = Phase::Commands;
                self.start_response();
            }
            reply::ERR => {
                reply::error(packet)?;
                self.phase = Phase::Over;
            }
            // The server asks for another plugin, or the plugin asks for more data.
            _ => {
                let has_turn = packet.head == FAST_AUTH_DONE;
                self.next_sequence = packet.last.wrapping_add(if has_turn { 1 } else { 2 });
            }
        }
        Some(())
    }

    fn response(&mut self, command: MySqlCommand, packet: &Packet<'_>) -> Option<()> {
        if packet.first != self.next_sequence {
            return None;
        }
        self.next_sequence = packet.last.wrapping_add(1);
        let step = self.response.process(command, packet, self.capabilities)?;
        if let Some(status) = step.status {
            self.status = status;
        }
        if step.done {
            self.unanswered.pop_front();
            self.start_response();
        } else if self.response == CommandResponse::File {
            // The server would take commands that were sent ahead for the file.
            if self.unanswered.len() > 1 {
                return None;
            }
            self.next_sequence = self.next_sequence.wrapping_add(1);
        }
        Some(())
    }

    /// Sets the sequence number with which the next answer begins. That answer belongs to the oldest
    /// unanswered command or, if there is none, to the command that the client sends next. If the endpoint
    /// ends the session before that, the client reads the last message as the answer to its next command.
    fn start_response(&mut self) {
        self.next_sequence = self.unanswered.front().map_or(1, |unanswered| unanswered.last.wrapping_add(1));
    }
}
