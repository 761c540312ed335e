//! A replicated volume: a directory that is mounted by FUSE. Each change to the directory is a numbered
//! operation in a log. A copy of the log is a copy of the volume: the other files of a copy can be built
//! again from the log.
//!
//! [`Tree`] holds the names and attributes that result from the operations, as a pure data structure. The
//! content of files is stored separately, by file number. `docs/internals/volume.md` explains the design.

mod applied_state;
mod apply;
mod backend;
mod backup;
mod checkpoint;
mod comparisons;
mod entry;
mod error;
mod export;
#[doc(hidden)]
pub mod fuzzing;
mod journal;
mod lineage;
mod mount;
mod op;
mod primary;
pub mod replication;
mod settings;
mod shared;
mod standby;
mod state;
#[doc(hidden)]
pub mod steps;
mod storage;
mod sums;
mod sync_timer;
mod tree;
mod tuning;
mod unapplied;
mod verify;
mod view;
mod volume;
mod waiting_writes;

pub use backend::{DiskSpace, MountBackend, VolumeSize};
pub use backup::{LogReplay, SnapshotChunk, VolumeSnapshot};
pub use comparisons::{CopyDigest, RegionComparison, RegionVerdict};
pub use entry::LogMark;
pub use error::VolumeError;
pub use lineage::Lineage;
pub use mount::{Mount, MountError, MountOptions, abort_mount, detach_stale_mounts, points_outside};
pub use op::{FileKind, FileTime, Growth, Ino, Name, Op, Region, RenameMode};
pub use settings::VolumeSettings;
pub use state::{Grade, LogProgress, StandbyAck, VolumeStandby};
pub use storage::{CopyFile, DirectoryStorage, Folder, Storage};
pub use sums::VolumeDamage;
pub use sync_timer::SyncTimes;
pub use tree::{
    DamagedTree, Directory, Inode, InodeKind, MAX_FILE_SIZE, MAX_LINKS, MAX_NAME_LENGTH, MAX_TARGET_LENGTH,
    MAX_XATTR_SIZE, SharedBytes, Tree,
};
#[doc(hidden)]
pub use tuning::Tuning;
pub use verify::MAX_REGION_SIZE;
pub use view::{MAX_VIEWS, ReplicaVolume, VolumeView};
pub use volume::{Volume, identity_of, is_copy_entry};
