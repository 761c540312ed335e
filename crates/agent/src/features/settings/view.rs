//! Puts the wanted values beside those that the nodes have.

use std::collections::{BTreeMap, BTreeSet};

use trine_api::{RevisionView, SettingSource, SettingView};
use trine_config::{PARAMETERS, SettingKey, member_key, rule_values, shown_value};
use trine_protocol::{ClusterState, NodeName, PendingRestart, Revision};

use super::MemberHistory;
use super::nodes::NodeSettings;
use super::wanted::Wanted;

pub(super) fn settings(
    wanted: &Wanted,
    state: &ClusterState,
    nodes: &BTreeMap<NodeName, NodeSettings>,
) -> Vec<SettingView> {
    let (values, of_file, rules) = (wanted.values(), wanted.of_file().values(), rule_values(&state.settings));
    let (specification, parsed) = (&state.specification, wanted.config.values());
    let unsettled = specification.way_back_to(specification.settled);
    let of_nodes =
        nodes.values().flat_map(|n| n.values.keys().chain(n.altered.keys()).chain(n.edited.keys()));
    let named = values.keys().chain(specification.values.keys()).chain(unsettled.keys()).chain(of_nodes);
    let fitted = wanted.config.fitted();
    let named = named.chain(fitted.iter().filter(|fitted| !fitted.is_overridden).map(|fitted| &fitted.key));
    let keys: BTreeSet<&str> =
        named.map(String::as_str).chain(wanted.config.settable_keys().map(|(key, _)| key)).collect();
    let view = |key: &str| {
        let (declared, specified) = (SettingKey::named(key)?, specification.values.get(key));
        let value = values.get(key).or(specified);
        let source = match member_key(key) {
            None if specified.is_some() => SettingSource::Specification,
            None if value != parsed.get(key) => SettingSource::Cluster,
            None if wanted.config.is_in_file(key) => SettingSource::File,
            None => SettingSource::Default,
            Some(_) if value != of_file.get(key) && specification.members.is_none() => SettingSource::Cluster,
            Some(_) if value != of_file.get(key) => SettingSource::Specification,
            Some(_) if value.map(String::as_str) == declared.default => SettingSource::Default,
            Some(_) => SettingSource::File,
        };
        let is_pending = |name: &&NodeName| match (rules.get(key), nodes.get(*name)) {
            (Some(in_force), _) => Some(in_force) != value,
            (None, Some(node)) => node.specified.get(key) != specified || node.awaits_restart_for(key),
            (None, None) => unsettled.contains_key(key),
        };
        let drift = |(name, node): (&NodeName, &NodeSettings)| {
            let is_settled = node.specified == specification.values;
            let is_of_file = is_settled && specified.is_none() && member_key(key).is_none();
            Some((name.clone(), node.drift(key, value, is_of_file)?))
        };
        let mut view = SettingView {
            key: key.to_owned(),
            value: value.map(|value| shown_value(key, value)),
            source,
            pending: state.members.keys().filter(is_pending).cloned().collect(),
            drift: nodes.iter().filter_map(drift).collect(),
            default: declared.default.map(str::to_owned),
            allowed: declared.allowed(),
            choices: declared.choices().iter().map(|word| (*word).to_owned()).collect(),
            help: declared.help.to_owned(),
            effect: declared.effect,
        };
        if let Some(fitted) = fitted.iter().find(|fitted| fitted.key == key) {
            view.default = Some(fitted.formula.clone());
            if !fitted.is_overridden {
                let quoted = |v: &String| if v.parse::<u64>().is_ok() { v.clone() } else { format!("{v:?}") };
                view.value = Some(quoted(&fitted.value));
                for (name, node) in nodes {
                    let other = node.fitted.get(key).filter(|other| **other != fitted.value);
                    if let Some(other) = other.filter(|_| !view.drift.contains_key(name)) {
                        view.drift.insert(name.clone(), format!("{}, for its own machine", quoted(other)));
                    }
                }
            }
        }
        Some(view)
    };
    keys.into_iter().filter_map(view).collect()
}

impl NodeSettings {
    fn awaits_restart_for(&self, key: &str) -> bool {
        self.restart.iter().any(
            |(PendingRestart::Database(why) | PendingRestart::Agent(why) | PendingRestart::Later(why))| {
                why.split([' ', ',', ':']).any(|word| word == key.trim_start_matches(PARAMETERS))
            },
        )
    }

    fn drift(&self, key: &str, wanted: Option<&String>, is_of_file: bool) -> Option<String> {
        let (value, place) = match (self.altered.get(key), self.edited.get(key)) {
            (Some(value), _) => (Some(value), "the database itself"),
            (_, Some(value)) if is_of_file || (value.is_some() && value.as_ref() != wanted) => {
                (value.as_ref(), "trine.toml, which was edited after the agent's start")
            }
            _ if is_of_file && self.values.get(key) != wanted => (self.values.get(key), "trine.toml"),
            _ => return None,
        };
        Some(format!("{} in {place}", value.map_or_else(|| "not set".to_owned(), |v| shown_value(key, v))))
    }
}

pub(super) fn history(state: &ClusterState) -> Vec<RevisionView> {
    let view = |entry: &Revision| RevisionView {
        revision: entry.number,
        at_ms: entry.at_ms,
        actor: entry.actor.as_ref().map(|actor| format!("{} from {}", actor.name, actor.from)),
        summary: entry.summary.clone(),
    };
    let of_members = MemberHistory::reachable(state);
    let all =
        of_members.revisions().chain(&state.specification.history).map(|entry| (entry.number, view(entry)));
    all.collect::<BTreeMap<_, _>>().into_values().collect()
}
