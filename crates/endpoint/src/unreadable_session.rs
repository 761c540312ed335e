//! Why the endpoint refuses a client whose packets it could not check.

use crate::termination::{TerminationMessage, TerminationReason};

/// What would keep the endpoint from reading a client's commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UnreadableSession {
    /// The client uses zstd, although the greeting does not offer it.
    Compression,
    /// The client begins TLS, although the greeting does not offer it.
    Tls,
    /// The client uses results without column definitions, although the greeting does not offer them.
    OptionalMetadata,
    /// The client has sent a command that the endpoint does not know.
    UnknownCommand,
    /// A packet of the client has a wrong sequence number.
    OutOfOrder,
    /// The database has sent a packet that the endpoint does not understand.
    UnknownAnswer,
    /// A command that has no answer is too short. MySQL would answer it with an error.
    ShortCommand,
    /// The database has answered long data with an error.
    LongData,
    /// The database has not switched semi-synchronous replication off before a request for the log.
    SemiSync,
    /// The database has not said, or not ensured, that the session stays out of a standby's binary log.
    Logged,
    /// A command that is too long to be held back adds a column whose values would differ on each node.
    VolatileDefault,
    /// The exchange of an RSA key has failed.
    Password,
    /// The client asks for a value that a move or its inspection has lost.
    LostValue,
    /// After a move, the types of a statement's parameters don't fit into the command that executes it.
    LostTypes,
    /// After a move, MariaDB has left out definitions of columns that the client does not have.
    LostColumns,
    /// The session begins a snapshot on another database than the one that its client has locked.
    SplitDump,
}

impl UnreadableSession {
    /// The reason, for the client and for the log.
    pub(crate) fn text(self) -> &'static str {
        match self {
            Self::Compression => "the endpoint compresses only with zlib",
            Self::Tls => "the endpoint does not offer TLS (endpoint.tls)",
            Self::OptionalMetadata => "the endpoint does not support optional metadata of result sets",
            Self::UnknownCommand => "the endpoint does not know this command of the protocol",
            Self::OutOfOrder => "the client has sent a packet out of order",
            Self::UnknownAnswer => "the endpoint does not understand an answer of the database",
            Self::ShortCommand => "the client has sent a command that is too short",
            Self::LongData => "the database has refused the long data of a statement",
            Self::Logged => {
                "the endpoint could not keep this session out of a standby's binlog: check that the user may \
                 call trine.begin_session()"
            }
            Self::VolatileDefault => crate::mysql::ddl::VOLATILE_DEFAULT,
            Self::Password => "the endpoint could not exchange an RSA key for the password",
            Self::LostValue => {
                "the statement reads a value that was lost when the session was inspected or moved"
            }
            Self::LostTypes => "the session has moved, and the types of this statement's parameters are lost",
            Self::LostColumns => {
                "the statement has run, but its columns have changed while the session moved"
            }
            Self::SplitDump => {
                "another session from this address has locked another standby, so a dump would be \
                 inconsistent: use the instance endpoint of one node"
            }
            Self::SemiSync => {
                "the endpoint could not switch semi-synchronous replication off for this session"
            }
        }
    }

    /// The last message to the client.
    pub(crate) fn message(self) -> TerminationMessage {
        let is_option = matches!(self, Self::Compression | Self::Tls | Self::OptionalMetadata);
        let is_lost = matches!(self, Self::LostValue | Self::LostTypes | Self::LostColumns);
        TerminationMessage {
            reason: if is_lost { TerminationReason::Shutdown } else { TerminationReason::Forbidden },
            message: format!("trine: {}", self.text()),
            detail: None,
            hint: is_option.then_some("Switch it off in the client."),
        }
    }
}
