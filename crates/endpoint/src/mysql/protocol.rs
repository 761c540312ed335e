//! The state of the exchange between a client and a server, packet by packet.

use std::collections::VecDeque;

use super::UnreadableSession;
use super::account::may_be_reserved;
use super::capabilities::{self, Capabilities, ServerFlavor};
use super::command::{MySqlCommand, REGISTER_REPLICA, Request, code, query_text};
use super::command_response::CommandResponse;
use super::effects::dump_step;
use super::intercept::MAX_DDL;
use super::login::{ClientLogin, LoginSecret, take_text};
use super::own_command::{IS_TRUE, OwnCommand};
use super::packets::Packet;
use super::password::PasswordForm;
use super::passwords_heard::{keeps_forwarded, remember};
use super::recorder::{MAX_COMMAND, Recorder};
use super::reply::{self, FAST_AUTH_DONE, FULL_AUTH, status};
use crate::session_refusal::SessionRefusal;
use crate::session_state::DumpStep;

/// The maximum number of unanswered commands. Further commands wait. Drivers send hundreds at a time.
pub(super) const MAX_UNANSWERED: usize = 1 << 14;

/// The password has expired. The session can only change it, which a standby refuses.
const MUST_CHANGE_PASSWORD: u16 = 1820;

/// The read locks of a strong reader. They count as a transaction, because replay may be waiting for them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ReadLocks {
    #[default]
    None,
    /// Those of `LOCK TABLES`.
    Tables,
    /// That of `FLUSH TABLES WITH READ LOCK`, which outlasts the beginning of a transaction.
    Global,
}

/// The phases of a session.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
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
    /// The rest of the session can't be followed. No more bytes of the client may be forwarded.
    Lost,
}

/// A command whose answer is not complete.
#[derive(Debug, Clone, Copy)]
pub(super) struct UnansweredCommand {
    /// `None`: a change of user, which an authentication answers.
    command: Option<MySqlCommand>,
    /// The sequence number of the command's last piece.
    last: u8,
}

/// The state of the exchange between client and server.
#[derive(Debug, Default)]
pub(super) struct ProtocolState {
    pub(super) phase: Phase,
    pub(super) capabilities: Capabilities,
    /// The unanswered commands. The server answers the oldest one now. The client has sent the others ahead.
    pub(super) unanswered: VecDeque<UnansweredCommand>,
    response: CommandResponse,
    /// The sequence number that the client expects in the server's next packet. If the client must send a
    /// packet first, this is the number after that packet's.
    pub(super) next_sequence: u8,
    /// The sequence number of the client's next packet, if the server waits for a part of an authentication
    /// or of a file.
    pub(super) awaited: Option<u8>,
    /// The number of the connection, from the greeting.
    pub(super) backend: Option<u32>,
    /// The server's latest status flags.
    pub(super) status: u16,
    /// An error has come since, which has no flags, and may have ended the transaction.
    pub(super) is_status_old: bool,
    /// A transaction has ended since a strong reader's last wait, and may have begun the next one.
    pub(super) may_have_ended: bool,
    /// The locks that a strong reader has, and those that its waiting statement asks for.
    pub(super) locks: ReadLocks,
    pub(super) wanted_locks: ReadLocks,
    /// The waiting request may contain a commit that chains.
    pub(super) may_hide_end: bool,
    pub(super) has_response: bool,
    pub(super) is_authenticated: bool,
    pub(super) has_quit: bool,
    /// Why the session must end.
    pub(super) refusal: Option<SessionRefusal>,
    /// The client has registered as a replica.
    pub(super) is_replica: bool,
    /// The client has requested the binary log.
    pub(super) receives_log: bool,
    /// The endpoint's command whose answer comes next.
    pub(super) own_command: Option<OwnCommand>,
    /// What keeps the session out of a standby's log after each reset. `None`: it is never on a standby.
    pub(super) after_reset: Option<OwnCommand>,
    /// What is still to be done for this.
    due: Option<OwnCommand>,
    /// The server may still answer long data with an error.
    pub(super) has_long_data: bool,
    /// The last command was [`OwnCommand::EndSemiSync`], and it has succeeded.
    is_asynchronous: bool,
    /// The name with which the client has logged in, and the one that it has asked for last.
    pub(super) user: Vec<u8>,
    asked_user: Vec<u8>,
    /// The server's random bytes for the current authentication.
    pub(super) nonce: Vec<u8>,
    /// Set while the server waits for a password.
    pub(super) password_form: Option<PasswordForm>,
    /// The server waits for the answer to its random bytes, by a plugin that the endpoint knows.
    awaits_scramble: bool,
    /// The password of the current authentication, if the client has sent it.
    sent_password: LoginSecret,
    pub(super) flavor: ServerFlavor,
    pub(super) looks_for_dumps: bool,
    pub(super) dump_step: Option<DumpStep>,
    /// Set if the session may move.
    pub(super) recorder: Option<Box<Recorder>>,
}

impl ProtocolState {
    /// Processes one packet. Returns false after a packet that does not fit: the session can't be followed
    /// any more.
    pub(super) fn process(&mut self, packet: impl FnOnce(&mut Self) -> Option<()>) -> bool {
        let fits = self.phase != Phase::Lost && packet(self).is_some();
        if !fits {
            self.phase = Phase::Lost;
            self.unanswered = VecDeque::new();
        }
        fits
    }

    /// Returns whether the client's next packet must wait for the server.
    ///
    /// The server reads the next packet as a command, or as a part of an authentication or of a file. The
    /// endpoint can check the packet only when it knows which of these it is.
    pub(super) fn is_servers_turn(&self) -> bool {
        let may_ask = |last: &UnansweredCommand| match last.command {
            None => true,
            Some(MySqlCommand::Query | MySqlCommand::Execute) => self.capabilities.local_files(),
            Some(_) => false,
        };
        self.awaited.is_none()
            && (self.phase == Phase::Authentication
                || self.own_command.is_some()
                || self.unanswered.len() >= MAX_UNANSWERED
                || self.unanswered.back().is_some_and(may_ask))
    }

    /// Returns whether the client's next packet is a command.
    pub(super) fn expects_command(&self) -> bool {
        self.phase == Phase::Commands && self.awaited.is_none()
    }

    /// The endpoint's command that must succeed before the client's command `code` may be forwarded.
    pub(super) fn needed_before(&self, code: u8) -> Option<OwnCommand> {
        match Request::of(code)? {
            Request::LongData | Request::Close | Request::Quit => None,
            _ if self.has_long_data => Some(OwnCommand::Ping),
            Request::Log if !self.is_asynchronous => Some(OwnCommand::EndSemiSync),
            Request::Command(_) if code != code::RESET_CONNECTION => self.due,
            Request::Log | Request::Command(_) | Request::ChangeUser => None,
        }
    }

    /// Notes that the session has a new connection, whose database may be a standby.
    pub(super) fn may_be_on_standby(&mut self) {
        self.after_reset = Some(OwnCommand::IsLoggedOnStandby);
        self.due = self.after_reset;
    }

    /// Records that the endpoint sends `command`, and returns its packet. `None`: an answer must come first.
    pub(super) fn send_own(&mut self, command: OwnCommand) -> Option<Vec<u8>> {
        if !self.unanswered.is_empty() || self.own_command.is_some() {
            return None;
        }
        self.own_command = Some(command);
        Some(command.encode(self.capabilities))
    }

    fn own_answer(&mut self, command: OwnCommand, packet: &Packet<'_>) {
        let (is_due, error) = (self.due == Some(command), reply::error(packet));
        let is_done =
            packet.head.first() == Some(&reply::OK) || (is_due && error == Some(MUST_CHANGE_PASSWORD));
        if command == OwnCommand::IsLoggedOnStandby && error == Some(IS_TRUE) {
            // No session outlives a promotion, so the next reset needs no question.
            self.after_reset = Some(OwnCommand::StopLogging);
            self.due = self.after_reset;
        } else if packet.first != 1 || !is_done {
            self.refuse(SessionRefusal::Unreadable(command.failure()));
            return;
        } else if is_due {
            self.due = None;
        }
        self.own_command = None;
        self.has_long_data = false;
        self.is_asynchronous = command == OwnCommand::EndSemiSync;
    }

    /// Records why the session must end. The first reason counts.
    pub(super) fn refuse(&mut self, why: SessionRefusal) {
        self.refusal.get_or_insert(why);
    }

    /// Returns whether a backslash escapes a quote.
    pub(super) fn escapes(&self) -> bool {
        self.status & status::NO_BACKSLASH_ESCAPES == 0
    }

    /// Gives a part of the content of a client's packet to the recorder.
    pub(super) fn record(&mut self, part: &[u8], is_last: bool) {
        let (is_command, escapes) = (self.expects_command(), self.escapes());
        let Some(recorder) = &mut self.recorder else { return };
        let limit: usize = match (self.phase, recorder.partial.first()) {
            // The databases take 64 KiB of attributes.
            (Phase::Response, _) => 66 << 10,
            (_, Some(&code::LONG_DATA)) if is_command => 5,
            _ if is_command => MAX_COMMAND,
            _ => return,
        };
        if !is_last || !recorder.partial.is_empty() {
            let room = limit.saturating_sub(recorder.partial.len());
            recorder.partial.extend_from_slice(part.get(..room).unwrap_or(part));
        }
        if !is_last {
            return;
        }
        let collected = std::mem::take(&mut recorder.partial);
        let content = if collected.is_empty() { part } else { &collected };
        if !is_command {
            let agreed = self.capabilities.accepted(content);
            recorder.attempt =
                agreed.and_then(|agreed| ClientLogin::of_response(content, agreed, &self.nonce));
        } else if content.first() == Some(&code::CHANGE_USER) {
            recorder.attempt = recorder.login.changed(content, &self.nonce);
        } else if let Err(why) = recorder.command(content, self.capabilities, escapes) {
            self.refuse(SessionRefusal::Unreadable(why));
        } else if content.len() > MAX_DDL && self.fills_column_at_random(content) {
            // The database has the beginning of the command, and must not get its end.
            self.refuse(SessionRefusal::Unreadable(UnreadableSession::VolatileDefault));
        }
    }

    /// The client's number for a statement, if the server's current packet says that it is prepared.
    pub(super) fn new_statement_number(&self) -> Option<u32> {
        self.recorder.as_ref().filter(|_| self.response == CommandResponse::First)?.new_number()
    }

    /// Notes what a client's packet within an authentication says about its password.
    fn hear_secret(&mut self, mut content: &[u8]) {
        let secret = if std::mem::take(&mut self.awaits_scramble) {
            LoginSecret::scramble(&self.nonce, content)
        } else if self.password_form == Some(PasswordForm::Clear) {
            self.sent_password = LoginSecret::Password(take_text(&mut content).to_vec());
            self.sent_password.clone()
        } else {
            LoginSecret::Unknown
        };
        if let Some(attempt) = self.recorder.as_mut().and_then(|recorder| recorder.attempt.as_mut()) {
            attempt.secret = secret;
        }
    }

    fn end_login(&mut self, is_accepted: bool) {
        if let LoginSecret::Password(password) = std::mem::take(&mut self.sent_password)
            && is_accepted
            && (self.recorder.is_some() || keeps_forwarded())
        {
            remember(&self.user, &password);
        }
        if let Some(recorder) = &mut self.recorder {
            recorder.end_login(is_accepted);
        }
        self.phase = Phase::Commands;
        self.start_response();
    }

    /// Processes a packet of the client. The caller has checked the turn and the sequence numbers.
    pub(super) fn client(&mut self, packet: &Packet<'_>) -> Option<()> {
        let next = packet.last.wrapping_add(1);
        if self.phase == Phase::Authentication {
            self.hear_secret(packet.head);
        }
        (self.awaited, self.password_form) = (None, None);
        match self.phase {
            Phase::Response => {
                // A response of a protocol before 4.1 has the account in another place, and is refused.
                if !Capabilities::is_protocol_41(packet.head) {
                    self.refuse(SessionRefusal::ReservedAccount);
                }
                if let Some(why) = Capabilities::unreadable(packet.head) {
                    self.refuse(SessionRefusal::Unreadable(why));
                }
                // The account comes after the flags, the maximum packet size, the character set and 23 unused
                // bytes.
                self.check_account(packet.head.get(32..));
                self.capabilities = self.capabilities.accepted(packet.head)?;
                self.has_response = true;
                self.phase = Phase::Authentication;
                self.next_sequence = next;
            }
            Phase::Authentication => self.next_sequence = next,
            Phase::Commands if self.response == CommandResponse::File => {
                self.next_sequence = next;
                if packet.length == 0 {
                    self.response.file_ended();
                } else {
                    self.awaited = Some(next);
                }
            }
            Phase::Commands => self.request(packet)?,
            Phase::Greeting | Phase::Over | Phase::Lost => return None,
        }
        Some(())
    }

    /// Checks the account that a client asks for. `text` contains the account up to a zero byte.
    fn check_account(&mut self, text: Option<&[u8]>) {
        let name = text.and_then(|text| text.split(|b| *b == 0).next());
        self.asked_user = name.unwrap_or_default().to_vec();
        if name.is_some_and(may_be_reserved) {
            self.refuse(SessionRefusal::ReservedAccount);
        }
    }

    fn request(&mut self, packet: &Packet<'_>) -> Option<()> {
        let code = packet.head.first().copied();
        self.is_replica |= code == Some(REGISTER_REPLICA);
        self.is_asynchronous = false;
        if matches!(code, Some(code::RESET_CONNECTION | code::CHANGE_USER)) {
            self.due = self.after_reset;
        }
        if self.looks_for_dumps {
            self.dump_step =
                query_text(packet.head, self.capabilities).and_then(dump_step).or(self.dump_step);
        }
        match code.and_then(Request::of) {
            Some(Request::Command(command)) => self.await_answer(Some(command), packet),
            // Both contain the number of a statement. Long data has the number of a parameter, too.
            Some(Request::Close) if packet.length >= 5 => {}
            Some(Request::LongData) if packet.length >= 7 => self.has_long_data = true,
            Some(Request::Close | Request::LongData) => {
                self.refuse(SessionRefusal::Unreadable(UnreadableSession::ShortCommand));
            }
            Some(Request::Quit) => self.has_quit = true,
            Some(Request::ChangeUser) => {
                self.check_account(packet.head.get(1..));
                self.await_answer(None, packet);
            }
            Some(Request::Log) => {
                self.receives_log = true;
                return None;
            }
            // Such a command could contain other commands, or begin another protocol.
            None => self.refuse(SessionRefusal::Unreadable(UnreadableSession::UnknownCommand)),
        }
        Some(())
    }

    fn await_answer(&mut self, command: Option<MySqlCommand>, packet: &Packet<'_>) {
        self.unanswered.push_back(UnansweredCommand { command, last: packet.last });
        if self.unanswered.len() == 1 {
            self.start_response();
        }
    }

    pub(super) fn server(&mut self, packet: &Packet<'_>) -> Option<()> {
        if let Some(command) = self.own_command {
            self.own_answer(command, packet);
            return Some(());
        }
        match self.phase {
            Phase::Greeting => {
                if packet.first != 0 {
                    return None;
                }
                if reply::error(packet).is_some() {
                    self.phase = Phase::Over;
                } else {
                    self.capabilities = Capabilities::offered(packet.head)?;
                    self.flavor = ServerFlavor::of(packet.head, self.capabilities);
                    self.backend = capabilities::connection(packet.head);
                    self.nonce = capabilities::nonce(packet.head).unwrap_or_default();
                    self.phase = Phase::Response;
                    self.awaited = Some(packet.last.wrapping_add(1));
                }
                self.next_sequence = packet.last.wrapping_add(2);
            }
            Phase::Authentication => self.authentication(packet)?,
            Phase::Commands => match self.unanswered.front().and_then(|unanswered| unanswered.command) {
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
        (self.awaited, self.password_form) = (None, None);
        match *packet.head.first()? {
            reply::OK => {
                self.is_authenticated = true;
                self.user = std::mem::take(&mut self.asked_user);
                self.status = reply::ok(packet)?;
                self.end_login(true);
            }
            // After a failed change of user, MariaDB continues the session with the old account.
            reply::ERR if self.is_authenticated => self.end_login(false),
            reply::ERR => {
                reply::error(packet)?;
                self.phase = Phase::Over;
            }
            _ if packet.head == FAST_AUTH_DONE => self.next_sequence = packet.last.wrapping_add(1),
            // The server asks for another plugin, or for a further factor.
            reply::EOF | 2 => {
                let mut parts = packet.head.get(1..)?.splitn(2, |byte| *byte == 0);
                let plugin = parts.next()?;
                self.awaits_scramble = LoginSecret::knows_plugin(plugin);
                if let Some(recorder) = self.recorder.as_mut().filter(|_| packet.head.first() == Some(&2)) {
                    // One secret is not enough to repeat this login.
                    recorder.attempt = None;
                }
                self.password_form = (plugin == b"sha256_password").then_some(PasswordForm::Encrypted);
                self.nonce = parts.flatten().take(20).copied().collect();
                self.await_client(packet);
            }
            // The plugin asks for more data.
            _ => {
                self.password_form = (packet.head == FULL_AUTH).then_some(PasswordForm::Clear);
                self.await_client(packet);
            }
        }
        Some(())
    }

    /// Records that the server waits for the client's reply to `question`.
    fn await_client(&mut self, question: &Packet<'_>) {
        self.awaited = Some(question.last.wrapping_add(1));
        self.next_sequence = question.last.wrapping_add(2);
    }

    fn response(&mut self, command: MySqlCommand, packet: &Packet<'_>) -> Option<()> {
        if packet.first != self.next_sequence {
            return None;
        }
        self.next_sequence = packet.last.wrapping_add(1);
        let place = self.response;
        let step = self.response.process(command, packet, self.capabilities)?;
        if (place != CommandResponse::Row || self.response != CommandResponse::Row)
            && let Some(recorder) = &mut self.recorder
            && let Err(why) = recorder.answer(place, packet, step, self.capabilities)
        {
            self.refuse(SessionRefusal::Unreadable(why));
        }
        if let Some(status) = step.status {
            (self.status, self.is_status_old) = (status, false);
        }
        if step.done {
            if packet.head.first() == Some(&reply::ERR) {
                (self.is_status_old, self.locks) = (true, ReadLocks::None);
            }
            self.unanswered.pop_front();
            self.start_response();
        } else if self.response == CommandResponse::File {
            // Without this capability, further commands may be on their way to the server.
            if !self.capabilities.local_files() {
                return None;
            }
            self.await_client(packet);
        }
        Some(())
    }

    /// Sets the sequence number with which the next answer begins. That answer belongs to the oldest
    /// unanswered command or, if there is none, to the command that the client sends next. If the endpoint
    /// ends the session before that, the client reads the last message as the answer to its next command.
    fn start_response(&mut self) {
        self.next_sequence = self.unanswered.front().map_or(1, |unanswered| unanswered.last.wrapping_add(1));
        if self.unanswered.front().is_some_and(|unanswered| unanswered.command.is_none()) {
            self.unanswered.pop_front();
            self.phase = Phase::Authentication;
        }
    }
}
