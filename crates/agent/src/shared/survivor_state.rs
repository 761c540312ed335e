//! What a node does for a person who accepts data loss.

use trine_protocol::Position;

/// The state of a survivor: a node that may go on without the nodes that are lost.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SurvivorState {
    /// What the reconciler does in the place of the node's goal.
    pub(crate) task: Option<SurvivorTask>,
    /// The position that the task has read, or why the task has failed, for people. The copy stays sealed at
    /// this position while there is a task.
    pub(crate) position: Option<Result<Position, String>>,
    /// The end of the store's log that the last catch-up has reached, or why it has failed, for people. The
    /// position of the copy may be lower, because the log may end within a record.
    pub(crate) caught_up: Option<Result<Position, String>>,
}

/// The work of a survivor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SurvivorTask {
    /// Start the database as a standby, and seal the copy. Ends when consensus has a leader again.
    ReadPosition,
    /// Replace the copy with the newest state in the store, if that reaches further. Ends when consensus has
    /// a leader and the cluster has a primary.
    CatchUp,
}
