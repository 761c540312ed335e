//! Brings files and the cluster's state into one form, so that one function compares them.

use trine_config::{Config, PARAMETERS, is_settable, rule_values};
use trine_protocol::{ClusterState, Values};

use super::MemberList;

pub(super) const PROFILE: &str = "timing.profile";
pub(super) const LEASE: &str = "timing.lease_ms";

/// Everything in a file. Of `[sync]` and `[timing]`, only what is written: their defaults depend on other
/// keys, which the specification may own. The cluster knows a profile only by its lease.
pub(super) fn of_file(config: &Config) -> Values {
    let mut values = config.every_value();
    values.retain(|key, _| match key.as_str() {
        PROFILE => config.is_in_file(PROFILE) && !config.is_in_file(LEASE),
        LEASE => config.is_in_file(PROFILE) || config.is_in_file(LEASE),
        _ => !is_rule(key) || config.is_in_file(key),
    });
    for member in &config.members {
        let key = |field: &str| format!("members.{}.{field}", member.name);
        values.insert(key("address"), format!("\"{}\"", member.address));
        values.insert(key("zone"), format!("{:?}", member.zone));
        values.insert(key("voter"), member.voter.to_string());
        values.insert(key("priority"), member.priority.to_string());
    }
    let mut targets: Vec<_> = config.notify.iter().map(|target| &target.name).collect();
    targets.sort();
    values.insert("notify.name".to_owned(), format!("{targets:?}"));
    values.insert("[[notify]]".to_owned(), format!("{:?}", config.notify));
    values.extend(config.volume.iter().map(|v| ("[database]".to_owned(), format!("{:?}", v.database))));
    values.extend(config.autoscaling.iter().map(|_| ("[autoscaling]".to_owned(), "\"on\"".to_owned())));
    values
}

/// What the rules read, or will read at the end of the rollout.
pub(super) fn of_cluster(state: &ClusterState) -> Values {
    let rules = rule_values(state.specification.settings.as_ref().unwrap_or(&state.settings));
    let priorities =
        state.members.iter().map(|(n, m)| (format!("members.{n}.priority"), m.priority.to_string()));
    rules.into_iter().chain(priorities).collect()
}

pub(super) fn member_list(config: &Config) -> MemberList {
    config.members.iter().map(|m| (m.name.clone(), m.socket_address(config.ports.peer).to_string())).collect()
}

pub(super) fn of_addresses(list: MemberList) -> Values {
    list.into_iter().map(|(name, at)| (format!("members.{name}.address"), format!("{at:?}"))).collect()
}

/// Whether consensus has had this key since the cluster's creation.
pub(super) fn is_rule(key: &str) -> bool {
    key.starts_with("sync.") || key.starts_with("timing.")
}

/// Whether the nodes compare this key. Paths and speeds may suit each machine.
pub(super) fn is_shared(key: &str) -> bool {
    let is_for_all = is_settable(key)
        || [PARAMETERS, "autoscaling.", "[autoscaling]", "notify.name"]
            .iter()
            .any(|start| key.starts_with(start));
    is_for_all && !is_rule(key) && !key.ends_with("_mb_s")
}
