//! The commands of a client.

use super::capabilities::Capabilities;
use super::reply;

/// The first bytes of the commands whose content the endpoint reads.
pub(super) mod code {
    pub(crate) const QUIT: u8 = 0x01;
    pub(crate) const INIT_DB: u8 = 0x02;
    pub(crate) const QUERY: u8 = 0x03;
    pub(crate) const STATISTICS: u8 = 0x09;
    pub(crate) const PROCESS_INFO: u8 = 0x0a;
    pub(crate) const PROCESS_KILL: u8 = 0x0c;
    pub(crate) const PING: u8 = 0x0e;
    pub(crate) const CHANGE_USER: u8 = 0x11;
    pub(crate) const PREPARE: u8 = 0x16;
    pub(crate) const EXECUTE: u8 = 0x17;
    pub(crate) const LONG_DATA: u8 = 0x18;
    pub(crate) const CLOSE: u8 = 0x19;
    pub(crate) const RESET_STATEMENT: u8 = 0x1a;
    pub(crate) const SET_OPTION: u8 = 0x1b;
    pub(crate) const FETCH: u8 = 0x1c;
    pub(crate) const RESET_CONNECTION: u8 = 0x1f;
    pub(crate) const BULK_EXECUTE: u8 = 0xfa;
    /// These go on with the number of a prepared statement.
    pub(crate) const OF_STATEMENT: [u8; 6] =
        [EXECUTE, LONG_DATA, CLOSE, RESET_STATEMENT, FETCH, BULK_EXECUTE];
}

/// `COM_REGISTER_SLAVE`: the client is a replica.
pub(super) const REGISTER_REPLICA: u8 = 0x15;

/// What a client's packet means, if it is not part of an authentication or of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Request {
    /// A command that the server answers.
    Command(MySqlCommand),
    /// The client sends a part of a statement's parameter. The server does not answer.
    LongData,
    /// The client closes a statement. The server does not answer.
    Close,
    /// The client ends the session.
    Quit,
    /// The client logs in as another user.
    ChangeUser,
    /// The client requests the binary log. No command can follow.
    Log,
}

/// The kinds of commands, by the form of the answer. The answer to any command can be an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MySqlCommand {
    /// OK packets and result sets.
    Query,
    /// OK packets and result sets. The rows may stay on the server until the client fetches them
    /// ([`Self::Rows`]).
    Execute,
    /// The definitions of a statement's parameters and columns.
    Prepare,
    /// Rows up to an EOF packet, with nothing before the rows.
    Rows,
    /// One packet of any kind.
    Text,
    /// One OK or EOF packet.
    Simple,
}

impl Request {
    /// Reads the command from the first byte of a packet. `None`: the command is unknown.
    pub(super) fn of(first: u8) -> Option<Self> {
        Some(match first {
            // COM_QUIT
            0x01 => Self::Quit,
            // COM_QUERY, COM_PROCESS_INFO
            0x03 | 0x0a => Self::Command(MySqlCommand::Query),
            // COM_STMT_EXECUTE, MariaDB's COM_STMT_BULK_EXECUTE
            0x17 | 0xfa => Self::Command(MySqlCommand::Execute),
            // COM_STMT_PREPARE
            0x16 => Self::Command(MySqlCommand::Prepare),
            // COM_FIELD_LIST, COM_STMT_FETCH
            0x04 | 0x1c => Self::Command(MySqlCommand::Rows),
            // COM_STATISTICS
            0x09 => Self::Command(MySqlCommand::Text),
            // COM_INIT_DB, COM_CREATE_DB, COM_DROP_DB, COM_REFRESH, COM_SHUTDOWN, COM_PROCESS_KILL,
            // COM_DEBUG, COM_PING, COM_STMT_RESET, COM_SET_OPTION, COM_RESET_CONNECTION
            0x02 | 0x05..=0x08 | 0x0c..=0x0e | 0x1a | 0x1b | 0x1f | REGISTER_REPLICA => {
                Self::Command(MySqlCommand::Simple)
            }
            // COM_CHANGE_USER
            0x11 => Self::ChangeUser,
            // COM_STMT_SEND_LONG_DATA
            0x18 => Self::LongData,
            // COM_STMT_CLOSE
            0x19 => Self::Close,
            // COM_BINLOG_DUMP, COM_BINLOG_DUMP_GTID
            0x12 | 0x1e => Self::Log,
            _ => return None,
        })
    }
}

/// The text of a `COM_QUERY`. `None`: this is another command, or its attributes can't be read.
pub(super) fn query_text(command: &[u8], capabilities: Capabilities) -> Option<&[u8]> {
    let rest = command.strip_prefix(&[code::QUERY])?;
    if capabilities.query_attributes() { after_attributes(rest) } else { Some(rest) }
}

/// The statement of a query that begins with attributes. `None`: one of them is not a text.
fn after_attributes(query: &[u8]) -> Option<&[u8]> {
    fn after_text(bytes: &[u8]) -> Option<&[u8]> {
        Some(reply::text(bytes)?.1)
    }
    let (count, names) = match query {
        [0, 1, statement @ ..] => return Some(statement),
        // The count, one set, no NULL, and the flag that types and names follow.
        [count @ 1..=8, 1, 0, 1, names @ ..] => (*count, names),
        _ => return None,
    };
    let values = (0..count).try_fold(names, |rest, _| match rest {
        [0x0f | 0xf9..=0xfe, _, name @ ..] => after_text(name),
        _ => None,
    })?;
    (0..count).try_fold(values, |rest, _| after_text(rest))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_attributes_of_a_tracer_are_skipped() {
        let query = b"\x01\x01\0\x01\xfe\0\x0btraceparent\x0200KILL 7";
        assert_eq!(super::after_attributes(query), Some(&b"KILL 7"[..]));
    }
}
