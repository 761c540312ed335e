//! The proof that a copy is sealed. No copy is promoted without this proof.

use trine_protocol::{Epoch, Position};

/// Replication of this node's copy was cut, and stayed cut until the position of its data was read.
///
/// A copy that still receives log could acknowledge a commit of the old primary after the election. The
/// elected node may lack that commit, although a client has been told that it is safe.
/// [`Replication::promote`] therefore requires this value, and [`Replication::seal`] returns it.
///
/// [`Replication::promote`]: crate::Engine::promote
/// [`Replication::seal`]: crate::Engine::seal
#[derive(Debug, PartialEq, Eq)]
#[must_use]
pub struct Sealed {
    position: Position,
    received: Option<Position>,
    log_reset: bool,
    planned: bool,
    last_loss: Option<Epoch>,
}

impl Sealed {
    /// For implementations of [`Engine`](crate::Engine): the copy is sealed, and its data reaches this
    /// position.
    pub fn at(position: Position) -> Self {
        Self { position, received: None, log_reset: false, planned: false, last_loss: None }
    }

    /// Like [`at`](Self::at), but the log of the copy was reset or is damaged. So the position says less than
    /// the copy has had.
    pub fn with_reset_log(position: Position) -> Self {
        Self { log_reset: true, ..Self::at(position) }
    }

    /// Says that the copy has the beginning of a further record, up to this position.
    pub fn with_unfinished_record(self, received: Position) -> Self {
        Self { received: Some(received), ..self }
    }

    /// The end of an unfinished record after the [`position`](Self::position).
    #[must_use]
    pub fn received(&self) -> Option<Position> {
        self.received
    }

    /// Says whether the promotion is that of a switchover.
    pub fn planned(self, planned: bool) -> Self {
        Self { planned, ..self }
    }

    /// Whether the promotion may do work for which a failover must not wait.
    #[must_use]
    pub fn is_planned(&self) -> bool {
        self.planned
    }

    /// Names the latest epoch whose primary was elected without the proof that it has every acknowledged
    /// commit. This may be the epoch of the promotion.
    pub fn after_loss(self, last_loss: Option<Epoch>) -> Self {
        Self { last_loss, ..self }
    }

    /// Before this epoch, clients may have seen commits that the copy lacks.
    #[must_use]
    pub fn last_loss(&self) -> Option<Epoch> {
        self.last_loss
    }

    /// The position that the data of the sealed copy reaches.
    #[must_use]
    pub fn position(&self) -> Position {
        self.position
    }

    /// Whether the position says less than the copy has had.
    #[must_use]
    pub fn is_log_reset(&self) -> bool {
        self.log_reset
    }
}
