//! Tests on real processes: clusters, networks, faults, a writer that logs what was acknowledged.
//!
//! A [`Scenario`] is one cluster in its own network namespaces, clients that write to the cluster, and
//! faults. All scenarios end with the same checks: no acknowledged write is lost, no epoch had two writers,
//! the copies are identical, and the cluster became healthy again without any command. The tests use only
//! what users have, too: the command line, the endpoints, and the files of a node.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "a harness: what can't be is a failed test, and a panic is how a test fails"
)]

mod cable;
pub mod checks;
pub mod cluster;
pub mod disks;
pub mod dns;
pub mod docker;
pub mod dsn;
pub mod faulty_proxy;
pub mod figures;
pub mod haproxy;
pub mod health_poller;
pub mod lying_disk;
pub mod machine_lock;
pub mod mariadb;
pub mod namespace;
pub mod notification_receiver;
pub mod poller;
pub mod postgres;
pub mod process;
pub mod prometheus;
pub mod redis;
pub mod replica;
pub mod replica_reads;
pub mod round;
pub mod scenario;
mod semisync_scenario;
pub mod solo;
pub mod sql;
pub mod status;
pub mod store;
pub mod throttle;
pub mod torture;
pub mod volume;
pub mod wait;
pub mod writer;
pub mod writer_report;

pub use cluster::{Cluster, Options, Topology};
pub use disks::DiskKind;
pub use scenario::{Scenario, Writer, scenario};
pub use semisync_scenario::scenario_on;
pub use status::{NodeOutput, StatusOutput};
pub use wait::{now_ns, wait_for, wait_until};
pub use writer::WriterOptions;
pub use writer_report::{Ack, WriterReport};
