//! The names under which standbys receive the log, and the detection of others who use these names.
//!
//! PostgreSQL counts every connection under a name of the sync rule, whatever its role is. The plain name of
//! a node is therefore not in the sync rule, because a tool or a subscription may have the same name. Each
//! database has a random suffix for the names of its standbys, and sends this suffix only to the agents of
//! the other nodes (with [`EpochHistory`](trine_engine_core::EpochHistory)).
//!
//! `show synchronous_standby_names` shows the suffix to everybody who can log in. So the endpoints refuse
//! replication sessions whose name ends with an underscore and 16 hexadecimal digits, and the suffix must
//! keep this form. Only root and the database's user reach the database in another way. If they use such a
//! name, the next inspection finds the connection, ends it, and reports it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::time::Duration;

use trine_engine_core::EngineError;
use trine_engine_core::common::files::{sync_dir, write_readable};
use trine_engine_core::common::recent_messages::RecentMessages;
use trine_protocol::{Moment, NodeName};

/// The role for the connections of the nodes. Only a certificate of the cluster permits a login with this
/// role.
pub(super) const REPLICATION_ROLE: &str = "trine_replication";

/// The suffix of the names of this database's standbys. The suffix is stored in a file, because an agent that
/// starts beside a running database must continue with the names that the standbys have.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct StandbyNameSuffix(String);

impl StandbyNameSuffix {
    /// Reads the suffix from its file, or creates a new suffix when there is none.
    pub(super) fn load(conf: &Path) -> Result<Self, EngineError> {
        let path = conf.join("standby-names");
        match fs::read(&path).map(|text| String::from_utf8_lossy(&text).into_owned()) {
            Ok(text) if is_suffix(text.trim()) => return Ok(Self(text.trim().to_owned())),
            Ok(_) => tracing::warn!(file = %path.display(), "the file is damaged: writing a new one"),
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => {}
            Err(e) => return Err(EngineError::io("read", path)(e)),
        }
        let new = Self(format!("{:016x}", rand::random::<u64>()));
        write_readable(&path, &format!("{}\n", new.0))?;
        sync_dir(conf)?;
        Ok(new)
    }

    #[cfg(test)]
    pub(super) fn of(text: &str) -> Self {
        Self(text.to_owned())
    }

    pub(super) fn as_str(&self) -> &str {
        &self.0
    }

    /// The name under which `node` counts on this primary.
    pub(super) fn name(&self, node: &NodeName) -> String {
        name(node, Some(&self.0))
    }

    /// The node to which a name belongs. PostgreSQL ignores the case of these names.
    fn node_of(&self, application_name: &str) -> Option<NodeName> {
        let name = application_name.to_ascii_lowercase();
        name.strip_suffix(&self.0)?.strip_suffix('_')?.parse().ok()
    }

    /// Classifies a connection that receives the log.
    pub(super) fn classify(&self, role: &str, application_name: &str) -> ReplicationClient {
        match (self.node_of(application_name), role == REPLICATION_ROLE) {
            (Some(node), true) => ReplicationClient::Member(node),
            (Some(node), false) => ReplicationClient::Unauthorized(node),
            // This node has received another suffix, before the current one was created.
            (None, true) if is_node(application_name) => ReplicationClient::Outdated,
            (None, _) => ReplicationClient::Other,
        }
    }
}

/// The name under which `node` receives the log of a primary that has sent it `suffix`.
pub(super) fn name(node: &NodeName, suffix: Option<&str>) -> String {
    suffix.map_or_else(|| node.to_string(), |suffix| format!("{node}_{suffix}"))
}

fn is_suffix(text: &str) -> bool {
    text.len() == 16 && text.bytes().all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b))
}

fn is_node(name: &str) -> bool {
    let plain = name.rsplit_once('_').filter(|(_, suffix)| is_suffix(suffix)).map_or(name, |(node, _)| node);
    plain.parse::<NodeName>().is_ok()
}

/// A connection that receives the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum ReplicationClient {
    /// The standby of a node.
    Member(NodeName),
    /// The standby of a node under a name that does not count. The standby has to connect again.
    Outdated,
    /// Somebody else under the name of a node's standby.
    Unauthorized(NodeName),
    /// A tool, a subscription, or a copy that is being made.
    Other,
}

/// How long a node may have two connections: the primary does not notice at once that one of them is gone.
const DUPLICATE_TIMEOUT: Duration = Duration::from_secs(12);

/// Those who recently received the log under a name that was not theirs.
#[derive(Debug, Default)]
pub(super) struct UnauthorizedReceivers {
    recent: RecentMessages,
    /// The nodes that have two connections, and since when.
    duplicates: BTreeMap<NodeName, Moment>,
}

impl UnauthorizedReceivers {
    pub(super) fn add(&mut self, what: String, now: Moment) {
        self.recent.add(what, now);
    }

    /// The recent cases, as texts for people.
    pub(super) fn list(&mut self, now: Moment) -> Vec<String> {
        self.recent.list(now)
    }

    /// The nodes that have had two connections for too long. `now_two` are the nodes that have two
    /// connections now.
    pub(super) fn duplicates(&mut self, now_two: BTreeSet<NodeName>, now: Moment) -> Vec<NodeName> {
        self.duplicates.retain(|node, _| now_two.contains(node));
        for node in now_two {
            self.duplicates.entry(node).or_insert(now);
        }
        self.duplicates
            .iter()
            .filter(|(_, since)| now.since(**since) > DUPLICATE_TIMEOUT)
            .map(|(node, _)| node.clone())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_member_under_its_own_name_counts() {
        let suffix = StandbyNameSuffix::of("0123456789abcdef");
        let n2: NodeName = "n2".parse().unwrap();
        let name = suffix.name(&n2);
        assert_eq!(name, "n2_0123456789abcdef");
        assert_eq!(suffix.classify(REPLICATION_ROLE, &name), ReplicationClient::Member(n2.clone()));
        assert_eq!(suffix.classify("tool", &name), ReplicationClient::Unauthorized(n2.clone()));
        assert_eq!(suffix.classify("tool", &name.to_uppercase()), ReplicationClient::Unauthorized(n2));
        assert_eq!(suffix.classify("tool", "n2"), ReplicationClient::Other);
        assert_eq!(suffix.classify(REPLICATION_ROLE, "n2"), ReplicationClient::Outdated);
        assert_eq!(suffix.classify(REPLICATION_ROLE, "n2_0123456789abcdee"), ReplicationClient::Outdated);
        assert_eq!(suffix.classify(REPLICATION_ROLE, "trine_clone"), ReplicationClient::Other);
    }

    #[test]
    fn the_suffix_stays_the_same() {
        let dir = tempfile::tempdir().unwrap();
        let first = StandbyNameSuffix::load(dir.path()).unwrap();
        assert_eq!(StandbyNameSuffix::load(dir.path()).unwrap(), first);
        fs::write(dir.path().join("standby-names"), "damaged").unwrap();
        assert_ne!(StandbyNameSuffix::load(dir.path()).unwrap(), first);
    }

    #[test]
    fn a_node_with_two_connections_is_reported_when_both_stay() {
        let mut receivers = UnauthorizedReceivers::default();
        let at = |s: u64| Moment::from_nanos(s * 1_000_000_000);
        let n2 = || BTreeSet::from(["n2".parse().unwrap()]);
        assert!(receivers.duplicates(n2(), at(100)).is_empty());
        assert!(
            receivers.duplicates(n2(), at(105)).is_empty(),
            "the older one is about to be noticed as gone"
        );
        assert_eq!(receivers.duplicates(n2(), at(113)).len(), 1);
        assert!(receivers.duplicates(BTreeSet::new(), at(114)).is_empty());
        assert!(receivers.duplicates(n2(), at(115)).is_empty());
    }
}
