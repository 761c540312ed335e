//! Applies the cluster's rules for clients, so that a replica admits nobody whom the nodes refuse.

use std::time::Duration;

use tokio::time::sleep;
use trine_config::{ClientTls, Config, StoreConfig, load_store_keys};
use trine_platform::error_chain;
use trine_store::{AccessRules, Store, StoreError};

use crate::ReplicaError;

/// The time between two looks at the rules.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);
/// The same, while the replica waits for the first rules.
const WAIT_INTERVAL: Duration = Duration::from_secs(1);

/// The problem of a replica that has started without rules.
pub(crate) const NO_RULES: &str =
    "the store lacks the cluster's rules for clients: start the cluster, or upgrade trine on its primary";

/// Adds the cluster's rules to the replica's own settings. The first line of `pg_hba.conf` that matches
/// counts, so the cluster's lines come first.
pub fn inherit_access_rules(config: &mut Config, rules: &AccessRules) {
    config.engine.hba.retain(|line| !rules.hba.contains(line));
    config.engine.hba.splice(..0, rules.hba.iter().cloned());
    if rules.requires_tls {
        config.endpoint.tls = ClientTls::Require;
    }
}

/// Returns when the store has other rules than `applied`.
pub(crate) async fn wait_for_change(
    mut store: Store,
    config: &StoreConfig,
    applied: Option<&AccessRules>,
) -> ReplicaError {
    loop {
        sleep(if applied.is_some() { CHECK_INTERVAL } else { WAIT_INTERVAL }).await;
        match store.access_rules().await {
            Ok(Some(rules)) if Some(&rules) != applied => return ReplicaError::AccessChanged,
            Err(error) if error.is_damage() => {
                tracing::warn!(error = error_chain(&error), "can't read the cluster's rules for clients");
                if matches!(error, StoreError::WrongKey { .. }) {
                    store = reopen(&store, config).await.unwrap_or(store);
                }
            }
            // The follower reports a store that fails.
            Ok(_) | Err(_) => {}
        }
    }
}

/// Opens the same series with the keys that the key file has now.
pub(crate) async fn reopen(store: &Store, config: &StoreConfig) -> Result<Store, ReplicaError> {
    let keys = load_store_keys(&config.key_file)?;
    Ok(Store::open(config.url.bucket()?, &store.descriptor().series, keys).await?)
}
