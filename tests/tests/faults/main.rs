//! Faults on clusters of real processes. All tests are one program, because each further program would build
//! the harness again.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "tests: a panic is a failed test"
)]

mod addresses;
mod adopt;
mod alarms;
mod availability;
mod bad_input;
mod clone;
mod containers;
mod copies;
mod disk_faults;
mod dns;
mod doctor;
mod drill;
mod harness;
mod instance;
mod load_balancer;
mod local_up;
mod monitoring;
mod network_faults;
mod notifications;
mod positions;
mod power;
mod process_faults;
mod replica;
mod replica_routing;
mod replica_volume;
mod restore;
mod semisync;
mod semisync_adopt;
mod semisync_agents;
mod semisync_repairs;
mod service;
mod solo;
mod store;
mod store_backups;
mod store_clocks;
mod store_copies;
mod store_endurance;
mod store_input;
mod store_mysql;
mod store_outages;
mod store_verification;
mod store_volume;
mod survivor;
mod switchover;
mod sync_rules;
mod torture;
mod versions;
mod volume;
mod volume_disks;
mod volume_verify;
