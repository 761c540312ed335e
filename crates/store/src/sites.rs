//! The chain of claims with which the sites of one series take turns.

use std::fmt;

use serde::{Deserialize, Serialize};
use trine_protocol::SiteClaim;

use crate::{Store, StoreError};

pub(crate) const SITES: &str = "sites";

/// What a site needs to use the data of the one that leads.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SiteAccess {
    /// The identity of the data.
    pub identity: u64,
    /// The password of the cluster's own accounts.
    pub superuser: String,
    /// The others that a copy may have.
    pub other_superusers: Vec<String>,
    /// The password of `app`.
    pub app: String,
}

/// Shows no secret.
impl fmt::Debug for SiteAccess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SiteAccess(…)")
    }
}

/// A claim as it is in the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StoredClaim {
    /// Its place in the chain, from 1 on.
    pub number: u64,
    /// The claim.
    pub claim: SiteClaim,
    /// The passwords in force.
    pub access: SiteAccess,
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
        let mut number = match &known {
            Some(known) => known.number + 1,
            None => self.list(SITES, "").await?.iter().filter_map(|o| o.name.parse().ok()).max().unwrap_or(1),
        };
        // A listing may be old.
        let mut newest = known;
        loop {
            match self.read_json(&name(number)).await {
                Err(error) if error.is_missing() => return Ok(newest),
                read => (newest, number) = (Some(read?), number + 1),
            }
        }
    }

    /// Writes a claim again that the storage has lost.
    ///
    /// # Errors
    /// Another claim has its place, or the storage fails.
    pub async fn put_back_site_claim(&self, lost: &StoredClaim) -> Result<(), StoreError> {
        self.create_json(&name(lost.number), lost).await
    }

    /// Adds a claim after `newest`. Does nothing if another claim has got this place.
    ///
    /// # Errors
    /// The storage fails. The claim may or may not exist then.
    pub async fn add_site_claim(
        &self,
        newest: Option<&StoredClaim>,
        claim: SiteClaim,
        access: SiteAccess,
    ) -> Result<(), StoreError> {
        let number = newest.map_or(1, |newest| newest.number + 1);
        match self.create_json(&name(number), &StoredClaim { number, claim, access }).await {
            Err(StoreError::Conflict(_)) => Ok(()),
            created => created,
        }
    }
}

fn name(number: u64) -> String {
    format!("{SITES}/{number:020}")
}
