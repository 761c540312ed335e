//! Who needs a node's log, and how much room the log has.

/// Another node or the store, which may ask this node for its log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogHolder {
    /// The name, for people.
    pub name: String,
    /// The offset up to which it has the log. 0: unknown, so it may need all of it.
    pub has: u64,
    /// Whether it may get a new copy instead, if the disk would otherwise be full.
    pub can_be_rebuilt: bool,
}

/// The result of [`crate::LogRetention::trim_log`].
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LogRoom {
    /// The free space on the disk of the log, in bytes.
    pub free: u64,
    /// Why nothing was removed although the log takes too much room, for people.
    pub held: Option<String>,
}
