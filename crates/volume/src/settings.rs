//! The settings of a volume.

use crate::state::Grade;

/// The settings of a volume.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct VolumeSettings {
    /// When a standby counts as having a commit.
    pub grade: Grade,
    /// The amount of log that is kept for nodes that return, in bytes.
    pub retain: u64,
    /// Whether a read may have to fetch the content, as in a clone. Old content then gets no checksums yet.
    pub is_lazy: bool,
}

impl Default for VolumeSettings {
    fn default() -> Self {
        Self { grade: Grade::Disk, retain: 1 << 30, is_lazy: false }
    }
}
