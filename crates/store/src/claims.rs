//! The objects of a group of one: its numbered claims, and its secrets. Their content is the caller's.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::{Store, StoreError};

pub(crate) const CLAIMS: &str = "claims";
const SECRETS: &str = "secrets/solo";
/// Empty objects with the numbers of some claims. This folder sorts before the claims.
const SIGNPOSTS: &str = "claims/0-signposts";
/// How many claims lie between two signposts.
const SIGNPOST_DISTANCE: u64 = 16_384;

impl Store {
    /// Creates the claim with this number. `true`: the store has exactly `claim` under this number, perhaps
    /// from an earlier call. `false`: the number belongs to somebody else.
    ///
    /// # Errors
    /// The storage fails. The claim may or may not exist then.
    pub async fn create_claim(&self, number: u64, claim: &impl Serialize) -> Result<bool, StoreError> {
        match self.create_json(&claim_name(number), claim).await {
            Ok(()) => Ok(true),
            // The other writer may have a newer key.
            Err(StoreError::Conflict(_) | StoreError::WrongKey { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// The highest number of a claim, if it is above `after`.
    ///
    /// # Errors
    /// The storage fails.
    pub async fn newest_claim(&self, after: u64) -> Result<Option<u64>, StoreError> {
        // A bucket with versions keeps a marker for each deleted claim, and a listing walks past all of them.
        if after == 0
            && let Some(start) = self.list(SIGNPOSTS, "").await?.pop().and_then(|last| last.name.parse().ok())
            && let Some(newest) = self.newest_listed_claim(start).await?
        {
            return Ok(Some(newest));
        }
        self.newest_listed_claim(after).await
    }

    async fn newest_listed_claim(&self, after: u64) -> Result<Option<u64>, StoreError> {
        let objects = self.list(CLAIMS, &format!("{after:020}")).await?;
        Ok(objects.iter().filter_map(|object| object.name.parse().ok()).max().filter(|last| *last > after))
    }

    /// Reads a claim. `None`: it was deleted.
    ///
    /// # Errors
    /// The claim is damaged or has an unknown key, or the storage fails.
    pub async fn read_claim<T: DeserializeOwned>(&self, number: u64) -> Result<Option<T>, StoreError> {
        match self.read_json(&claim_name(number)).await {
            Err(error) if error.is_missing() => Ok(None),
            read => read.map(Some),
        }
    }

    /// Deletes a claim. Succeeds if there is none.
    ///
    /// # Errors
    /// The storage fails.
    pub async fn delete_claim(&self, number: u64) -> Result<(), StoreError> {
        if number.is_multiple_of(SIGNPOST_DISTANCE) {
            self.create_json(&format!("{SIGNPOSTS}/{number:020}"), &()).await?;
        }
        self.delete(&claim_name(number)).await
    }

    /// Reads the secrets of a group of one. `None`: the store has none.
    ///
    /// # Errors
    /// The object is damaged, or the storage fails.
    pub async fn read_secrets<T: DeserializeOwned>(&self) -> Result<Option<T>, StoreError> {
        match self.read_json(&secrets_name(self.secrets_version().await?)).await {
            Err(error) if error.is_missing() => Ok(None),
            read => read.map(Some),
        }
    }

    /// Stores changed secrets as a new object, so that a crash leaves the earlier ones.
    ///
    /// # Errors
    /// The store has no secrets, somebody else has changed them meanwhile, or the storage fails.
    pub async fn change_secrets<T: Serialize + DeserializeOwned>(
        &self,
        change: impl FnOnce(T) -> T,
    ) -> Result<(), StoreError> {
        let version = self.secrets_version().await?;
        let changed = change(self.read_json(&secrets_name(version)).await?);
        self.create_json(&secrets_name(version.saturating_add(1)), &changed).await
    }

    /// How often the secrets have changed.
    pub(crate) async fn secrets_version(&self) -> Result<u64, StoreError> {
        let objects = self.list("secrets", "").await?;
        Ok(objects.iter().filter_map(|o| o.name.strip_prefix("solo-")?.parse().ok()).max().unwrap_or(0))
    }

    /// Stores `secrets`, unless the store has some. Returns those that the store has afterwards.
    ///
    /// # Errors
    /// The object is damaged, or the storage fails.
    pub async fn create_secrets<T: Serialize + DeserializeOwned>(
        &self,
        secrets: &T,
    ) -> Result<T, StoreError> {
        match self.create_json(SECRETS, secrets).await {
            Ok(()) | Err(StoreError::Conflict(_)) => self.read_json(SECRETS).await,
            Err(error) => Err(error),
        }
    }
}

pub(crate) fn secrets_name(version: u64) -> String {
    if version == 0 { SECRETS.to_owned() } else { format!("{SECRETS}-{version}") }
}

fn claim_name(number: u64) -> String {
    format!("{CLAIMS}/{number:020}")
}
