//! A cluster that follows a source and is then promoted: a second site, or the move from a running server.
//!
//! Each cluster keeps a [`Site`] in its consensus. Sites share no consensus, so they take turns through a
//! chain of [`SiteClaim`]s in their store, in which each number can be created only once.
//!
//! # Invariants
//! - A site elects a primary only in its own term, and releases the term only after its last primary has
//!   stopped. So without force, no two sites take writes.
//! - An epoch is in a claim before its log is in the store, and each term begins above these epochs. So the
//!   sites share one log, in which no number is used twice.
//! - A term's first primary has the log up to the position at which the source has ended.
//! - While a site leads, it makes copies as any cluster does, and only [some old ones](Site::counts) count.

mod departure;
mod moves;
mod replacement;
mod standing;
mod steps;

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use moves::{LateWrites, MoveOrders, SourceComparison};
pub use standing::SiteStanding;
pub use steps::SiteStep;

use crate::{ClusterState, Epoch, Position, Record};

/// Where the data of a cluster comes from while it follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SiteSource {
    /// Each node applies the log that another site ships to their store.
    Store,
    /// Each node is a standby of a PostgreSQL of the same version.
    Streaming,
    /// The primary repeats the binary log of a MariaDB or MySQL.
    Binlog,
    /// The primary subscribes to the tables of a PostgreSQL.
    Subscriptions,
}

impl SiteSource {
    /// Whether the copies have the source's own log, so that no node may write to it.
    #[must_use]
    pub fn is_physical(self) -> bool {
        matches!(self, Self::Store | Self::Streaming)
    }
}

/// How far a cluster is between following and leading.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SiteStage {
    /// It takes the source's changes, and no others.
    Following,
    /// It takes the source's last changes.
    Promoting,
    /// It takes the writes of clients.
    Leading,
    /// Its primary stops, and the store gets the rest of the log.
    Demoting,
    /// Another site was promoted by force, or a restore has taken its place. The copies stay as they are.
    Replaced,
    /// A person has given the move up.
    Cancelled,
}

/// What consensus knows of a cluster's source.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Site {
    /// The cluster that the record is about. A restore in place inherits the record, and ignores it.
    pub cluster_id: String,
    /// The generation of consensus in which the term has begun.
    pub generation: u64,
    /// The kind of source.
    pub source: SiteSource,
    /// For a store: the series with the log. `None`: the one that a cluster without sites would have.
    pub series: Option<String>,
    /// The stage.
    pub stage: SiteStage,
    /// The term that the cluster has, or last had, or asks for.
    pub term: u64,
    /// Whether a person accepts that the promotion loses data.
    pub is_forced: bool,
    /// The position that a promotion needs.
    pub end: Option<Position>,
    /// In a demotion: the epoch that ends. From a promotion on: the last epoch of the earlier terms.
    pub epoch: Epoch,
    /// How many terms of this cluster have ended.
    pub ended_terms: u64,
    /// The last epoch that it had claimed in the latest of them. Another site may use the later numbers.
    pub claimed: Epoch,
    /// Why the latest promotion or demotion was given up.
    pub failure: Option<String>,
    /// Whether the first claim may not be in the store yet.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_new: bool,
    /// Each epoch of the present term is higher than this one, and no earlier epoch is.
    #[serde(default, skip_serializing_if = "is_default")]
    pub began: Option<Epoch>,
    /// After a departure from the shared log: the series that still has the claims.
    #[serde(default, skip_serializing_if = "is_default")]
    pub shared: Option<String>,
    /// In a promotion that departs: the series that gets the log afterwards.
    #[serde(default, skip_serializing_if = "is_default")]
    pub next_series: Option<String>,
    /// Whether this promotion uses the copies as they are.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ignores_store: bool,
    /// A person has overruled the claims up to this number, which can't be read.
    #[serde(default, skip_serializing_if = "is_default")]
    pub overruled: u64,
    /// If a departure has chosen a copy that was not checked: after how many terms it last was.
    #[serde(default, skip_serializing_if = "is_default")]
    pub lineage: Option<u64>,
    /// Whether the site has taken over from a version that does not say how long backups stay.
    #[serde(default, skip_serializing_if = "is_default")]
    pub lacks_retention: bool,
    /// While it is replaced: whether a restore has done this.
    #[serde(default, skip_serializing_if = "is_default")]
    pub by_restore: bool,
    /// For the move from a server.
    #[serde(default, skip_serializing_if = "is_default")]
    pub orders: MoveOrders,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Record for Site {
    const KEY: &'static str = "site";
}

/// One link of the chain in the store. The newest one says which site may write.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SiteClaim {
    /// Counts the promotions.
    pub term: u64,
    /// The id of the cluster that has the term.
    pub holder: String,
    /// Its name.
    pub cluster: String,
    /// Whether the term has begun without a release of the one before.
    pub is_forced: bool,
    /// The last epoch that was claimed before this term.
    pub after: Epoch,
    /// The last epoch that is claimed.
    pub epoch: Epoch,
    /// Where the holder's log has ended, if it has released the term. The store has the log up to there.
    pub end: Option<Position>,
    /// The names of the storage into which the holder has written this. Empty: it runs an older version.
    #[serde(default, skip_serializing_if = "is_default")]
    pub storage: Vec<String>,
    /// In a release: the ids of the clusters whose answers to it the holder has read in its own storage.
    #[serde(default, skip_serializing_if = "is_default")]
    pub heirs: BTreeSet<String>,
    /// Whether the holder is a restore, which has a log of its own.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_restore: bool,
}

/// What a node knows of the source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct SiteReport {
    /// The term that a node of this cluster has seen in the store since all of them last started.
    pub confirmed: Option<u64>,
    /// Whether the first copy is complete.
    pub is_ready: bool,
    /// The copy has all that the source had at this time, in milliseconds since the Unix epoch.
    pub fresh_ms: Option<u64>,
    /// The time of the newest log in the store, in the same unit.
    pub newest_log_ms: Option<u64>,
    /// How much log the source keeps.
    pub kept_bytes: Option<u64>,
    /// How far the first copy is, for people.
    pub progress: Option<String>,
    /// What fails.
    pub problem: Option<String>,
    /// What a person has to do before a promotion.
    pub obstacle: Option<String>,
    /// The term for which the copy has got all of the source's changes, and its position then.
    pub reached: Option<(u64, Position)>,
    /// The term whose promotion or demotion the obstacle ends.
    pub refused: Option<u64>,
    /// Whether nothing of the move is left on the source.
    pub is_clean: bool,
    /// After how many ended terms the copy was last checked. `None`: the node runs an older version.
    pub checked: Option<u64>,
    /// A term, and the number of the newest claim that a node has found to be this cluster's in it.
    pub owned: Option<(u64, u64)>,
    /// The present term, and the number of the newest claim, if this node can't read it.
    pub unreadable: Option<(u64, u64)>,
    /// How the copy compares with a server whose rows it repeats.
    #[serde(skip_serializing_if = "is_default")]
    pub comparison: Option<SourceComparison>,
}

impl Site {
    /// The record of a new cluster that follows.
    #[must_use]
    pub fn following(cluster_id: String, source: SiteSource, series: Option<String>) -> Self {
        Self {
            cluster_id,
            generation: 0,
            source,
            series,
            stage: SiteStage::Following,
            term: 0,
            is_forced: false,
            end: None,
            epoch: Epoch::ZERO,
            ended_terms: 0,
            claimed: Epoch::ZERO,
            failure: None,
            is_new: false,
            began: None,
            shared: None,
            next_series: None,
            ignores_store: false,
            overruled: 0,
            lineage: None,
            lacks_retention: false,
            by_restore: false,
            orders: MoveOrders::default(),
        }
    }

    /// The record of a cluster that lets other sites follow its `series`.
    #[must_use]
    pub fn first(state: &ClusterState, series: String) -> Self {
        let new = Self::following(state.cluster_id.clone(), SiteSource::Store, Some(series));
        // The nodes remember terms and checks from before a departure.
        let new = state.site().map_or(new.clone(), |old| Self {
            series: new.series,
            term: old.term + 1,
            shared: None,
            overruled: 0,
            ..old
        });
        Self { generation: state.generation, stage: SiteStage::Leading, is_new: true, ..new }
    }

    /// The same record in another stage.
    #[must_use]
    pub fn in_stage(&self, stage: SiteStage) -> Self {
        Self { stage, ..self.clone() }
    }

    /// Whether the cluster must elect no primary.
    #[must_use]
    pub fn holds_elections(&self) -> bool {
        self.source.is_physical() && self.stage != SiteStage::Leading
    }

    /// Whether the endpoints may lead to a primary. That of a demotion stops by itself.
    #[must_use]
    pub fn admits_writers(&self) -> bool {
        matches!(self.stage, SiteStage::Leading | SiteStage::Demoting)
    }

    /// Whether `claim` says that this cluster's term lasts.
    #[must_use]
    pub fn owns(&self, claim: &SiteClaim) -> bool {
        claim.term == self.term && claim.is_of(&self.cluster_id) && claim.end.is_none()
    }

    /// Whether `claim` says that another site has come after this cluster's term.
    #[must_use]
    pub fn is_overtaken_by(&self, claim: &SiteClaim) -> bool {
        claim.term >= self.term && !claim.is_of(&self.cluster_id)
    }

    /// Whether a copy may have an epoch whose number means something else in the shared log. `checked` is the
    /// number of ended terms after which the copy was last found to be a part of that log.
    #[must_use]
    pub fn has_foreign_epochs(&self, checked: u64, newest: Epoch) -> bool {
        checked < self.ended_terms && (checked + 1 < self.ended_terms || newest > self.claimed)
    }

    /// Whether a copy takes part in the elections and the replication of a site that leads. The arguments are
    /// those of [`has_foreign_epochs`](Self::has_foreign_epochs). Any other copy is as good as missing.
    #[must_use]
    pub fn counts(&self, checked: u64, newest: Epoch) -> bool {
        !self.has_foreign_epochs(checked, newest)
            || self.began.is_some_and(|began| newest > began)
            || self.lineage == Some(checked)
    }

    /// What the cluster does, for people.
    #[must_use]
    pub fn text(&self) -> &'static str {
        match (self.stage, self.source) {
            (SiteStage::Following, SiteSource::Store) => "this site follows another, and takes no writes",
            (SiteStage::Following, _) => "the cluster follows a server, and takes no writes",
            (SiteStage::Promoting, _) => "the cluster is being promoted",
            (SiteStage::Leading, _) if self.shared.is_some() => {
                "this site leads with a log of its own: for a second site, run `trine follow --allow`"
            }
            (SiteStage::Leading, SiteSource::Store) => "this site leads, and others may follow it",
            (SiteStage::Leading, _) => "the cluster is promoted, and cleans up after the move",
            (SiteStage::Demoting, _) => "this site is being demoted",
            (SiteStage::Replaced, _) if self.by_restore => {
                "a restore has replaced this cluster, so it takes no writes, and keeps its data: see \"Undo \
                 a replacement\" in docs/restore.md"
            }
            (SiteStage::Replaced, _) => {
                "another site was promoted, so this one has stopped: rescue what only it has, then run \
                 `trine \
                 follow`"
            }
            (SiteStage::Cancelled, _) => "the move is cancelled, and the cluster takes no writes",
        }
    }
}

impl ClusterState {
    /// Returns the record of the source. `None`: the cluster has no source, and no other site.
    #[must_use]
    pub fn site(&self) -> Option<Site> {
        // A reformed group may use the number of an epoch again, so it leaves the shared log. An older
        // version does not record this.
        let has_left = |site: &Site| site.stage == SiteStage::Leading && site.generation != self.generation;
        Site::of(self).filter(|site| site.cluster_id == self.cluster_id && !has_left(site))
    }

    /// Whether the cluster must elect no primary, because of its source.
    #[must_use]
    pub fn holds_elections(&self) -> bool {
        self.site().is_some_and(|site| site.holds_elections())
    }
}
