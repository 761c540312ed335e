//! Keeps the sets of secrets on this node's disk, and passes them between the nodes.
//!
//! # Invariants
//! - A majority of the voters has a set on disk before consensus names it.
//! - A set is in the history before it is in `secrets.toml`, so no crash loses a password of the database.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use trine_config::{SECRETS_FILE, Secrets};
use trine_platform::error_chain;
use trine_transport::Peers;

use super::state::{SecretHistory, SecretSet, SecretSetId};
use super::{Context, read_json, write};

const HISTORY_FILE: &str = "secrets-history.json";

/// How long another node may take to read or store a set.
pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn read_history(dir: &Path) -> Result<SecretHistory, String> {
    read_json(&dir.join(HISTORY_FILE)).map(Option::unwrap_or_default)
}

/// Stores a set that consensus may come to name.
pub(crate) async fn offer(node: &Context, set: SecretSet) -> Result<(), String> {
    let mut history = node.known.history.lock().await;
    if set.id.serial <= history.serial() {
        return Err(format!("{} has newer secrets", node.me()));
    }
    if history.find(set.id).is_none() {
        let mut new = history.clone();
        new.offered.push(set);
        *history = save(node, new).await?;
    }
    Ok(())
}

async fn save(node: &Context, history: SecretHistory) -> Result<SecretHistory, String> {
    let (path, text) = (node.config().dir.join(HISTORY_FILE), serde_json::json!(history).to_string());
    node.host.blocking().run(move || write(&path, &text, 0o600)).await.map(|()| history)
}

/// Brings the set `id` into force, unless this node has a later one. Returns whether it is in force.
pub(super) async fn adopt(node: &Context, id: SecretSetId) -> Result<bool, String> {
    let history = node.known.history.lock().await.clone();
    if id.serial <= history.serial() {
        return Ok(id.serial == history.serial());
    }
    let found = match history.find(id) {
        // The next machine of a group of one inherits the record, and has the secrets from the store.
        // It must still end the grace time of the old password.
        None if node.claim.is_some() => return Ok(true),
        None => fetch(&node.peers, id).await?,
        own => own,
    };
    // The set was lost with a majority of the machines. The earlier one stays until the next rotation.
    let Some(set) = found else { return Ok(false) };
    offer(node, set.clone()).await?;
    let secrets = Secrets { notify: node.secrets().notify.clone(), ..set.secrets.clone() };
    if let Some(claim) = &node.claim {
        claim.store_secrets(secrets.clone()).await.map_err(|e| error_chain(&e))?;
    }
    let (path, mut on_disk) = (node.config().dir.join(SECRETS_FILE), secrets.clone());
    let rewrite = move || {
        // A person may have added to the file since the agent has read it.
        if let Ok(file) = Secrets::load(&path) {
            on_disk.notify = file.notify;
        }
        write(&path, &on_disk.to_text().map_err(|e| error_chain(&e))?, 0o600)
    };
    node.host.blocking().run(rewrite).await?;
    node.secrets.send_replace(Arc::new(secrets));
    let mut history = node.known.history.lock().await;
    let offered = history.offered.iter().filter(|later| later.id.serial > id.serial).cloned().collect();
    *history = save(node, SecretHistory { current: Some(set), offered }).await?;
    Ok(true)
}

/// `None`: every node says that it lacks the set.
pub(crate) async fn fetch(peers: &Peers, id: SecretSetId) -> Result<Option<SecretSet>, String> {
    let ask = |name| async move { peers.call(&name, "secrets/find", &id, CALL_TIMEOUT).await };
    let mut answers: FuturesUnordered<_> = peers.names().into_iter().map(ask).collect();
    let mut outcome = Ok(None);
    while let Some(answer) = answers.next().await {
        match answer {
            Ok(Some(set)) => return Ok(Some(set)),
            Ok(None) => {}
            Err(error) => outcome = Err(format!("can't fetch the newest secrets: {error}")),
        }
    }
    outcome
}
