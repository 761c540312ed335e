//! Pairs the commands of a session with their answers, and records what a move needs.

use std::collections::{BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::mem::take;

use super::capabilities::Capabilities;
use super::command::{code, query_text};
use super::command_response::{AfterDefinitions, CommandResponse, Step};
use super::effects::{Effect, NameKind, effects_of, lock_name, may_select};
use super::holdings::{CommandOutcome, Holdings};
use super::leftovers::{Leftovers, needs_database};
use super::login::{ClientLogin, LoginSecret};
use super::packets::Packet;
use super::prepared::{PreparedStatement, StatementKey, statement_number};
use super::reply::{self, status};
use crate::session_state::Unmovable;
use crate::unreadable_session::UnreadableSession;

/// The maximum length of a command whose text is read, and of all recorded unanswered commands, in bytes.
pub(super) const MAX_COMMAND: usize = 4 << 20;
/// MariaDB's number for the statement that was prepared last.
const LAST_PREPARED: u32 = u32::MAX;

/// A command that the database has not finished.
#[derive(Debug)]
struct PendingCommand {
    code: u8,
    /// As much of the command as is needed later.
    content: Vec<u8>,
    effects: Vec<Effect>,
    weight: usize,
}

/// What the packets of one answer have shown.
#[derive(Debug, Default)]
pub(super) struct AnswerSummary {
    pub(super) outcome: CommandOutcome,
    /// After `COM_STMT_PREPARE`: the number of the statement, and the count of its parameters.
    pub(super) prepared: Option<(u32, u16)>,
    /// A digest of the definitions of the columns, if MariaDB may leave them out later. 0: there were none.
    pub(super) columns: u64,
    pub(super) status: Option<u16>,
    affected_rows: Option<u64>,
}

/// One ID for the collations of a common character set. A text column has the collation of
/// `character_set_results`, and after a move that is the character set's default. Its values read the same.
fn character_set(collation: u16) -> u16 {
    match collation {
        // utf8mb4, utf8mb3 and latin1
        46 | 224..=247 | 255..=323 => 45,
        83 | 192..=215 => 33,
        5 | 15 | 31 | 47..=49 | 94 => 8,
        other => other,
    }
}

impl AnswerSummary {
    /// `place` is the place of the packet in the answer to a command with the code `command`.
    pub(super) fn add(
        &mut self,
        command: u8,
        place: CommandResponse,
        packet: &Packet<'_>,
        step: Step,
        capabilities: Capabilities,
    ) {
        self.status = step.status.or(self.status);
        self.outcome.is_multiple |= step.status.is_some_and(|flags| flags & status::MORE_RESULTS != 0);
        match (place, packet.head) {
            (_, [reply::ERR, ..]) if step.done => self.outcome.error = reply::error(packet),
            (CommandResponse::First, &[reply::OK, a, b, c, d, _, _, e, f, ..])
                if command == code::PREPARE =>
            {
                self.prepared = Some((u32::from_le_bytes([a, b, c, d]), u16::from_le_bytes([e, f])));
            }
            (CommandResponse::First, [reply::OK, rest @ ..]) if step.done => {
                self.affected_rows = reply::integer(rest).map(|(count, _)| count);
            }
            (CommandResponse::Definition(_, AfterDefinitions::Rows | AfterDefinitions::Nothing), head)
                if command != code::QUERY && capabilities.cache_metadata() =>
            {
                // A definition whose end is unknown equals no other.
                let unseen = (packet.length > head.len() as u64).then(rand::random::<u64>);
                let parts = head.split_last_chunk::<12>().map(|(names, &[low, high, rest @ ..])| {
                    (names, character_set(u16::from_le_bytes([low, high])), rest)
                });
                let mut hasher = DefaultHasher::new();
                (self.columns, parts.ok_or(head), unseen).hash(&mut hasher);
                self.columns = hasher.finish();
            }
            _ => {}
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Recorder {
    pub(super) login: ClientLogin,
    /// The login that the database has not accepted yet.
    pub(super) attempt: Option<ClientLogin>,
    pub(super) holdings: Holdings,
    pub(super) leftovers: Leftovers,
    /// The last `COM_SET_OPTION`.
    pub(super) option: Option<Vec<u8>>,
    /// What `ROW_COUNT()` would return.
    pub(super) row_count: i64,
    /// From the first move on, the endpoint numbers the prepared statements for the client.
    pub(super) has_moved: bool,
    /// The last command has only prepared the next one.
    pub(super) expects_more: bool,
    /// The beginning of a packet that has arrived in parts.
    pub(super) partial: Vec<u8>,
    latest_number: u32,
    last_prepared: Option<u32>,
    pending: VecDeque<PendingCommand>,
    pending_weight: usize,
    pending_prepares: usize,
    answer: AnswerSummary,
}

impl Recorder {
    /// Returns whether further commands must wait for answers.
    pub(super) fn is_full(&self) -> bool {
        self.pending_weight > MAX_COMMAND
    }

    /// Returns whether an answer is due in which the endpoint replaces the number of a statement.
    pub(super) fn renumbers(&self) -> bool {
        self.has_moved && self.pending_prepares > 0
    }

    /// The client's number for the statement that the database prepares now.
    pub(super) fn new_number(&self) -> Option<u32> {
        self.pending.front().filter(|command| command.code == code::PREPARE)?;
        let mut numbers = (self.latest_number.saturating_add(1)..1 << 31).chain(1..1 << 31);
        numbers.find(|number| !self.holdings.statements.contains_key(&StatementKey::Number(*number)))
    }

    fn key(&self, command: &[u8]) -> Option<StatementKey> {
        let number = statement_number(command)?;
        Some(StatementKey::Number(if number == LAST_PREPARED { self.last_prepared? } else { number }))
    }

    fn means_pending_statement(&self, command: &[u8]) -> bool {
        self.pending_prepares > 0 && statement_number(command) == Some(LAST_PREPARED)
    }

    /// The statement that the client's next command is about.
    pub(super) fn statement(&self, command: &[u8]) -> Option<&PreparedStatement> {
        self.holdings.statements.get(&self.key(command)?).filter(|_| !self.means_pending_statement(command))
    }

    /// Keeps the types in a command that no database gets. The client does not send them again.
    pub(super) fn keep_types(&mut self, command: &[u8], capabilities: Capabilities) {
        if let Some(statement) = self.key(command).and_then(|key| self.holdings.statements.get_mut(&key)) {
            let _ = statement.note_types(command, capabilities.query_attributes());
            statement.backend_lacks_types = statement.types.0 > 0;
        }
    }

    /// The number that the database must get in the client's next command. No statement has the number 0.
    pub(super) fn backend_number(&self, command: &[u8]) -> Option<u32> {
        (self.has_moved && statement_number(command).is_some() && !self.means_pending_statement(command))
            .then(|| self.statement(command).map_or(0, |statement| statement.backend_number))
    }

    /// Records a command, of which `command` has at most [`MAX_COMMAND`] bytes.
    pub(super) fn command(
        &mut self,
        command: &[u8],
        capabilities: Capabilities,
        escapes: bool,
    ) -> Result<(), UnreadableSession> {
        let Some((&code, rest)) = command.split_first() else { return Ok(()) };
        let (mut effects, mut kept, mut text) = (Vec::new(), 5, None);
        match code {
            code::QUIT => return Ok(()),
            code::QUERY | code::PREPARE => {
                text = if code == code::QUERY { query_text(command, capabilities) } else { Some(rest) };
                kept = if code == code::QUERY { 0 } else { command.len() };
                effects = match text {
                    _ if command.len() >= MAX_COMMAND => vec![Effect::Block(Unmovable::TooLarge)],
                    Some(text) => effects_of(text, escapes),
                    None => vec![Effect::Block(Unmovable::HiddenState)],
                };
                if self.reads_lost_value(&effects) {
                    return Err(UnreadableSession::LostValue);
                }
                if text.is_some_and(|text| needs_database(text, &effects, escapes)) {
                    effects.push(Effect::Block(Unmovable::LastResult));
                }
            }
            code::INIT_DB => effects.push(Effect::Schema(rest.to_vec())),
            code::EXECUTE | code::BULK_EXECUTE => {
                // This is room for the types, and for the names of some attributes.
                let parameters = self.statement(command).map_or(u16::MAX, |statement| statement.parameters);
                kept = 256 + 4 * usize::from(parameters);
            }
            _ => {}
        }
        if !self.leftovers.is_empty() {
            self.overwrite_leftovers(code, command, text, escapes);
        }
        let content = command.get(..kept).unwrap_or(command).to_vec();
        let texts = if effects.is_empty() { content.len() } else { command.len() };
        let weight = size_of::<PendingCommand>() + size_of_val(effects.as_slice()) + texts;
        self.pending_weight += weight;
        self.pending_prepares += usize::from(code == code::PREPARE);
        self.pending.push_back(PendingCommand { code, content, effects, weight });
        self.finish_unanswered(capabilities);
        Ok(())
    }

    fn overwrite_leftovers(&mut self, code: u8, command: &[u8], text: Option<&[u8]>, escapes: bool) {
        match code {
            code::QUERY | code::EXECUTE | code::BULK_EXECUTE => {
                let text = text.or_else(|| Some(self.statement(command)?.text.as_slice()));
                let selects = text.is_none_or(|text| text.is_empty() || may_select(text, escapes));
                self.leftovers.overwrite(selects);
            }
            code::PREPARE | code::CLOSE | code::LONG_DATA | code::STATISTICS => {}
            _ => self.leftovers.row_count = None,
        }
    }

    fn reads_lost_value(&self, effects: &[Effect]) -> bool {
        let mut advanced = BTreeSet::new();
        effects.iter().any(|effect| match effect {
            Effect::Read(which) => self.leftovers.has(*which),
            Effect::Name(NameKind::Sequence, name) => {
                advanced.insert(name);
                false
            }
            Effect::LastValue(name) => {
                self.holdings.lacks_last_values
                    && !advanced.contains(name)
                    && !self.holdings.names.contains(&(NameKind::Sequence, name.clone()))
            }
            Effect::Prepare { effects, .. } => self.reads_lost_value(effects),
            _ => false,
        })
    }

    /// Records a packet of the answer to the oldest command.
    pub(super) fn answer(
        &mut self,
        place: CommandResponse,
        packet: &Packet<'_>,
        step: Step,
        capabilities: Capabilities,
    ) -> Result<(), UnreadableSession> {
        let Some(command) = self.pending.front() else { return Ok(()) };
        if self.has_moved
            && place == CommandResponse::First
            && matches!(reply::integer(packet.head), Some((1.., [0])))
            && let Some(statement) = self.key(&command.content).and_then(|k| self.holdings.statements.get(&k))
            && statement.client_columns != statement.backend_columns
        {
            return Err(UnreadableSession::LostColumns);
        }
        self.answer.add(command.code, place, packet, step, capabilities);
        if step.done {
            self.finish(capabilities);
            self.finish_unanswered(capabilities);
        }
        Ok(())
    }

    /// Finishes the commands that have no answer.
    fn finish_unanswered(&mut self, capabilities: Capabilities) {
        while self.pending.front().is_some_and(|next| matches!(next.code, code::CLOSE | code::LONG_DATA)) {
            self.finish(capabilities);
        }
    }

    fn finish(&mut self, capabilities: Capabilities) {
        let own_number = self.new_number().filter(|_| self.has_moved);
        let Some(PendingCommand { code, mut content, effects, weight }) = self.pending.pop_front() else {
            return;
        };
        self.pending_weight -= weight;
        let answer = take(&mut self.answer);
        let is_ok = answer.outcome.error.is_none();
        if !is_ok || !matches!(code, code::PREPARE | code::CLOSE | code::LONG_DATA | code::STATISTICS) {
            self.row_count = answer.affected_rows.map_or(-1, u64::cast_signed);
        }
        self.expects_more = code == code::LONG_DATA || (is_ok && effects.contains(&Effect::NextTransaction));
        match code {
            code::PREPARE => {
                self.pending_prepares -= 1;
                self.last_prepared = None;
                if content.len() >= MAX_COMMAND {
                    self.holdings.block(Unmovable::TooLarge);
                }
                if let Some((backend_number, parameters)) = answer.prepared {
                    self.latest_number = own_number.unwrap_or(backend_number);
                    self.last_prepared = Some(self.latest_number);
                    let statement = PreparedStatement {
                        text: content.split_off(1),
                        effects: effects.into(),
                        backend_number,
                        parameters,
                        client_columns: answer.columns,
                        backend_columns: answer.columns,
                        ..PreparedStatement::default()
                    };
                    self.holdings.prepare(StatementKey::Number(self.latest_number), statement);
                }
            }
            code::RESET_CONNECTION if is_ok => {
                self.holdings = Holdings::new(take(&mut self.holdings.schema));
                self.leftovers = Leftovers::default();
            }
            code::SET_OPTION if is_ok => self.option = Some(content),
            _ => match self.key(&content) {
                Some(key) => self.use_statement(&key, &content, &answer, capabilities),
                None => self.holdings.apply(&effects, answer.outcome),
            },
        }
        if !is_ok {
            // The database has this error to show.
            self.leftovers.overwrite(false);
        } else if answer.status.is_some_and(|flags| flags & status::IN_TRANS != 0) {
            self.holdings.has_next_transaction = false;
        }
    }

    fn use_statement(
        &mut self,
        key: &StatementKey,
        command: &[u8],
        answer: &AnswerSummary,
        capabilities: Capabilities,
    ) {
        let Some(statement) = self.holdings.statements.get_mut(key) else { return };
        let has_cursor = answer.status.map_or(statement.has_cursor, |flags| {
            flags & (status::CURSOR | status::LAST_ROW_SENT) == status::CURSOR
        });
        match command.first().copied() {
            Some(code::CLOSE) => self.holdings.close(key),
            Some(code::LONG_DATA) => statement.has_long_data = true,
            Some(code::FETCH) => statement.has_cursor = has_cursor,
            Some(code::RESET_STATEMENT) => (statement.has_cursor, statement.has_long_data) = (false, false),
            _ => {
                let are_noted = statement.note_types(command, capabilities.query_attributes()).is_some();
                let lock = statement.effects.contains(&Effect::LockParameter).then(|| {
                    let name =
                        statement.first_text(command, capabilities.query_attributes()).and_then(lock_name);
                    name.map_or(Effect::Block(Unmovable::Lock), |name| Effect::Name(NameKind::Lock, name))
                });
                (statement.has_cursor, statement.has_long_data) = (has_cursor, false);
                if answer.columns != 0 {
                    (statement.client_columns, statement.backend_columns) = (answer.columns, answer.columns);
                }
                if !are_noted {
                    self.holdings.block(Unmovable::Statement);
                }
                self.holdings.apply(lock.as_slice(), answer.outcome);
                self.holdings.execute(key, answer.outcome);
            }
        }
    }

    /// Records the end of an authentication. A change of user resets the session even if it fails.
    pub(super) fn end_login(&mut self, is_accepted: bool) {
        let attempt = self.attempt.take().unwrap_or_default();
        self.holdings = Holdings::new(attempt.schema.clone());
        (self.leftovers, self.row_count, self.expects_more) = Default::default();
        if is_accepted {
            self.login = attempt;
        } else {
            self.login.secret = LoginSecret::Unknown;
        }
    }
}
