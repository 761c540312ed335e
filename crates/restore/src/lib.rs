//! Makes a node's copy from the store while no agent runs.
//!
//! A [`RestoreJob`] is the plan. It leads to the [first copy](RestoreJob::make_first_copy) of a new cluster,
//! to a [clone](CloneJob), or to a restore [in place](Nodes::replace). The caller checks that the node runs
//! the database of the backups, and shows the [events](RestoreEvent): this crate prints nothing.

mod clone;
mod error;
mod estimate;
mod event;
mod folder;
mod hold;
mod in_place;
mod job;
mod observer;

pub use clone::CloneJob;
pub use error::RestoreError;
use error::RestoreResult;
pub use estimate::{ReadEstimate, describe_replay, replay_time};
pub use event::LoggedEvent;
pub use folder::{RESTORE_FOLDER, RestoreFolder};
pub use in_place::{CHECK_FACTOR, Nodes, may_lead};
pub use job::RestoreJob;
pub use observer::{RestoreEvent, RestoreObserver};
