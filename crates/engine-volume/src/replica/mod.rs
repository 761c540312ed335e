//! The read replica of a database on a volume.
//!
//! The database can't apply a log while it runs. So the log goes into the replica's volume, and the database
//! starts again and again, each time on a newer view of this volume.
//!
//! | file | content |
//! |---|---|
//! | `volume_replica.rs` | the [`trine_engine_core::ReplicaDatabase`] |
//! | `copy.rs` | the replica's volume, and what the tasks know about it |
//! | `refresher.rs` | the task that replaces one view by the next |
//! | `slot.rs` | the two folders in which the views take turns |
//! | `view_database.rs` | a mounted view with its database |
//! | `session.rs` | a client's connection, which keeps its view open |
//! | `test_restore.rs` | the start of the database on a view of a restored copy |

mod copy;
mod refresher;
mod session;
mod slot;
mod test_restore;
mod view_database;
mod volume_replica;

pub(super) use test_restore::start_restored;
pub(super) use volume_replica::VolumeReplica;
