//! Answers the other nodes.

mod engine_streams;
mod service;
#[cfg(test)]
mod tests;

pub(crate) use engine_streams::PeerEngines;
pub(crate) use service::NodeService;
