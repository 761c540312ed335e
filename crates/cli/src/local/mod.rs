//! Local clusters: three nodes that run on this machine, each as if it had a machine of its own.

mod access;
mod client;
mod cluster;
mod down;
mod members;
mod mounts;
mod names;
mod node;
mod ports;
mod processes;
mod replica;
mod scale;
mod up;

pub(crate) use access::{check as check_access, check_database, check_protected};
pub(crate) use cluster::{LocalCluster, LocalNode};
pub(crate) use down::{down, running_process, stop_all};
pub(crate) use members::free_place;
pub(crate) use node::{kill, kill_node, replace_state, start, start_node};
pub(crate) use ports::problems as port_problems;
pub(crate) use replica::renew_replica_tokens;
pub(crate) use scale::{remove_replica, scale, start_replica};
pub(crate) use up::{NODES, start_restored, up, up_with_data};
