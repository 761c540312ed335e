//! What a restore tells its caller on the way.

use trine_protocol::NodeName;
use trine_store::{FetchEvent, RestorePlan, StoreError};

/// Gets the events of a restore.
pub type RestoreObserver<'a> = &'a (dyn Fn(RestoreEvent<'_>) + Send + Sync);

/// A step of a restore, or a problem that does not end it.
#[derive(Clone, Copy, Debug)]
pub enum RestoreEvent<'a> {
    /// The catalog lacks an object that can't be read.
    Unreadable(&'a StoreError),
    /// The restore goes on without a hold.
    NoHold,
    /// The progress of the base backup.
    Fetch(FetchEvent<'a>),
    /// The log of this plan is read next.
    LogBegun(&'a RestorePlan),
    /// So many more bytes or transactions of the log are read.
    LogRead(u64),
    /// An earlier restore in place has given this node the same state.
    AlreadyRestored(&'a NodeName),
    /// An interrupted restore in place of this node is complete now.
    SwitchFinished(&'a NodeName),
}
