//! The offset of a position in MariaDB and MySQL: one number with an epoch and a count of transactions.

use trine_protocol::Epoch;

/// The number of bits below the epoch. Each epoch has room for 2^40 transactions: at 100,000 a second, four
/// months without a failover. There is room for 2^24 epochs.
const SHIFT: u32 = 40;

/// The highest epoch that has numbers.
pub const MAX_EPOCH: u64 = (1 << (64 - SHIFT)) - 1;

/// The lowest number of an epoch.
pub const fn first_of(epoch: Epoch) -> u64 {
    epoch.0 << SHIFT
}

/// The epoch that a number belongs to.
pub const fn epoch_of(number: u64) -> Epoch {
    Epoch(number >> SHIFT)
}

/// Returns a number without its epoch. On MySQL, this is the number of transactions in the log.
pub const fn count_of(number: u64) -> u64 {
    number & ((1 << SHIFT) - 1)
}
