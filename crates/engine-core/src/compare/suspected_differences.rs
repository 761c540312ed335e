//! The differences between the copies that stay the same on all of them, and who is right.

use std::collections::{BTreeMap, BTreeSet};

use trine_protocol::NodeName;

use super::Content;
use crate::{Remedy, Verification};

pub(super) type Nodes = BTreeSet<NodeName>;

/// The entries that differ.
#[derive(Debug, Default)]
pub(super) struct SuspectedDifferences {
    /// The content of each entry on each node. `None`: the entry is missing there.
    entries: BTreeMap<u64, BTreeMap<NodeName, Option<u64>>>,
    unflushed: BTreeSet<u64>,
    /// The names of the entries, if known.
    pub(super) names: BTreeMap<u64, String>,
}

/// A difference, and the nodes whose copies have it.
#[derive(Debug)]
pub(super) struct NodeDifference {
    /// The outvoted node, or all nodes if no witnesses agree.
    pub(super) nodes: Nodes,
    pub(super) outcome: Remedy,
    /// The content of each entry on the outvoted node and on the others, or else on the primary and on
    /// another node.
    pub(super) entries: BTreeMap<u64, (Option<u64>, Option<u64>)>,
}

/// Whether the values say something new. The nodes in `odd` are known to differ.
pub(super) fn is_split<T: PartialEq>(values: &BTreeMap<NodeName, T>, odd: &Nodes) -> bool {
    let sound: Vec<&T> = values.iter().filter(|(node, _)| !odd.contains(*node)).map(|(_, v)| v).collect();
    match sound.as_slice() {
        [] => false,
        [last] => values.len() > 1 && values.values().filter(|value| value == last).count() == 1,
        [first, rest @ ..] => rest.iter().any(|value| value != first),
    }
}

impl SuspectedDifferences {
    /// The differences in a first reading.
    pub(super) fn new(reading: &BTreeMap<NodeName, Content>, odd: &Nodes) -> Self {
        let all: BTreeSet<u64> =
            reading.values().flat_map(|content| content.entries.keys().copied()).collect();
        let values = |entry: u64| {
            let on =
                |(node, content): (&NodeName, &Content)| (node.clone(), content.entries.get(&entry).copied());
            (entry, reading.iter().map(on).collect())
        };
        let mut suspects = Self { entries: all.into_iter().map(values).collect(), ..Self::default() };
        suspects.add_reading(reading, odd);
        suspects
    }

    /// Adds another reading. An entry that has changed on any copy is no longer suspected. A copy that is
    /// missing from the reading has no say any more.
    pub(super) fn add_reading(&mut self, reading: &BTreeMap<NodeName, Content>, odd: &Nodes) {
        self.entries.retain(|entry, values| {
            values.retain(|node, _| reading.contains_key(node));
            let is_unchanged = |(node, content): (&NodeName, &Content)| {
                !content.overwritten.contains(entry)
                    && values.get(node).is_none_or(|before| *before == content.entries.get(entry).copied())
            };
            reading.iter().all(is_unchanged) && is_split(values, odd)
        });
        for content in reading.values() {
            self.unflushed.extend(content.unflushed.iter().filter(|e| self.entries.contains_key(e)));
            let names = content.names.iter().filter(|(entry, _)| self.entries.contains_key(entry));
            self.names.extend(names.map(|(entry, name)| (*entry, name.clone())));
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Whether all entries may only wait for a flush.
    pub(super) fn is_unflushed(&self) -> bool {
        self.entries.keys().all(|entry| self.unflushed.contains(entry))
    }

    /// The entries in which `node` differs from `other`.
    pub(super) fn between<'a>(
        &'a self,
        node: &'a NodeName,
        other: &'a NodeName,
    ) -> impl Iterator<Item = u64> {
        let differs = move |values: &BTreeMap<_, _>| {
            values.get(node).zip(values.get(other)).is_some_and(|(here, there)| here != there)
        };
        self.entries.iter().filter(move |(_, values)| differs(values)).map(|(entry, _)| *entry)
    }

    /// Lets the copies vote on each entry. `me` is the primary.
    pub(super) fn vote(&self, me: &NodeName, rule: &Verification, is_physical: bool) -> Vec<NodeDifference> {
        let unreadable = self.entries.get(&Content::UNREADABLE);
        let can_read = |node: &NodeName| unreadable.and_then(|values| *values.get(node)?).is_none();
        let mut found: Vec<NodeDifference> = Vec::new();
        let mut add = |nodes: Nodes, outcome, entry: u64, pair| match found
            .iter_mut()
            .find(|odd| odd.nodes == nodes && odd.outcome == outcome)
        {
            Some(odd) => drop(odd.entries.insert(entry, pair)),
            None => found.push(NodeDifference { nodes, outcome, entries: [(entry, pair)].into() }),
        };
        for (entry, values) in &self.entries {
            let mut groups: BTreeMap<Option<u64>, Nodes> = BTreeMap::new();
            for (node, value) in values {
                groups.entry(*value).or_default().insert(node.clone());
            }
            let own = values.get(me).copied().flatten();
            let is_majority =
                |nodes: &Nodes| rule.outvotes(&nodes.iter().filter(|n| can_read(n)).cloned().collect());
            let majorities: Vec<_> = groups.iter().filter(|(_, nodes)| is_majority(nodes)).collect();
            if let [(right, _)] = majorities.as_slice() {
                for (node, value) in values.iter().filter(|(_, value)| value != right) {
                    let outcome = if node == me { Remedy::Primary } else { Remedy::Rebuild };
                    add([node.clone()].into(), outcome, *entry, (*value, **right));
                }
                continue;
            }
            let other = groups.keys().copied().find(|value| *value != own).flatten();
            // Copies that can't read outvote nobody. But standbys also fail alike at a column that a user has
            // added on the primary alone.
            let is_alone = groups.len() == 2 && groups.get(&own) == Some(&[me.clone()].into());
            if !is_physical && is_alone && can_read(me) && groups.values().any(|nodes| rule.outvotes(nodes)) {
                add([me.clone()].into(), Remedy::Person, *entry, (own, other));
            } else {
                add(values.keys().cloned().collect(), Remedy::Undecided, *entry, (own, other));
            }
        }
        for odd in found.iter_mut().filter(|odd| odd.outcome == Remedy::Primary && !is_physical) {
            if can_read(me) && odd.entries.contains_key(&Content::DEFINITION) {
                odd.outcome = Remedy::Person;
            }
        }
        found
    }
}

impl NodeDifference {
    /// Describes how the entries differ, for people. `unit` is what an entry stands for.
    pub(super) fn describe(&self, unit: &str) -> String {
        if self.entries.contains_key(&Content::UNREADABLE) {
            return "can't be read on all nodes".to_owned();
        }
        if self.entries.contains_key(&Content::DEFINITION) {
            return "has a different definition".to_owned();
        }
        let more = self.entries.values().filter(|(_, others)| others.is_none()).count();
        let fewer = self.entries.values().filter(|(own, _)| own.is_none()).count();
        let at_least = |n: usize| format!("at least {n} {unit}{}", if n == 1 { "" } else { "s" });
        match self.entries.len() {
            all if all == more => format!("{} more", at_least(all)),
            all if all == fewer => format!("{} fewer", at_least(all)),
            _ => format!("different {unit}s"),
        }
    }
}
