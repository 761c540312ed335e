//! The differences between the primary and its standbys that stay the same on both sides.

use std::collections::{BTreeMap, BTreeSet};

use trine_protocol::NodeName;

use super::Content;

/// The content of an entry on the primary, and on a standby. `None`: the entry is missing there.
type Pair = (Option<u64>, Option<u64>);

/// The entries that differ, for each standby. The list of a standby without differences is empty.
#[derive(Debug, Default)]
pub(super) struct SuspectedDifferences(Option<BTreeMap<NodeName, BTreeMap<u64, Pair>>>);

/// A difference, and the nodes whose copies have it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct NodeDifference {
    /// The nodes that differ from the others. With two copies these are both nodes, because it is not known
    /// which copy is right.
    pub(super) nodes: BTreeSet<NodeName>,
    /// The content of each entry on these nodes, and on the others. `None`: the entry is missing there.
    pub(super) entries: BTreeMap<u64, Pair>,
}

impl SuspectedDifferences {
    /// Adds another reading. An entry that has changed on either side since the last reading is no longer
    /// suspected.
    pub(super) fn add_reading(&mut self, own: &Content, others: &BTreeMap<NodeName, Content>) {
        let pair = |entry: &u64, there: &Content| {
            (own.entries.get(entry).copied(), there.entries.get(entry).copied())
        };
        let Some(of) = &mut self.0 else {
            let differ = |there: &Content| {
                let all: BTreeSet<&u64> = own.entries.keys().chain(there.entries.keys()).collect();
                all.into_iter()
                    .map(|e| (*e, pair(e, there)))
                    .filter(|(_, (here, there))| here != there)
                    .collect()
            };
            self.0 = Some(others.iter().map(|(node, there)| (node.clone(), differ(there))).collect());
            return;
        };
        of.retain(|node, _| others.contains_key(node));
        for (node, entries) in of {
            if let Some(there) = others.get(node) {
                entries.retain(|entry, before| *before == pair(entry, there));
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.iter().flat_map(BTreeMap::values).all(BTreeMap::is_empty)
    }

    /// The remaining differences, grouped by the nodes that have them. A difference that all of several
    /// standbys have in common is the primary's own difference.
    pub(super) fn into_differences(self, me: &NodeName) -> Vec<NodeDifference> {
        let mut of = self.0.unwrap_or_default();
        let mut found = Vec::new();
        if of.len() > 1 {
            let mut common = of.values().next().cloned().unwrap_or_default();
            common.retain(|entry, pair| of.values().all(|entries| entries.get(entry) == Some(pair)));
            of.values_mut().for_each(|entries| entries.retain(|entry, _| !common.contains_key(entry)));
            found.push(NodeDifference { nodes: [me.clone()].into(), entries: common });
        }
        let alone = of.len() == 1;
        for (node, mut entries) in of {
            let mut nodes = BTreeSet::from([node]);
            if alone {
                nodes.insert(me.clone());
            } else {
                entries.values_mut().for_each(|(here, there)| std::mem::swap(here, there));
            }
            found.push(NodeDifference { nodes, entries });
        }
        found.retain(|odd| !odd.entries.is_empty());
        found
    }
}

impl NodeDifference {
    /// Describes how the rows differ, for people. The description is from the point of view of
    /// [`nodes`](Self::nodes), or of the primary when both nodes differ.
    pub(super) fn describe(&self) -> String {
        if self.entries.contains_key(&Content::UNREADABLE) {
            return "can't be read on all nodes".to_owned();
        }
        if self.entries.contains_key(&Content::DEFINITION) {
            return "has a different definition".to_owned();
        }
        let more = self.entries.values().filter(|(_, others)| others.is_none()).count();
        let fewer = self.entries.values().filter(|(own, _)| own.is_none()).count();
        let rows = |n: usize| if n == 1 { "1 row".to_owned() } else { format!("{n} rows") };
        match (more, fewer) {
            (more, 0) if more > 0 && more == self.entries.len() => format!("at least {} more", rows(more)),
            (0, fewer) if fewer > 0 && fewer == self.entries.len() => {
                format!("at least {} fewer", rows(fewer))
            }
            _ => "different rows".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str) -> NodeName {
        name.parse().unwrap()
    }

    fn content(entries: &[(u64, u64)]) -> Content {
        Content { entries: entries.iter().copied().collect(), ..Content::default() }
    }

    fn others(of: &[(&str, &[(u64, u64)])]) -> BTreeMap<NodeName, Content> {
        of.iter().map(|(name, entries)| (node(name), content(entries))).collect()
    }

    fn differences(suspects: SuspectedDifferences) -> Vec<(Vec<String>, String)> {
        let names = |odd: &NodeDifference| odd.nodes.iter().map(ToString::to_string).collect();
        suspects.into_differences(&node("n1")).iter().map(|odd| (names(odd), odd.describe())).collect()
    }

    #[test]
    fn what_changes_is_no_difference() {
        let mut suspects = SuspectedDifferences::default();
        // Row 8 reaches n2 later. Row 9 was only just written on the primary. Row 7 is removed.
        let all = others(&[("n2", &[(5, 1), (7, 1)]), ("n3", &[(5, 1), (8, 1)])]);
        suspects.add_reading(&content(&[(5, 1), (7, 1), (8, 1), (9, 1)]), &all);
        assert!(!suspects.is_empty());
        let all = others(&[("n2", &[(5, 1), (8, 1), (9, 1)]), ("n3", &[(5, 1), (8, 1), (9, 1)])]);
        suspects.add_reading(&content(&[(5, 1), (8, 1), (9, 1)]), &all);
        assert!(suspects.is_empty());
        assert!(differences(suspects).is_empty());
    }

    #[test]
    fn what_only_the_primary_has_is_the_primarys() {
        let mut suspects = SuspectedDifferences::default();
        let all = others(&[("n2", &[(5, 1)]), ("n3", &[(5, 1)])]);
        let own = content(&[(5, 1), (6, 1)]);
        suspects.add_reading(&own, &all);
        suspects.add_reading(&own, &all);
        assert_eq!(differences(suspects), [(vec!["n1".to_owned()], "at least 1 row more".to_owned())]);
    }

    #[test]
    fn a_standby_that_differs_is_named() {
        let mut suspects = SuspectedDifferences::default();
        let all = others(&[("n2", &[(5, 1)]), ("n3", &[(5, 1), (6, 1), (7, 1)])]);
        suspects.add_reading(&content(&[(5, 1), (6, 1), (7, 1)]), &all);
        assert_eq!(differences(suspects), [(vec!["n2".to_owned()], "at least 2 rows fewer".to_owned())]);
        // Each of the three copies differs, which makes two differences.
        let mut suspects = SuspectedDifferences::default();
        let all = others(&[("n2", &[(5, 1)]), ("n3", &[(5, 1), (7, 1)])]);
        suspects.add_reading(&content(&[(5, 1), (6, 1)]), &all);
        let said = differences(suspects);
        assert_eq!(said[0], (vec!["n1".to_owned()], "at least 1 row more".to_owned()));
        assert_eq!(said[1], (vec!["n3".to_owned()], "at least 1 row more".to_owned()));
    }

    #[test]
    fn of_two_copies_nobody_says_which_is_right() {
        let mut suspects = SuspectedDifferences::default();
        suspects.add_reading(
            &content(&[(Content::DEFINITION, 1)]),
            &others(&[("n2", &[(Content::DEFINITION, 2)])]),
        );
        assert_eq!(
            differences(suspects),
            [(vec!["n1".to_owned(), "n2".to_owned()], "has a different definition".to_owned())]
        );
    }

    /// A standby that could not be asked again says nothing, and is not a reason to blame another standby.
    #[test]
    fn a_standby_that_has_gone_is_left_out() {
        let mut suspects = SuspectedDifferences::default();
        suspects.add_reading(&content(&[(5, 1)]), &others(&[("n2", &[]), ("n3", &[(5, 1)])]));
        suspects.add_reading(&content(&[(5, 1)]), &others(&[("n3", &[(5, 1)])]));
        assert!(suspects.is_empty());
    }
}
