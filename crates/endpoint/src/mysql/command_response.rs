//! The answer to one command, packet by packet.

use super::capabilities::Capabilities;
use super::command::MySqlCommand;
use super::packets::Packet;
use super::reply::{self, status};

/// The packet of an answer that comes next.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum CommandResponse {
    /// The first packet of the answer, or of a further result.
    #[default]
    First,
    /// A definition. The number counts the definitions that are left, including this one.
    Definition(u16, AfterDefinitions),
    /// The EOF packet after the definitions.
    DefinitionsEnd(AfterDefinitions),
    /// A row, or the end of the rows.
    Row,
    /// No packet, because the client must send a file first.
    File,
}

/// What follows after the definitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AfterDefinitions {
    /// Rows.
    Rows,
    /// The definitions of a statement's columns, and their number.
    Columns(u16),
    /// Nothing.
    Nothing,
}

/// The progress of an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Step {
    /// The answer is complete.
    pub(super) done: bool,
    /// The session's status flags, if the packet contained them.
    pub(super) status: Option<u16>,
}

impl Step {
    const MORE: Self = Self { done: false, status: None };
    const DONE: Self = Self { done: true, status: None };
}

impl CommandResponse {
    /// Processes the next packet of the answer to `command`. `None`: the packet does not fit into such an
    /// answer.
    pub(super) fn process(
        &mut self,
        command: MySqlCommand,
        packet: &Packet<'_>,
        capabilities: Capabilities,
    ) -> Option<Step> {
        if *self == Self::File {
            return None;
        }
        if packet.head.first() == Some(&reply::ERR) {
            if reply::is_progress(reply::error(packet)?) && capabilities.progress() {
                return Some(Step::MORE);
            }
            *self = Self::First;
            return Some(Step::DONE);
        }
        let step = match *self {
            Self::First => match command {
                MySqlCommand::Query | MySqlCommand::Execute => self.result(packet, capabilities)?,
                MySqlCommand::Prepare => self.prepared(packet, capabilities)?,
                MySqlCommand::Rows => self.row(command, packet, capabilities)?,
                MySqlCommand::Text => Step::DONE,
                MySqlCommand::Simple => {
                    Step { done: true, status: Some(reply::eof(packet).or_else(|| reply::ok(packet))?) }
                }
            },
            Self::Definition(left, after) => match left.checked_sub(1)? {
                0 => self.defined(after, capabilities),
                left => {
                    *self = Self::Definition(left, after);
                    Step::MORE
                }
            },
            Self::DefinitionsEnd(after) => {
                let status = reply::eof(packet)?;
                let is_left = command == MySqlCommand::Execute
                    && after == AfterDefinitions::Rows
                    && status & status::CURSOR != 0;
                let next = if is_left { AfterDefinitions::Nothing } else { after };
                Step { status: Some(status), ..self.go_on(next, capabilities) }
            }
            Self::Row => self.row(command, packet, capabilities)?,
            Self::File => return None,
        };
        if step.done {
            *self = Self::First;
        }
        Some(step)
    }

    /// Records that the client has sent its file. The answer then continues as if there had been no file.
    pub(super) fn file_ended(&mut self) {
        *self = Self::First;
    }

    /// Processes the first packet of a result: an OK packet, the request for a file, or a column count.
    fn result(&mut self, packet: &Packet<'_>, capabilities: Capabilities) -> Option<Step> {
        match packet.head.first()? {
            &reply::OK => {
                let status = reply::ok(packet)?;
                Some(Step { done: status & status::MORE_RESULTS == 0, status: Some(status) })
            }
            0xfb => {
                *self = Self::File;
                Some(Step::MORE)
            }
            _ => {
                let (count, rest) = reply::integer(packet.head)?;
                let count = u16::try_from(count).ok()?;
                let are_left_out = match (rest, capabilities.cache_metadata()) {
                    ([], false) | ([1], true) => false,
                    ([0], true) => true,
                    _ => return None,
                };
                Some(if are_left_out {
                    self.defined(AfterDefinitions::Rows, capabilities)
                } else {
                    self.define(count, AfterDefinitions::Rows, capabilities)
                })
            }
        }
    }

    fn prepared(&mut self, packet: &Packet<'_>, capabilities: Capabilities) -> Option<Step> {
        // The packet contains OK, the statement's number, the number of columns and the number of parameters.
        let &[reply::OK, _, _, _, _, a, b, c, d] = packet.head.first_chunk()? else { return None };
        let (columns, parameters) = (u16::from_le_bytes([a, b]), u16::from_le_bytes([c, d]));
        Some(self.define(parameters, AfterDefinitions::Columns(columns), capabilities))
    }

    fn row(
        &mut self,
        command: MySqlCommand,
        packet: &Packet<'_>,
        capabilities: Capabilities,
    ) -> Option<Step> {
        if !reply::is_end(packet) {
            *self = Self::Row;
            return Some(Step::MORE);
        }
        let status = if capabilities.deprecate_eof() { reply::ok(packet) } else { reply::eof(packet) }?;
        let has_more = status & status::MORE_RESULTS != 0 && command != MySqlCommand::Rows;
        *self = Self::First;
        Some(Step { done: !has_more, status: Some(status) })
    }

    /// Expects `count` definitions and their EOF packet. If `count` is 0, the server sends neither.
    fn define(&mut self, count: u16, after: AfterDefinitions, capabilities: Capabilities) -> Step {
        if count == 0 {
            return self.go_on(after, capabilities);
        }
        *self = Self::Definition(count, after);
        Step::MORE
    }

    /// Continues after the last definition.
    fn defined(&mut self, after: AfterDefinitions, capabilities: Capabilities) -> Step {
        if capabilities.deprecate_eof() {
            return self.go_on(after, capabilities);
        }
        *self = Self::DefinitionsEnd(after);
        Step::MORE
    }

    fn go_on(&mut self, after: AfterDefinitions, capabilities: Capabilities) -> Step {
        match after {
            AfterDefinitions::Rows => {
                *self = Self::Row;
                Step::MORE
            }
            AfterDefinitions::Columns(count) => self.define(count, AfterDefinitions::Nothing, capabilities),
            AfterDefinitions::Nothing => Step::DONE,
        }
    }
}
