//! The settings of the cluster and of its databases.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trine_config::{HIDDEN, looks_secret, shown_rule};

/// The settings that people ask for most. Everybody who may read the status sees them, so they contain no
/// secret, and no URL or command that may contain one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SettingsView {
    /// The length of the lease in force, in milliseconds.
    pub lease_ms: u64,
    /// What happens when there are too few standbys: `strict` or `available`.
    pub durability: String,
    /// The DNS zone of the answering node. `None`: the cluster has no names.
    pub dns_zone: Option<String>,
    /// The names of the answering node's notification targets.
    pub notification_targets: Vec<String>,
}

/// The settings that the answering node has read from `trine.toml` for its database.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DatabaseSettingsView {
    /// `engine.parameters`. A value that looks like a credential is replaced by `…`.
    pub parameters: BTreeMap<String, String>,
    /// `engine.hba`. A line ends with `…` at the value of its first option, since options carry credentials.
    pub hba: Vec<String>,
}

impl DatabaseSettingsView {
    /// Leaves out the credentials of other systems, such as an LDAP server: the token gives no right to them.
    #[must_use]
    pub fn new(parameters: &BTreeMap<String, String>, hba: &[String]) -> Self {
        let parameter = |(name, value): (&String, &String)| {
            (name.clone(), if looks_secret(name, value) { HIDDEN.to_string() } else { value.clone() })
        };
        let hba = hba.iter().map(|line| shown_rule(line)).collect();
        Self { parameters: parameters.iter().map(parameter).collect(), hba }
    }
}
