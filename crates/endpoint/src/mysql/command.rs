//! The commands of a client.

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
