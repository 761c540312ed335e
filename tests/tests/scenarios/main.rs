//! Scenarios on clusters of real processes, filed by feature. All tests are one program, because each further
//! program would build the harness again.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "tests: a panic is a failed test"
)]

mod backups;
mod copies;
mod disks;
mod failover;
mod harness;
mod monitoring;
mod moves;
mod operation;
mod replicas;
mod replication;
mod restore;
mod security;
mod sessions;
mod sites;
mod solo;
mod torture;
mod upgrades;
mod volume;
