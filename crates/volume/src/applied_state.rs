//! The state of the files, as far as the log is applied to them.

use std::collections::BTreeSet;

use crate::entry::LogMark;
use crate::sums::{Merges, PendingChange};
use crate::{Ino, Lineage, Tree};

/// The state of the files.
#[derive(Debug)]
pub(crate) struct AppliedState {
    pub(crate) tree: Tree,
    /// The log is applied to the files up to here.
    pub(crate) at: LogMark,
    pub(crate) lineage: Lineage,
    /// Files whose content has changed since the last checkpoint.
    pub(crate) dirty: BTreeSet<Ino>,
    /// `None` until the first log is applied: the opening of a copy needs no free space.
    pub(crate) merges: Option<Merges>,
    /// What the log of the opening has yet to change. `None` until a reader needs this.
    pub(crate) pending: Option<Vec<PendingChange>>,
}
