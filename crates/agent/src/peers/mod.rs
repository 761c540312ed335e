//! Answers the other nodes.

mod addresses;
mod engine_streams;
mod service;
#[cfg(test)]
mod tests;

pub(crate) use addresses::run_address_checks;
pub(crate) use engine_streams::PeerEngines;
pub(crate) use service::{HistoryResponse, NodeService};
