//! The cluster's rules for clients and its settings, for read replicas and restores.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use trine_protocol::{Epoch, NodeSpecification};

use crate::{LogReader, Store, StoreError};

const ACCESS: &str = "access";

/// The settings of a node that keep clients out. The accounts and their passwords are in the data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessRules {
    /// The lines of `engine.hba`.
    pub hba: Vec<String>,
    /// Whether clients without TLS are refused.
    pub requires_tls: bool,
}

/// The [`AccessRules`] of a primary, with what a restore needs of its other settings. They are one object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrimarySettings {
    /// The lines of `engine.hba`.
    pub hba: Vec<String>,
    /// Whether clients without TLS are refused.
    pub requires_tls: bool,
    /// The offset of the log from which these settings count. `None`: only the rules for clients are known.
    pub since: Option<u64>,
    /// `engine.bin_dir`.
    pub bin_dir: Option<String>,
    /// `[engine.parameters]`.
    #[serde(default)]
    pub parameters: BTreeMap<String, String>,
    /// The settings of `alter system`.
    #[serde(default)]
    pub altered: BTreeMap<String, String>,
    /// The settled revision of the cluster specification. The other fields contain its effects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub specification: Option<NodeSpecification>,
}

impl LogReader {
    /// The store that the log is in.
    #[must_use]
    pub fn store(&self) -> &Store {
        &self.source.0
    }
}

impl Store {
    /// The settings at this offset of the log, or else the oldest ones. The rules for clients are always the
    /// newest. `None`: no primary has published any.
    ///
    /// # Errors
    /// The storage fails, or the settings can't be read.
    pub async fn settings_at(&self, offset: u64) -> Result<Option<PrimarySettings>, StoreError> {
        let mut versions = self.access_versions().await?;
        let Some(newest) = versions.pop() else { return Ok(None) };
        let mut found: PrimarySettings = self.read_json(&object_name(newest)).await?;
        while let Some(version) = versions.pop().filter(|_| found.since > Some(offset)) {
            match self.read_json::<PrimarySettings>(&object_name(version)).await {
                Ok(mut older) if older.since.is_some() => {
                    // The older values must not override the newest rules.
                    if let Some(old) = &mut older.specification {
                        let is_rule = |key: &str| matches!(key, "engine.hba" | "endpoint.tls");
                        let newest = found.specification.unwrap_or_default().values;
                        old.values.retain(|key, _| !is_rule(key));
                        old.values.extend(newest.into_iter().filter(|(key, _)| is_rule(key)));
                    }
                    found = PrimarySettings { hba: found.hba, requires_tls: found.requires_tls, ..older };
                }
                Err(error) if !error.is_damage() => return Err(error),
                _ => break,
            }
        }
        Ok(Some(found))
    }

    /// The specification that the newest primary has published. It is empty if there is none.
    ///
    /// # Errors
    /// The storage fails, or the newest settings can't be read.
    pub async fn specification(&self) -> Result<NodeSpecification, StoreError> {
        Ok(self.settings_at(u64::MAX).await?.and_then(|newest| newest.specification).unwrap_or_default())
    }

    /// The rules that the newest primary has published. `None`: no primary has done so.
    ///
    /// # Errors
    /// The newest rules can't be read. Older ones may be weaker, so they never count instead.
    pub async fn access_rules(&self) -> Result<Option<AccessRules>, StoreError> {
        let Some(version) = self.access_versions().await?.pop() else { return Ok(None) };
        self.read_json(&object_name(version)).await.map(Some)
    }

    /// Makes `settings` the newest, unless the primary of a later epoch has published some. Writes nothing if
    /// the store has them already, so unchanged settings keep their first offset.
    ///
    /// # Errors
    /// The storage fails, or the rules of a later epoch can't be read. No replica starts while they exist.
    pub async fn publish_settings(&self, epoch: Epoch, settings: &PrimarySettings) -> Result<(), StoreError> {
        let is_same = |found: &PrimarySettings| {
            PrimarySettings { since: found.since.and(settings.since), ..found.clone() } == *settings
        };
        let mut number = 0;
        if let Some(newest) = self.access_versions().await?.pop() {
            let is_later = newest.0 > epoch;
            match self.read_json::<PrimarySettings>(&object_name(newest)).await {
                Ok(found) if is_later || is_same(&found) => return Ok(()),
                Err(error) if is_later || !error.is_damage() => return Err(error),
                _ => number = newest.1.saturating_add(1),
            }
        }
        self.create_json(&object_name((epoch, number)), settings).await
    }

    /// The epochs and the numbers in the names of the objects, oldest first.
    async fn access_versions(&self) -> Result<Vec<(Epoch, u64)>, StoreError> {
        let parse = |name: &str| {
            let (epoch, number) = name.split_once('-')?;
            Some((Epoch(epoch.parse().ok()?), number.parse().ok()?))
        };
        let objects = self.list(ACCESS, "").await?;
        let mut versions: Vec<_> = objects.iter().filter_map(|object| parse(&object.name)).collect();
        versions.sort_unstable();
        Ok(versions)
    }
}

fn object_name((epoch, number): (Epoch, u64)) -> String {
    format!("{ACCESS}/{:010}-{number:010}", epoch.0)
}
