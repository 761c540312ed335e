//! The values that the cluster has at the end of its rollout.

use std::collections::BTreeMap;

use trine_config::{Config, rule_values};
use trine_protocol::{ClusterSettings, ClusterState, Member, NodeName, NodeSpecification, Values};

/// Consensus has had the rules and the members since the cluster's creation, so no file speaks for them.
#[derive(Clone)]
pub(super) struct Wanted {
    pub(super) config: Config,
    pub(super) rules: ClusterSettings,
    pub(super) members: BTreeMap<NodeName, Member>,
}

impl Wanted {
    pub(super) fn of(config: &Config, state: &ClusterState, members: BTreeMap<NodeName, Member>) -> Self {
        let mut rules = state.specification.settings.as_ref().unwrap_or(&state.settings).clone();
        // Only a change of the voters leads to or from commits without a standby.
        rules.acks = if state.settings.acks == 0 { 0 } else { rules.acks.max(1) };
        // Values that this node rejects must not keep people from correcting them.
        let config =
            with_values(config, state.specification.values.clone()).unwrap_or_else(|_| config.clone());
        Self { config, rules, members }
    }

    /// What the node's file alone says.
    pub(super) fn of_file(&self) -> Self {
        let plain = self.config.with_specification(&NodeSpecification::default());
        let config = plain.unwrap_or_else(|_| self.config.clone());
        Self { rules: config.cluster_settings(), members: members_of(&config), config }
    }

    pub(super) fn values(&self) -> Values {
        let mut values = self.config.values();
        values.extend(rule_values(&self.rules));
        for (name, member) in &self.members {
            values.insert(format!("members.{name}.priority"), member.priority.to_string());
            values.insert(format!("members.{name}.zone"), format!("{:?}", member.zone));
        }
        values
    }
}

/// A node's configuration with other specified values, and the same members.
pub(super) fn with_values(config: &Config, values: Values) -> Result<Config, String> {
    let specification = NodeSpecification { values, members: Some(members_of(config)), ..Default::default() };
    config.with_specification(&specification).map_err(|error| error.to_string())
}

pub(super) fn members_of(config: &Config) -> BTreeMap<NodeName, Member> {
    let members = config.members.iter().map(|m| {
        let (zone, address) = (m.zone.clone(), m.address.to_string());
        (m.name.clone(), Member { zone, address, voter: m.voter, priority: m.priority })
    });
    members.collect()
}
