//! What the move from a running server must prove before its promotion, and what a person may overrule.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Site, SiteReport};
use crate::{ClusterState, Record};

/// What people have decided about a move.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct MoveOrders {
    /// How often they have asked for a new comparison.
    pub comparisons: u64,
    /// How often they have given the copy up. Nothing else replaces a copy that the source does not continue.
    pub copies: u64,
    /// The [digest](SourceComparison::digest) of the differences that this promotion accepts.
    pub accepted: Option<String>,
    /// The databases that stay behind.
    pub excluded_databases: Vec<String>,
    /// The database's settings that were chosen for the cluster, so that they may differ.
    pub own_settings: Vec<String>,
}

/// How a cluster compares with the server that it follows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SourceComparison {
    /// The number of the newest request for a comparison that this one answers.
    pub number: u64,
    /// Whether each object and each table has been compared.
    pub is_complete: bool,
    /// The number of the source's tables.
    pub tables: u64,
    /// How many of them are compared.
    pub compared_tables: u64,
    /// How many rows are compared.
    pub compared_rows: u64,
    /// The first of the things that differ, or can't be read.
    pub differences: Vec<String>,
    /// The number of all of them.
    pub difference_count: u64,
    /// Stands for the names of all of them.
    pub digest: String,
    /// What differs in each move, and needs no acceptance.
    pub notes: Vec<String>,
    /// How long the rehearsed steps of a promotion take.
    pub pause_ms: u64,
}

impl SourceComparison {
    /// Whether it allows a promotion that accepts the differences with this digest.
    #[must_use]
    pub fn allows(&self, accepted: Option<&str>) -> bool {
        self.is_complete && (self.difference_count == 0 || accepted == Some(&self.digest))
    }

    /// Its state, for people.
    #[must_use]
    pub fn text(&self) -> String {
        let Self { tables, compared_tables, compared_rows, .. } = self;
        match (self.is_complete, self.differences.first()) {
            (false, _) => {
                format!(
                    "comparing with the source: {compared_tables} of {tables} tables, {compared_rows} rows"
                )
            }
            (true, None) => format!("equal to the source: {tables} tables, {compared_rows} rows"),
            (true, Some(first)) => format!(
                "the cluster differs from the source: {first} (1 of {}). See `trine verify`",
                self.difference_count
            ),
        }
    }
}

/// The old server was seen to take writes after the promotion. This stays until a person removes it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LateWrites {
    /// The cluster that the record is about.
    pub cluster_id: String,
    /// What was seen.
    pub text: String,
}

impl Record for LateWrites {
    const KEY: &'static str = "late-writes";
}

impl LateWrites {
    /// The record for the cluster of `state`.
    #[must_use]
    pub fn new(state: &ClusterState, text: String) -> Self {
        Self { cluster_id: state.cluster_id.clone(), text }
    }
}

impl Site {
    /// Why a copy that has got the source's last changes may not lead.
    pub(super) fn disproof(&self, report: &SiteReport) -> Option<String> {
        let is_final = report.reached.is_some_and(|(term, _)| term == self.term) && !self.is_forced;
        match &report.comparison {
            _ if !is_final || self.source.is_physical() => None,
            Some(found) => (!found.allows(self.orders.accepted.as_deref())).then(|| found.text()),
            None => Some("the primary has not compared itself with the source: upgrade it".to_owned()),
        }
    }
}
