//! The steps that change the members, and what the state keeps about their machines.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::NodeName;

/// Which machine may use a node's name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Machines {
    /// When a machine last lost each name, in milliseconds since the Unix epoch. Certificates with this name
    /// that were issued earlier are refused.
    pub revoked: BTreeMap<NodeName, u64>,
    /// The members whose machines are to be replaced.
    pub replacing: BTreeSet<NodeName>,
    /// The members between two machines. Neither may act, because two machines with one name could be a part
    /// of two majorities.
    pub vacant: BTreeSet<NodeName>,
}

/// A change of the members that is not safe at every moment.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum MemberStep {
    /// Names the voters of the next epoch. Consensus and the sync rule follow at once.
    SetVoters(BTreeSet<NodeName>),
    /// Ends a membership, and revokes the node's certificates.
    Drop(NodeName),
    /// Revokes the certificates of a machine that is replaced, and leaves its name vacant.
    Retire(NodeName),
    /// The primary's word that it takes nothing from the old machine any more, not even a lease.
    Admit(NodeName),
}

/// The number of votes that so many candidates get. An even number would survive no more failures than the
/// odd number below it.
#[must_use]
pub const fn votes_for(candidates: usize) -> usize {
    match candidates {
        0 => 0,
        1 | 2 => 1,
        3 | 4 => 3,
        _ => 5,
    }
}

/// Text for people.
impl fmt::Display for MemberStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SetVoters(voters) => {
                let names: Vec<&str> = voters.iter().map(NodeName::as_str).collect();
                write!(f, "the voters change to {}", names.join(", "))
            }
            Self::Drop(node) => write!(f, "{node} is removed, and its certificates are revoked"),
            Self::Retire(node) => write!(f, "the certificates of the old machine of {node} are revoked"),
            Self::Admit(node) => write!(f, "the new machine of {node} may join"),
        }
    }
}
