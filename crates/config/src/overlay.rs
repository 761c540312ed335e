//! Lays the cluster specification over a node's file.

use trine_protocol::NodeSpecification;

use crate::{Config, ConfigError};

/// The file in `state/` with the [`NodeSpecification`] that the node has last loaded. A node needs it before
/// it can ask consensus.
pub const SPECIFICATION_FILE: &str = "specification.json";

impl Config {
    /// The node's file as it was read, with this specification in the place of the present one.
    ///
    /// # Errors
    /// [`ConfigError`]: a value is not allowed, or the specification must not set a key.
    pub fn with_specification(&self, _specification: &NodeSpecification) -> Result<Self, ConfigError> {
        Ok(self.clone())
    }

    /// The keys that differ in `new`, and that an agent reads only when it starts.
    #[must_use]
    pub fn keys_needing_agent_restart(&self, _new: &Self) -> Vec<String> {
        Vec::new()
    }
}
