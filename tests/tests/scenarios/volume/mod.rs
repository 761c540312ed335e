//! Databases on a replicated volume.

mod containers;
mod disks;
mod failover;
mod like_a_disk;
mod presets;
mod verify;
