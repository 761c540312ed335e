//! The settings of a database that can change while it runs.

use std::collections::BTreeMap;

/// A person's own settings of the database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DatabaseSettings {
    /// `[engine.parameters]`.
    pub parameters: BTreeMap<String, String>,
    /// `engine.hba`.
    pub hba: Vec<String>,
    /// `engine.disposable_tables`.
    pub disposable: Vec<String>,
}
