//! The unit in which a database's log is measured.

use trine_protocol::{Epoch, Position};
use trine_store::{Descriptor, LogHistory};

use crate::transaction_number::{MAX_EPOCH, count_of, epoch_of, first_of};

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
    /// The assumed size of a transaction in bytes.
    pub const TRANSACTION_BYTES: u64 = 1 << 10;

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

    /// Parses what [`format`](Self::format) writes, and returns the offset. `None`: the text has another
    /// form.
    #[must_use]
    pub fn parse(self, text: &str) -> Option<u64> {
        match self {
            Self::Bytes => {
                let half = |digits| u32::from_str_radix(digits, 16).ok().map(u64::from);
                text.split_once('/').and_then(|(high, low)| Some(half(high)? << 32 | half(low)?))
            }
            Self::Transactions => {
                let (epoch, count) = text.split_once(':')?;
                let (epoch, count) = (epoch.parse().ok()?, count.parse().ok()?);
                (epoch <= MAX_EPOCH && count_of(count) == count).then(|| first_of(Epoch(epoch)) + count)
            }
        }
    }

    /// Whether a log can end at this position. The number of a transaction must be one of its epoch.
    #[must_use]
    pub fn is_valid(self, place: Position) -> bool {
        self == Self::Bytes || epoch_of(place.offset) == place.epoch
    }

    /// The unit of the log in a store.
    #[must_use]
    pub fn of_store(descriptor: &Descriptor) -> Self {
        if descriptor.counts_transactions() { Self::Transactions } else { Self::Bytes }
    }

    /// The number of bytes or transactions between two positions. 0 when `to` is not after `from`. `None`
    /// when the positions can't be compared, because the transactions are of different epochs.
    #[must_use]
    pub fn distance(self, from: Position, to: Position) -> Option<u64> {
        let comparable = self == Self::Bytes || epoch_of(from.offset) == epoch_of(to.offset);
        comparable.then(|| to.offset.saturating_sub(from.offset))
    }

    /// The size in bytes of the log of `history` between two offsets. A transaction counts as 1 KiB.
    #[must_use]
    pub fn estimate_bytes(self, history: &LogHistory, from: u64, to: u64) -> u64 {
        if self == Self::Bytes {
            return to.saturating_sub(from);
        }
        let ends = history.earlier.iter().map(|end| end.offset).filter(|end| (from..to).contains(end));
        let offsets: Vec<u64> = [from].into_iter().chain(ends).chain([to.max(from)]).collect();
        // In a new epoch, MySQL counts on, and MariaDB begins anew. So the difference of two counts is exact
        // for MySQL, and may be too small for MariaDB.
        let count = |(from, to): (&u64, &u64)| {
            let (from, to) = (count_of(*from), count_of(*to));
            to.checked_sub(from).unwrap_or(to)
        };
        offsets
            .iter()
            .zip(offsets.iter().skip(1))
            .map(count)
            .sum::<u64>()
            .saturating_mul(Self::TRANSACTION_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_are_shown_as_their_database_counts() {
        let place = Position { epoch: Epoch(3), offset: (3 << 40) + 57 };
        assert_eq!(OffsetUnit::Transactions.format(place), "3:57");
        assert_eq!(OffsetUnit::Bytes.format(place), "300/00000039");
        assert_eq!(OffsetUnit::Transactions.parse("3:57"), Some(place.offset));
        assert_eq!(OffsetUnit::Bytes.parse("300/39"), Some(place.offset));
        for text in ["300/39", "3:", "3:1099511627776", "16777216:0", "14:30:05"] {
            assert_eq!(OffsetUnit::Transactions.parse(text), None, "{text}");
        }
    }

    #[test]
    fn the_jump_of_the_numbers_is_no_log() {
        let place = |epoch: u64, count| Position { epoch: Epoch(epoch), offset: (epoch << 40) + count };
        let history = LogHistory { earlier: vec![place(1, 50), place(2, 70)], epoch: Epoch(4) };
        let kib = |from: Position, to: Position| {
            OffsetUnit::Transactions.estimate_bytes(&history, from.offset, to.offset) >> 10
        };
        assert_eq!(kib(place(2, 60), place(4, 100)), 40);
        assert_eq!(kib(place(2, 60), place(4, 5)), 15);
        assert_eq!(kib(place(4, 9), place(2, 60)), 0);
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
