//! The messages between a primary and the voters.

use trine_protocol::Moment;

/// A message about a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Message {
    /// A primary's node asks for its lease.
    Renew {
        /// The node that asks.
        from: usize,
        /// The voter.
        to: usize,
        /// The epoch.
        epoch: u8,
        /// When the request was sent, by the clock of the node that asks.
        sent: Moment,
    },
    /// The voter grants the lease.
    Granted {
        /// The voter.
        from: usize,
        /// The node that asked.
        to: usize,
        /// The epoch.
        epoch: u8,
        /// The `sent` value of the request.
        sent: Moment,
    },
    /// A primary has stopped serving.
    Release {
        /// The node of the primary.
        from: usize,
        /// The voter.
        to: usize,
        /// The epoch whose lease is released.
        epoch: u8,
    },
}

impl Message {
    pub(super) fn from(self) -> usize {
        match self {
            Self::Renew { from, .. } | Self::Granted { from, .. } | Self::Release { from, .. } => from,
        }
    }

    pub(super) fn to(self) -> usize {
        match self {
            Self::Renew { to, .. } | Self::Granted { to, .. } | Self::Release { to, .. } => to,
        }
    }
}
