//! Versions that the nodes of a cluster compare.

use serde::{Deserialize, Serialize};

/// The versions of the programs that read a node's copy. A field is `None` when the database does not run or
/// does not report that version.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Versions {
    /// The version of the database.
    pub database: Option<String>,
}
