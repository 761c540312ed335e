//! Applies the cluster's rules for clients, so that a replica admits nobody whom the nodes refuse, and
//! the database's parameters, so that it gives the same results.

use std::time::Duration;

use tokio::time::sleep;
use trine_config::{ClientTls, Config, PARAMETERS, StoreConfig, load_store_keys};
use trine_platform::error_chain;
use trine_protocol::{NodeSpecification, Values};
use trine_store::{AccessRules, PrimarySettings, Store, StoreError};

use crate::ReplicaError;

/// The time between two looks at the rules.
const CHECK_INTERVAL: Duration = Duration::from_secs(15);
/// The same, while the replica waits for the first rules.
const WAIT_INTERVAL: Duration = Duration::from_secs(1);

/// Parts of the names of parameters that suit the machine of a node, or concern its archive.
const OF_NODE: [&str; 9] = [
    "archive_",
    "buffer",
    "cache_size",
    "dedicated_server",
    "huge_page",
    "log_file_size",
    "redo_log",
    "wal_size",
    "work_mem",
];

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

/// Adds the primary's parameters to the replica's own, which count first. Those in the primary's file come
/// without its sizes, and without what no specification may have: its paths and programs.
#[must_use]
pub fn inherited_parameters(own: &Config, primary: PrimarySettings) -> Values {
    let plain = |name: &str| name.to_ascii_lowercase().replace('-', "_");
    // A string of JSON is one of TOML.
    let mut values: Values = (primary.parameters.into_iter())
        .filter(|(name, _)| !OF_NODE.iter().any(|part| plain(name).contains(part)))
        .map(|(name, value)| (format!("{PARAMETERS}{name}"), serde_json::Value::from(value).to_string()))
        .collect();
    values.extend(primary.specification.unwrap_or_default().values);
    let mut parameters = Values::new();
    for value in values.into_iter().filter(|(key, _)| key.starts_with(PARAMETERS)) {
        let alone = NodeSpecification { values: [value].into(), ..Default::default() };
        parameters.extend(own.with_specification(&alone).into_iter().flat_map(|with| with.engine.parameters));
    }
    parameters.retain(|name, _| own.engine.parameters.keys().all(|own| plain(own) != plain(name)));
    parameters.extend(own.engine.parameters.clone());
    parameters
}

/// Returns when the store has other rules than `applied`, or settings of which `is_new` holds.
pub(crate) async fn wait_for_change(
    mut store: Store,
    config: &StoreConfig,
    applied: Option<&AccessRules>,
    is_new: impl Fn(PrimarySettings) -> bool,
) -> ReplicaError {
    loop {
        sleep(if applied.is_some() { CHECK_INTERVAL } else { WAIT_INTERVAL }).await;
        match store.settings_at(u64::MAX).await {
            Ok(Some(newest)) => {
                let rules = AccessRules { hba: newest.hba.clone(), requires_tls: newest.requires_tls };
                if Some(&rules) != applied || is_new(newest) {
                    return ReplicaError::AccessChanged;
                }
            }
            Err(error) if error.is_damage() => {
                tracing::warn!(error = error_chain(&error), "can't read the cluster's rules for clients");
                if matches!(error, StoreError::WrongKey { .. }) {
                    store = reopen(&store, config).await.unwrap_or(store);
                }
            }
            // The follower reports a store that fails.
            Ok(None) | Err(_) => {}
        }
    }
}

/// Opens the same series with the keys that the key file has now.
pub(crate) async fn reopen(store: &Store, config: &StoreConfig) -> Result<Store, ReplicaError> {
    let keys = load_store_keys(&config.key_file)?;
    Ok(Store::open(config.url.bucket()?, &store.descriptor().series, keys).await?)
}
