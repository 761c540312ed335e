//! Starts an agent, and connects its parts with each other and with the outside.

pub(crate) mod api;
mod disk_wait;
mod effects;
mod node;
mod peers;
mod preflight;
pub(crate) mod report;
mod servers;
mod start;

#[cfg(test)]
pub(crate) use node::{Node, Setup};
pub use preflight::preflight;
pub use start::{Machine, OpenEngine, run, start};
