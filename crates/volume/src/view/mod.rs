//! The volume of a read replica, and its views.
//!
//! A [`ReplicaVolume`] applies the log from a store to its objects. A [`VolumeView`] is this volume as it was
//! at one LSN, with the view's own changes. A view reads each block from the replica's objects until somebody
//! is about to change this block: the log, or the view itself. The block is copied into the view's folder
//! first. So a view opens without copying any content, on any file system.
//!
//! Nothing of a view is ever synced. After a crash, its folder is removed.

mod frozen_file;
mod open_views;
mod overlay;
mod replica_volume;
mod volume_view;

pub use open_views::MAX_VIEWS;
pub use replica_volume::ReplicaVolume;
pub use volume_view::VolumeView;
