//! What can be wrong, as data. Decisions read the kind and the fields of a problem, and people its text.

pub(crate) mod released;
mod table;

use serde::{Deserialize, Serialize};

pub(crate) use self::table::Scope;
pub use self::table::{AlarmFacts, AlarmKind};
use crate::NodeName;

/// A problem that a node reports.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "ReportedProblem", from = "released::SentProblem", into = "released::SentProblem")]
pub struct Problem {
    /// Its row in the table.
    pub kind: AlarmKind,
    /// The other node that the problem is about.
    pub other: Option<NodeName>,
    /// One sentence, only for display. It may change while the problem lasts.
    pub text: String,
}

impl Problem {
    /// A problem of the reporting node, or of the cluster.
    pub fn new(kind: AlarmKind, text: impl Into<String>) -> Self {
        Self { kind, other: None, text: text.into() }
    }

    /// A problem with another node.
    pub fn with(other: &NodeName, kind: AlarmKind, text: impl Into<String>) -> Self {
        Self { other: Some(other.clone()), ..Self::new(kind, text) }
    }
}

impl AlarmKind {
    /// Returns the kind of the trouble `id`: [`Other`](Self::Other) if only a later version knows it.
    #[must_use]
    pub fn of(id: &str) -> Self {
        let name = id.split_once('/').map_or(id, |(name, _)| name);
        Self::ALL.iter().copied().find(|kind| kind.facts().id == name).unwrap_or(Self::Other)
    }

    /// Returns the id of such a trouble of one node.
    #[must_use]
    pub fn id_for(self, node: &NodeName) -> String {
        format!("{}/{node}", self.facts().id)
    }

    /// Returns the kinds that say the same more urgently. Beside one of them, this kind is not shown.
    #[must_use]
    pub const fn worse(self) -> &'static [Self] {
        match self {
            Self::DiskFilling => &[Self::DiskNearlyFull, Self::DiskSpace],
            Self::DiskNearlyFull => &[Self::DiskSpace],
            Self::Wraparound => &[Self::WraparoundClose],
            _ => &[],
        }
    }

    /// Returns what a person should do.
    #[must_use]
    pub fn remedy(self, about: Option<&NodeName>) -> String {
        self.facts().remedy.replace("NODE", about.map_or("the node", NodeName::as_str))
    }
}

/// The name of the alarm that no primary can be elected safely.
pub const NO_PRIMARY: &str = AlarmKind::NoPrimary.facts().id;
/// The name of the alarm that an epoch has a primary and its open barrier does not pass. The alarm also
/// allows a node to rebuild a copy that must not be rewound because it is evidence (see
/// [`goal`](crate::goal())).
pub const NOT_OPEN: &str = AlarmKind::NotOpen.facts().id;
/// The name of the alarm that fewer standbys are available than must acknowledge a commit.
pub const TOO_FEW_STANDBYS: &str = AlarmKind::TooFewStandbys.facts().id;
/// The name of the alarm about a database that fails repeatedly.
pub(crate) const DATABASE_FAILS: &str = AlarmKind::DatabaseFails.facts().id;
/// The names of all alarms that the controller raises and clears by itself.
pub const CONTROLLER_ALARMS: [&str; 4] = [NO_PRIMARY, NOT_OPEN, TOO_FEW_STANDBYS, DATABASE_FAILS];
