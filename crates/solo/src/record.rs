//! What a group of one writes into the store, beside its backups.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use trine_config::Secrets;
use trine_protocol::{Epoch, Position};

/// A claim, a renewal or a release.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClaimRecord {
    /// A random text. The records of two processes are never equal.
    pub(crate) holder: String,
    /// The holder's address, for people.
    pub(crate) address: String,
    /// The highest epoch that the holder may lead.
    pub(crate) epoch: Epoch,
    /// The length of the lease. Zero: the holder has stopped for ever.
    pub(crate) lease: Duration,
    /// About the last instance that has served clients: the holder, or an earlier one. `None`: none has.
    pub(crate) served: Option<ServedLog>,
}

/// What an instance has last said about its log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ServedLog {
    /// The instance's address, for people.
    pub(crate) address: String,
    /// The store has had the log up to here.
    pub(crate) stored: Position,
    /// Whether the instance has stopped cleanly: no client was told of a commit after `stored`.
    pub(crate) is_complete: bool,
    /// The end of the instance's lease on its own wall clock, in milliseconds since the Unix epoch. Only for
    /// people.
    pub(crate) until_ms: u64,
}

/// What clients and operators must find unchanged after a takeover.
#[derive(Clone, Serialize, Deserialize, derive_more::Debug)]
#[debug("SoloSecrets(…)")] // Shows no secret.
pub struct SoloSecrets {
    /// The passwords, and the token of the API.
    pub secrets: Secrets,
    /// The certificate of the CA, in PEM.
    pub ca_cert: String,
    /// The key of the CA, in PEM.
    pub ca_key: String,
}
