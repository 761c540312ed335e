//! The position in the log, as the protocol counts it.
//!
//! MariaDB and MySQL name their transactions in different ways. From both, the end of a log can be told as
//! one number. This number says in which epoch the last transaction was written, and it only grows along a
//! log. So (epoch, number) is the protocol's position. It is the same on a standby, where each transaction
//! keeps its GTID.

use trine_protocol::Position;

pub(super) use trine_engine_core::transaction_number::{MAX_EPOCH, count_of, epoch_of, first_of};

/// The protocol's position of a log that ends with this number.
pub(super) const fn position(number: u64) -> Position {
    Position { epoch: epoch_of(number), offset: number }
}

/// The end of a log.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct LogEnd {
    /// The last transaction's number. 0: there is no transaction yet.
    pub(super) number: u64,
    /// The end in the form of the database: GTIDs.
    pub(super) text: String,
}

impl LogEnd {
    /// Returns the end that is further along the log.
    pub(super) fn furthest(self, other: Self) -> Self {
        if other.number > self.number { other } else { self }
    }
}

/// The part of a database's log that this database has written itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum OwnTransactions {
    /// MariaDB: the highest transaction number that the server has written. 0: the server has written
    /// nothing.
    Last { server: String, number: u64 },
    /// MySQL: the number of transactions whose GTIDs name the server.
    Count { server: String, count: u64 },
}

#[cfg(test)]
mod tests {
    use trine_protocol::Epoch;

    use super::*;

    #[test]
    fn a_number_says_its_epoch() {
        let first = first_of(Epoch(2));
        assert_eq!(first, 2_199_023_255_552);
        assert_eq!(epoch_of(first), Epoch(2));
        assert_eq!((count_of(first), count_of(first + 7)), (0, 7));
        assert_eq!(epoch_of(first - 1), Epoch(1));
        assert_eq!(position(first + 7), Position { epoch: Epoch(2), offset: first + 7 });
        assert_eq!(epoch_of(first_of(Epoch(MAX_EPOCH))), Epoch(MAX_EPOCH));
    }

    #[test]
    fn the_further_place() {
        let place = |number| LogEnd { number, text: number.to_string() };
        assert_eq!(place(5).furthest(place(6)), place(6));
        assert_eq!(place(6).furthest(place(5)), place(6));
        assert_eq!(LogEnd::default().furthest(place(5)), place(5));
    }
}
