//! Reads, checks and replaces the files in the node's `tls/`.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use tokio::time::timeout;
use trine_api::{CertificateView, NodeTlsFiles};
use trine_config::{Config, EngineKind};
use trine_platform::{Blocking, error_chain};
use trine_protocol::NodeName;
use trine_transport::{Identity, pem};

use super::{Context, read, read_json, write};

/// Holds all new files until each is in its place, so that a crash leaves no mixture.
const PENDING_FILE: &str = "tls/pending.json";

/// How long the agent and the database may take to load new files.
pub(crate) const LOAD_TIMEOUT: Duration = Duration::from_secs(10);

/// The key of the record with the time of issue before which the certificates of a node are replaced.
pub(crate) fn record_key(node: &NodeName) -> String {
    format!("certificate.{node}")
}

/// Completes a replacement, and reads the files. Blocks.
pub(super) fn load(config: &Config) -> Result<NodeTlsFiles, String> {
    let pending = config.dir.join(PENDING_FILE);
    if let Some(files) = read_json::<NodeTlsFiles>(&pending)? {
        write(&config.ca_cert(), &files.ca, 0o644)?;
        write(&config.node_cert(), &files.certificate, 0o644)?;
        write(&config.node_key(), &files.key, 0o600)?;
        write(&config.database_cert(), &files.database_certificate, 0o644)?;
        write(&config.database_key(), &files.database_key, 0o600)?;
        fs::remove_file(&pending).map_err(|e| format!("can't remove {}: {e}", pending.display()))?;
    }
    // What is missing or wrong in these is for `check` to say.
    let (certificate, key) = config.database_identity();
    let [ca, certificate, key, database_certificate, database_key] =
        [config.ca_cert(), config.node_cert(), config.node_key(), certificate, key]
            .map(|path| read(&path).unwrap_or_default());
    Ok(NodeTlsFiles { ca, certificate, key, database_certificate, database_key })
}

/// Returns the identity, if the agent and the database can work with these files.
pub(super) fn check(files: &NodeTlsFiles, node: &Context) -> Result<Identity, String> {
    let (config, now_ms) = (node.config(), node.clock.wall_ms());
    let identity = Identity::load(&files.ca, &files.certificate, &files.key, &config.cluster_id);
    let (identity, me) = (identity.map_err(|e| error_chain(&e))?, &config.node);
    if identity.name() != me {
        return Err(format!("node.pem belongs to {}, not to {me}", identity.name()));
    }
    if node.peers.identity().refuses(me, pem::issued_ms(&files.certificate)) {
        return Err(
            "node.pem was replaced or revoked, or lacks its time of issue: use `trine cert`".to_owned()
        );
    }
    // The other databases replicate through the agents.
    if config.engine.kind == EngineKind::Postgres {
        let certificate = &files.database_certificate;
        let has_expired = pem::expiry(certificate) < Some((now_ms / 1000).cast_signed());
        if has_expired || !pem::is_issued(certificate, &files.ca, me) {
            return Err(format!("database.pem has expired, or was not issued for {me} by ca.pem"));
        }
        if !pem::is_key_of(&files.database_key, certificate) {
            return Err("database.key does not belong to database.pem".to_owned());
        }
    }
    Ok(identity.with_incarnation(config.incarnation))
}

pub(crate) fn view(node: &Context) -> CertificateView {
    let (files, identity) = (node.known.tls.borrow().clone(), node.peers.identity().current());
    let wanted = node.config().certified_addresses();
    let mut addresses: BTreeSet<String> =
        wanted.iter().chain(identity.addresses()).map(ToString::to_string).collect();
    addresses.remove(node.me().as_str());
    CertificateView { ca: files.ca, certificate: files.certificate, addresses: Vec::from_iter(addresses) }
}

/// Replaces the files, and returns when they are in use.
pub(crate) async fn install(node: &Context, files: NodeTlsFiles) -> Result<(), String> {
    let (config, rotation) = (node.config(), &node.known);
    check(&files, node)?;
    // This proves that the caller has the key of the CA. A token alone must not make its holder a node.
    if !pem::is_issued(&files.certificate, &rotation.tls.borrow().ca, node.me()) {
        return Err("it does not trust the authority of the new certificate".to_owned());
    }
    let (lock, text) = (rotation.tls_lock.lock().await, serde_json::json!(files).to_string());
    Blocking::Threads.run(move || write(&config.dir.join(PENDING_FILE), &text, 0o600)).await?;
    drop(lock);
    rotation.look_now.notify_one();
    let mut loaded = rotation.database_tls.subscribe();
    let is_loaded = timeout(LOAD_TIMEOUT, loaded.wait_for(|now| *now == files)).await.is_ok();
    is_loaded
        .then_some(())
        .ok_or_else(|| "it has not loaded the new files yet: see `trine status`".to_owned())
}
