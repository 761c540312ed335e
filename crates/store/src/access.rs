//! The cluster's rules for clients, which its read replicas apply, too.

use serde::{Deserialize, Serialize};
use trine_protocol::Epoch;

use crate::{Store, StoreError};

const ACCESS: &str = "access";

/// The settings of a node that keep clients out. The accounts and their passwords are in the data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessRules {
    /// The lines of `engine.hba`.
    pub hba: Vec<String>,
    /// Whether clients without TLS are refused.
    pub requires_tls: bool,
}

impl Store {
    /// The rules that the newest primary has published. `None`: no primary has done so.
    ///
    /// # Errors
    /// The newest rules can't be read. Older ones may be weaker, so they never count instead.
    pub async fn access_rules(&self) -> Result<Option<AccessRules>, StoreError> {
        let Some(version) = self.newest_access_version().await? else { return Ok(None) };
        self.read_json(&object_name(version)).await.map(Some)
    }

    /// Makes `rules` the newest rules, unless the primary of a later epoch has published some. Writes nothing
    /// if the store has these rules already.
    ///
    /// # Errors
    /// The storage fails, or the rules of a later epoch can't be read. No replica starts while they exist.
    pub async fn publish_access_rules(&self, epoch: Epoch, rules: &AccessRules) -> Result<(), StoreError> {
        let mut number = 0;
        if let Some(newest) = self.newest_access_version().await? {
            let is_later = newest.0 > epoch;
            match self.read_json::<AccessRules>(&object_name(newest)).await {
                Ok(found) if is_later || found == *rules => return Ok(()),
                Err(error) if is_later || !error.is_damage() => return Err(error),
                _ => number = newest.1.saturating_add(1),
            }
        }
        self.create_json(&object_name((epoch, number)), rules).await
    }

    /// The epoch and the number in the name of the newest rules.
    async fn newest_access_version(&self) -> Result<Option<(Epoch, u64)>, StoreError> {
        let parse = |name: &str| {
            let (epoch, number) = name.split_once('-')?;
            Some((Epoch(epoch.parse().ok()?), number.parse().ok()?))
        };
        Ok(self.list(ACCESS, "").await?.iter().filter_map(|object| parse(&object.name)).max())
    }
}

fn object_name((epoch, number): (Epoch, u64)) -> String {
    format!("{ACCESS}/{:010}-{number:010}", epoch.0)
}
