//! The settings of a database that can change while it runs.

use std::collections::{BTreeMap, BTreeSet};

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

/// What other settings would mean for the running database.
#[derive(Debug, Default)]
pub struct SettingsForecast {
    /// The changed parameters that need a restart.
    pub restarts: BTreeSet<String>,
    /// Those of them that a standby can take only after a primary has.
    pub primary_first: BTreeSet<String>,
    /// The values that the changed parameters have now, as far as the database shows them.
    pub present: BTreeMap<String, String>,
}
