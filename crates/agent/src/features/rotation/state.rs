//! The secrets and certificates that this node has, and how far it is with new ones.

use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, Notify, watch};
use trine_api::NodeTlsFiles;
use trine_config::Secrets;
use trine_protocol::{ClusterState, PendingRestart, Record};

#[derive(Default)]
pub(crate) struct RotationState {
    /// Locked while its file is written.
    pub(crate) history: Mutex<SecretHistory>,
    /// Locked while `tls/` is read or written.
    pub(crate) tls_lock: Mutex<()>,
    /// The certificates that the agent uses.
    pub(crate) tls: watch::Sender<NodeTlsFiles>,
    /// The certificates that the database has got.
    pub(crate) database_tls: watch::Sender<NodeTlsFiles>,
    /// The record that the node has last worked on, and what is left to do for it.
    pub(crate) progress: watch::Sender<(Option<SecretsRecord>, Option<PendingRestart>)>,
    pub(crate) look_now: Notify,
}

impl RotationState {
    /// What keeps this node from having the secrets that `state` names.
    pub(crate) fn pending(&self, state: &ClusterState) -> Option<PendingRestart> {
        let (wanted, (seen, left)) = (SecretsRecord::of(state)?, self.progress.borrow().clone());
        if seen == Some(wanted) {
            left
        } else {
            Some(PendingRestart::Later("it loads new secrets".to_owned()))
        }
    }
}

/// Names a [`SecretSet`], and tells nothing about its content.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SecretSetId {
    /// Counts the rotations.
    pub(crate) serial: u64,
    /// Tells two attempts at the same rotation apart.
    pub(crate) attempt: u64,
}

/// All that consensus knows of the secrets.
#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SecretsRecord {
    pub(crate) id: SecretSetId,
    /// Whether the primary has yet to give `app` its password.
    pub(crate) is_app_pending: bool,
    /// When the primary ends the former password of `app`, in milliseconds since the Unix epoch.
    pub(crate) old_app_until_ms: Option<u64>,
}

impl Record for SecretsRecord {
    const KEY: &'static str = "secrets";
}

/// The secrets after one rotation. Those of notifications are each node's own, and are left out.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct SecretSet {
    pub(crate) id: SecretSetId,
    pub(crate) secrets: Secrets,
    /// Newest first.
    pub(crate) former_superusers: Vec<String>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct SecretHistory {
    /// The set that was last written to `secrets.toml`.
    pub(crate) current: Option<SecretSet>,
    /// Later sets, which consensus may come to name.
    pub(crate) offered: Vec<SecretSet>,
}

impl SecretHistory {
    pub(crate) fn serial(&self) -> u64 {
        self.current.as_ref().map_or(0, |set| set.id.serial)
    }

    pub(crate) fn find(&self, id: SecretSetId) -> Option<SecretSet> {
        self.current.iter().chain(&self.offered).find(|set| set.id == id).cloned()
    }

    /// Every password but `present` that the cluster's accounts may have in a copy.
    pub(crate) fn other_superusers(&self, present: &str) -> Vec<String> {
        let mut others = Vec::new();
        for set in self.offered.iter().chain(&self.current) {
            for password in [&set.secrets.superuser_password].into_iter().chain(&set.former_superusers) {
                if password != present && !others.contains(password) {
                    others.push(password.clone());
                }
            }
        }
        others
    }
}
