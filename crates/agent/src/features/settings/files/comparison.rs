//! Finds the differences, and puts them into words.

use std::collections::{BTreeMap, BTreeSet};

use trine_config::{Config, ConfigError, HIDDEN, SettingKey, is_settable, public_value};
use trine_platform::error_chain;
use trine_protocol::{AlarmKind, ClusterState, NodeName, Problem, Values};

use super::state::{FileFinding, Mismatch};
use super::values;
use super::values::{LEASE, PROFILE};

/// One look of a node at everything that its file should agree with.
pub(super) struct Comparison<'a> {
    pub(super) config: &'a Config,
    pub(super) state: &'a ClusterState,
    pub(super) found: Vec<FileFinding>,
}

impl Comparison<'_> {
    pub(super) fn with_member_lists(&mut self, lists: &BTreeMap<NodeName, Values>) {
        let (config, own) = (self.config, values::of_addresses(values::member_list(self.config)));
        let here = format!("in trine.toml on node {}", config.node);
        for (other, theirs) in lists.iter().filter(|(other, _)| config.member(other).is_some()) {
            for difference in self.unless_owned(differences(&own, theirs)) {
                let text = difference.words(&here, &format!("on node {other}"));
                let problem = Problem::with(other, AlarmKind::MemberLists, text);
                let cure =
                    "make [[members]] the same in every trine.toml, and restart these agents".to_owned();
                self.found.push(FileFinding { from: Mismatch::Members, problem, cure });
            }
        }
    }

    /// A node leaves a difference to the other side if more nodes have its own value.
    pub(super) fn with_nodes(&mut self, own: &Values, others: &BTreeMap<NodeName, Values>) {
        for theirs in others.values() {
            for difference in self.unless_owned(differences(own, theirs)) {
                let key = difference.key;
                let with = |value| {
                    others.iter().filter(move |(_, all)| all.get(key) == value).map(|(n, _)| n.as_str())
                };
                let there: Vec<&str> = with(difference.theirs).collect();
                // A missing table is one difference, and a missing store has an alarm of its own.
                let table = key.split_inclusive('.').next().filter(|table| *table != key);
                let has_table = |all: &Values| table.is_none_or(|t| all.keys().any(|key| key.starts_with(t)));
                // During an upgrade, one version may lack a key of the other.
                let has_default = SettingKey::named(key).is_some_and(|declared| declared.default.is_some());
                let is_unknown = !values::is_shared(key) || (has_default && difference.theirs.is_none());
                let kind = match table.unwrap_or(key) {
                    _ if is_unknown || with(difference.own).count() >= there.len() => continue,
                    "store." | "autoscaling." if !(has_table(own) && has_table(theirs)) => continue,
                    "store." => AlarmKind::Store,
                    "autoscaling." | "[autoscaling]" => AlarmKind::Autoscaling,
                    _ => AlarmKind::Settings,
                };
                let words = difference
                    .words(&format!("on {}", self.config.node), &format!("on {}", there.join(", ")));
                let cure = set_or(
                    key,
                    difference.theirs.or(difference.own),
                    "edit trine.toml and restart the agent",
                );
                self.add(Mismatch::Nodes, kind, words, cure);
            }
        }
    }

    pub(super) fn with_own_file(&mut self, started_with: &Values, now: Result<Values, ConfigError>) {
        let now = now.unwrap_or_else(|mut error| {
            if let ConfigError::Value { value, .. } = &mut error {
                *value = HIDDEN.to_string();
            }
            let text = format!("the agent would not start again: {}", error_chain(&error));
            self.add(Mismatch::Start, AlarmKind::Settings, text, "correct the file".to_owned());
            started_with.clone()
        });
        let cluster = values::of_cluster(self.state);
        let unheeded = differences(&cluster, &now).filter(|d| d.own.is_some() && d.theirs.is_some());
        for difference in self.unless_owned(unheeded) {
            let is_of_profile = difference.key == LEASE && now.contains_key(PROFILE);
            let key = if is_of_profile { PROFILE } else { difference.key };
            if self.is_owned(key) {
                continue;
            }
            let words = difference.words("in the cluster", "in trine.toml");
            let cure = set_or(key, now.get(key), "correct the file");
            self.add(Mismatch::Cluster, AlarmKind::Settings, words, cure);
        }
        let in_force = values::of_file(self.config);
        for difference in differences(&now, started_with) {
            let Difference { key, own, .. } = difference;
            let (from, otherwise) = match self.is_owned(key) {
                false if !cluster.contains_key(key) && key != PROFILE => {
                    (Mismatch::Start, "restart the agent")
                }
                true if own.is_some() && own != in_force.get(key) => (Mismatch::Overridden, "undo the edit"),
                _ => continue,
            };
            let words = difference.words("in trine.toml now", "at the agent's start");
            self.add(from, AlarmKind::Settings, words, set_or(key, own, otherwise));
        }
    }

    /// Whether the specification decides a key. A rollout changes no file, so it causes no difference.
    fn is_owned(&self, key: &str) -> bool {
        let wanted = &self.state.specification;
        let follows_members = key.starts_with("members.") || key == "sync.acks";
        wanted.values.contains_key(key)
            || self.config.specified().contains_key(key)
            || (follows_members && wanted.members.is_some())
    }

    fn unless_owned<'v>(&self, all: impl Iterator<Item = Difference<'v>>) -> Vec<Difference<'v>> {
        all.filter(|difference| !self.is_owned(difference.key)).collect()
    }

    fn add(&mut self, from: Mismatch, kind: AlarmKind, text: String, cure: String) {
        let new = FileFinding { from, problem: Problem::new(kind, text), cure };
        if !self.found.contains(&new) {
            self.found.push(new);
        }
    }
}

/// A key with two values. `None`: it is not set.
struct Difference<'a> {
    key: &'a str,
    own: Option<&'a String>,
    theirs: Option<&'a String>,
}

fn differences<'a>(own: &'a Values, theirs: &'a Values) -> impl Iterator<Item = Difference<'a>> {
    let keys: BTreeSet<&String> = own.keys().chain(theirs.keys()).collect();
    let both = |key: &'a String| Difference { key, own: own.get(key), theirs: theirs.get(key) };
    keys.into_iter().map(both).filter(|found| found.own != found.theirs)
}

impl Difference<'_> {
    fn words(&self, here: &str, there: &str) -> String {
        let key = self.key;
        let [own, theirs] =
            [self.own, self.theirs].map(|v| v.map_or_else(|| "not set".to_owned(), |v| public_value(key, v)));
        if own == theirs {
            return format!("{key} is not the same {here} as {there}");
        }
        format!("{key} is {own} {here}, but {theirs} {there}")
    }
}

/// The command that gives all nodes a value, if there is one, and what a person can do `otherwise`.
fn set_or(key: &str, value: Option<&String>, otherwise: &str) -> String {
    let is_of_member = key.starts_with("members.") && (key.ends_with(".priority") || key.ends_with(".zone"));
    let Some(value) = value.filter(|_| is_of_member || is_settable(key)) else { return otherwise.to_owned() };
    let shown = public_value(key, value);
    let typed = match shown.trim_matches('"') {
        _ if shown.contains([HIDDEN, '\'']) => "VALUE".to_owned(),
        word if !word.is_empty() && word.chars().all(char::is_alphanumeric) => word.to_owned(),
        _ => format!("'{shown}'"),
    };
    format!("run `trine set {key}={typed}`, or {otherwise}")
}
