//! The chain of claims with which the sites of one series take turns, and a restore replaces a cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use trine_protocol::{Position, SiteClaim, Values};

use crate::{RetentionPolicy, Store, StoreError};

pub(crate) const SITES: &str = "sites";
pub(crate) const VISITS: &str = "sites/visits";

/// What a site needs to use the data of the one that leads.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, derive_more::Debug)]
#[debug("SiteAccess(…)")] // Shows no secret.
pub struct SiteAccess {
    /// The identity of the data.
    pub identity: u64,
    /// The password of the cluster's own accounts.
    pub superuser: String,
    /// The others that a copy may have.
    pub other_superusers: Vec<String>,
    /// The password of `app`.
    pub app: String,
    /// The holder's settings. Empty: it runs an older version.
    #[serde(default, skip_serializing_if = "Values::is_empty")]
    pub settings: Values,
}

impl SiteAccess {
    /// The settings that say how long backups stay.
    pub const RETENTION: [&str; 4] =
        ["store.retention_days", "store.keep_daily", "store.keep_weekly", "store.keep_monthly"];

    /// The policy that keeps what `own` keeps, and what the holder keeps.
    #[must_use]
    pub fn retention_with(&self, own: RetentionPolicy) -> RetentionPolicy {
        let number =
            |key: &str| self.settings.get(key).and_then(|value| value.parse::<u16>().ok()).unwrap_or(0);
        let [days, daily, weekly, monthly] = Self::RETENTION.map(number);
        RetentionPolicy {
            window: own.window.max(Duration::from_secs(u64::from(days) * 86_400)),
            daily: own.daily.max(daily.into()),
            weekly: own.weekly.max(weekly.into()),
            monthly: own.monthly.max(monthly.into()),
        }
    }
}

/// A claim as it is in the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredClaim {
    /// Its place in the chain, from 1 on.
    pub number: u64,
    /// The claim.
    pub claim: SiteClaim,
    /// The passwords in force.
    pub access: SiteAccess,
}

impl StoredClaim {
    /// Whether the cluster has allowed other sites. Otherwise the chain has begun with a replacement.
    #[must_use]
    pub fn has_sites(&self) -> bool {
        self.access != SiteAccess::default()
    }
}

/// The end of the chain.
#[derive(Debug, Default)]
pub struct SiteChain {
    /// The newest claim that was read.
    pub newest: Option<StoredClaim>,
    /// The number of the last claim, or 0.
    pub last: u64,
    /// Why the last claim can't be read, although it exists.
    pub unreadable: Option<StoreError>,
}

/// What a following site tells the holder. A holder that reads this would read that site's claim, too.
/// A replaced cluster answers the restore in the same way.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteVisit {
    /// The cluster's name.
    pub cluster: String,
    /// The term of the newest claim that it has read.
    pub term: u64,
    /// Whether this claim is a release.
    pub is_released: bool,
    /// Its settings.
    pub settings: Values,
    /// Whether the claim is that of a restore, and this cluster is about to ship the rest of its log.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_replaced: bool,
    /// Where that log has ended. The store has it up to there, and no later commit is acknowledged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end: Option<Position>,
}

impl Store {
    /// The newest claim. With one that is `known`, this takes a single request. `None`: the series has no
    /// sites.
    ///
    /// # Errors
    /// The claim is damaged, or the storage fails.
    pub async fn newest_site_claim(
        &self,
        known: Option<StoredClaim>,
    ) -> Result<Option<StoredClaim>, StoreError> {
        let chain = self.site_chain(known).await?;
        chain.unreadable.map_or(Ok(chain.newest), Err)
    }

    /// Like [`newest_site_claim`](Self::newest_site_claim), but spares the listing if a bucket lacks the
    /// first claim. A listing costs a dozen reads.
    ///
    /// # Errors
    /// The same.
    pub async fn poll_site_claim(
        &self,
        known: Option<StoredClaim>,
    ) -> Result<Option<StoredClaim>, StoreError> {
        if known.is_none() && !self.bucket().may_vanish() {
            match self.read_raw(&name(1), None).await {
                Err(error) if error.is_missing() => return Ok(None),
                read => read?,
            };
        }
        self.newest_site_claim(known).await
    }

    /// Like [`newest_site_claim`](Self::newest_site_claim), but tells a claim that can't be read from an
    /// outage.
    ///
    /// # Errors
    /// The storage fails.
    pub async fn site_chain(&self, known: Option<StoredClaim>) -> Result<SiteChain, StoreError> {
        let last = known.as_ref().map_or(0, |known| known.number);
        // NFS remembers for a minute that a name is missing, but checks a directory that is opened.
        let is_directory = self.bucket().may_vanish();
        let listed = if known.is_none() || is_directory { self.last_site_claim(last).await? } else { 0 };
        let (mut chain, mut number) =
            (SiteChain { newest: known, last, unreadable: None }, listed.max(last + 1));
        // The listing of a bucket may be old.
        while !is_directory || number <= listed {
            let read = match self.read_json(&name(number)).await {
                Err(error) if error.is_missing() && number > listed => break,
                Err(error) if error.is_missing() => return Err(error),
                Err(error) if !error.is_damage() => {
                    if self.last_site_claim(number - 1).await? < number {
                        return Err(error);
                    }
                    // The rights may be wrong for this object alone.
                    let again = self.read_json(&name(number)).await;
                    self.check_present().await?;
                    again
                }
                read => read,
            };
            match read {
                Ok(claim) => (chain.newest, chain.unreadable) = (Some(claim), None),
                Err(error) => chain.unreadable = Some(error),
            }
            (chain.last, number) = (number, number + 1);
        }
        self.check_not_vanished().await.map(|()| chain)
    }

    /// The highest listed number after `known`, or 0.
    async fn last_site_claim(&self, known: u64) -> Result<u64, StoreError> {
        let listed = self.list(SITES, &format!("{known:020}")).await?;
        Ok(listed.iter().filter_map(|object| object.name.parse().ok()).max().unwrap_or(0))
    }

    /// Writes a claim again that the storage has lost.
    ///
    /// # Errors
    /// Another claim has its place, or the storage fails.
    pub async fn put_back_site_claim(&self, lost: &StoredClaim) -> Result<(), StoreError> {
        self.create_json(&name(lost.number), lost).await
    }

    /// Adds a claim after the number `last`, and returns it. `None`: another claim has got this place.
    ///
    /// # Errors
    /// The storage fails. The claim may or may not exist then.
    pub async fn add_site_claim(
        &self,
        last: u64,
        claim: SiteClaim,
        access: SiteAccess,
    ) -> Result<Option<StoredClaim>, StoreError> {
        let stored = StoredClaim { number: last + 1, claim, access };
        match self.create_json(&name(stored.number), &stored).await {
            Err(StoreError::Conflict(_)) => Ok(None),
            created => created.map(|()| Some(stored)),
        }
    }

    /// Adds the claim that `next` puts after the newest one, until it has none. Does so in each chain that
    /// the cluster of this series may watch: it may have begun another series, or have left a shared one.
    ///
    /// # Errors
    /// The storage fails, or a series of this cluster needs another key.
    pub async fn claim_cluster(
        &self,
        next: impl Fn(Option<&SiteClaim>) -> Option<SiteClaim>,
    ) -> Result<(), StoreError> {
        let own = &self.descriptor().series;
        let others =
            self.all_series().await?.into_iter().map(|other| other.series).filter(|other| other != own);
        for series in others.chain([own.clone()]) {
            let is_kin = series.split('.').next() == own.split('.').next();
            let read = async {
                let store = self.open_other(&series).await?;
                Ok((store.newest_site_claim(None).await?, store))
            };
            let (mut newest, store) = match read.await {
                // It is another cluster's.
                Err(
                    StoreError::WrongKey { .. } | StoreError::NewerFormat(_) | StoreError::Damaged { .. },
                ) if !is_kin => continue,
                read => read?,
            };
            let is_watched = |c: &StoredClaim| c.claim.is_of(own) || is_kin && c.claim.is_restore;
            while (series == *own || newest.as_ref().map_or(is_kin, is_watched))
                && let Some(claim) = next(newest.as_ref().map(|newest| &newest.claim))
            {
                // A site stops for a claim that it can't read, and its passwords need the newest key.
                let has_sites = newest.as_ref().is_some_and(StoredClaim::has_sites);
                let writer = if has_sites { store.clone() } else { store.with_first_key() };
                let (last, access) =
                    newest.as_ref().map(|c| (c.number, c.access.clone())).unwrap_or_default();
                newest = match writer.add_site_claim(last, claim, access).await? {
                    None => store.newest_site_claim(newest).await?,
                    added => added,
                };
            }
        }
        Ok(())
    }

    /// The newest visit of each cluster, by its id, with its number. `None`: this one can't be read.
    ///
    /// # Errors
    /// The storage fails.
    pub async fn site_visits(&self) -> Result<BTreeMap<String, (u64, Option<SiteVisit>)>, StoreError> {
        let parse = |name: &str| {
            name.split_once('/').and_then(|(id, n)| Some((id.to_owned(), (n.parse().ok()?, None))))
        };
        let mut visits: BTreeMap<_, _> =
            self.list(VISITS, "").await?.iter().filter_map(|object| parse(&object.name)).collect();
        for (id, (number, visit)) in &mut visits {
            match self.read_json(&visit_name(id, *number)).await {
                Err(error) if error.is_damage() => {}
                read => *visit = Some(read?),
            }
        }
        Ok(visits)
    }

    /// What the replaced cluster has answered, if the newest claim is that of a restore.
    ///
    /// # Errors
    /// This claim is damaged, or the storage fails.
    pub async fn answer_to_restore(&self) -> Result<Option<SiteVisit>, StoreError> {
        let term = self.newest_site_claim(None).await?.map(|newest| newest.claim.term);
        let mut visits = self.site_visits().await?.into_values().filter_map(|(_, visit)| visit);
        Ok(visits.find(|visit| visit.is_replaced && Some(visit.term) == term))
    }

    /// Makes `visit` the newest one of this cluster.
    ///
    /// # Errors
    /// The storage fails.
    pub async fn add_site_visit(&self, cluster_id: &str, visit: &SiteVisit) -> Result<(), StoreError> {
        let (number, newest) = self.site_visits().await?.remove(cluster_id).unwrap_or_default();
        let progress = |visit: &SiteVisit| (visit.term, visit.is_released, visit.end);
        if newest.is_some_and(|newest| newest == *visit || progress(&newest) > progress(visit)) {
            return Ok(());
        }
        self.create_json(&visit_name(cluster_id, number + 1), visit).await
    }
}

fn name(number: u64) -> String {
    format!("{SITES}/{number:020}")
}

fn visit_name(cluster_id: &str, number: u64) -> String {
    format!("{VISITS}/{cluster_id}/{number:010}")
}
