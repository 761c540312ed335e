//! The unit in which a database's log is measured.

use trine_protocol::Position;

use crate::transaction_number::{count_of, epoch_of};

/// What the offset of a [`Position`] counts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OffsetUnit {
    /// Bytes of the log: PostgreSQL and volumes.
    Bytes,
    /// Transactions. MariaDB counts them from the beginning of an epoch, MySQL from the beginning of the log.
    /// The upper bits of the offset contain the epoch of the last transaction.
    Transactions,
}

impl OffsetUnit {
    /// Formats a position for people: `12/3A00C0FF` as in PostgreSQL, or `3:57` for the 57th transaction, in
    /// epoch 3.
    #[must_use]
    pub fn format(self, place: Position) -> String {
        let number = place.offset;
        match self {
            Self::Bytes => format!("{:X}/{:08X}", number >> 32, number & 0xFFFF_FFFF),
            Self::Transactions => format!("{}:{}", epoch_of(number).0, count_of(number)),
        }
    }

    /// The number of bytes or transactions between two positions. 0 when `to` is not after `from`. `None`
    /// when the positions can't be compared, because the transactions are of different epochs.
    #[must_use]
    pub fn distance(self, from: Position, to: Position) -> Option<u64> {
        let comparable = self == Self::Bytes || epoch_of(from.offset) == epoch_of(to.offset);
        comparable.then(|| to.offset.saturating_sub(from.offset))
    }
}

#[cfg(test)]
mod tests {
    use trine_protocol::Epoch;

    use super::*;

    #[test]
    fn places_are_shown_as_their_database_counts() {
        let place = Position { epoch: Epoch(3), offset: (3 << 40) + 57 };
        assert_eq!(OffsetUnit::Transactions.format(place), "3:57");
        assert_eq!(OffsetUnit::Bytes.format(place), "300/00000039");
    }

    #[test]
    fn transactions_are_counted_within_an_epoch() {
        let place = |epoch: u64, count| Position { epoch: Epoch(epoch), offset: (epoch << 40) + count };
        assert_eq!(OffsetUnit::Bytes.distance(place(1, 5), place(2, 9)), Some((1 << 40) + 4));
        assert_eq!(OffsetUnit::Transactions.distance(place(1, 5), place(1, 9)), Some(4));
        assert_eq!(OffsetUnit::Transactions.distance(place(1, 9), place(1, 5)), Some(0));
        assert_eq!(OffsetUnit::Transactions.distance(place(1, 5), place(2, 9)), None);
    }
}
