//! What a primary remembers of the DDL in its log.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use trine_protocol::NodeName;

/// The words of some names of tables. Other tables may match, too.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TableWords {
    pub(crate) words: BTreeSet<String>,
    /// A statement could not be read.
    pub(crate) is_any: bool,
}

impl TableWords {
    pub(crate) fn matches(&self, table: &str) -> bool {
        self.is_any || words(table).all(|word| self.words.contains(&word))
    }
}

/// How far the log is read, and what was found in it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DdlScan {
    /// The last transaction that was read, and the file and the offset of its end.
    pub(crate) last: u64,
    pub(crate) place: Option<(PathBuf, u64)>,
    /// The transaction before the first DDL, and the last DDL.
    pub(crate) found: Option<(u64, u64)>,
    /// The tables that were created or altered, and those that were altered.
    pub(crate) defined: TableWords,
    pub(crate) altered: TableWords,
}

pub(crate) fn words(text: &str) -> impl Iterator<Item = String> {
    let parts = text.split(|c: char| !c.is_alphanumeric() && c != '_' && c != '$');
    parts.filter(|word| !word.is_empty()).map(str::to_lowercase)
}

/// What a primary knows about the results of its DDL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DdlState {
    pub(crate) scan: DdlScan,
    /// The last DDL for which a comparison has ended.
    pub(crate) checked: u64,
    pub(crate) equal: BTreeSet<NodeName>,
    pub(crate) differing: BTreeMap<NodeName, String>,
    /// The standbys that were too far behind for a comparison, and have not had one since.
    pub(crate) pending: BTreeSet<NodeName>,
}

impl DdlState {
    pub(crate) fn is_unchecked(&self) -> bool {
        self.scan.found.is_some_and(|(_, last)| last > self.checked)
    }
}
