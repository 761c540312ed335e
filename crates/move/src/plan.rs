//! The way of a move, before the cluster exists.

use std::collections::BTreeMap;

use trine_protocol::SiteSource;

/// How a new cluster would follow a server.
#[derive(Debug)]
pub struct MovePlan {
    /// The name of the cluster's engine.
    pub engine: &'static str,
    /// The way.
    pub source: SiteSource,
    /// The same for people, after "by".
    pub way: String,
    /// The database's settings that the cluster needs.
    pub settings: BTreeMap<String, String>,
    /// What is in the way, each with its remedy.
    pub obstacles: Vec<String>,
}
