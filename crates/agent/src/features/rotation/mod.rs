//! Brings new passwords, tokens and certificates into force on this node.

mod certificate_requests;
mod context;
mod expiry;
mod keeper;
mod secret_requests;
mod secret_sets;
mod state;
mod tls_files;
mod token_requests;

use std::path::Path;

use trine_engine_core::common::safe_fs;
use trine_platform::error_chain;

pub(crate) use certificate_requests::{list_certificates, rotate_certificates};
pub(crate) use context::Context;
pub(crate) use keeper::{open_rotation, run_rotation};
pub(crate) use secret_requests::{adopt_passwords, rotate_secret};
pub(crate) use secret_sets::offer;
pub(crate) use state::RotationState;
pub(crate) use tls_files::{install, view};
pub(crate) use token_requests::{await_revision, change_token, log_out, token_finding};

/// Replaces a file atomically and durably.
fn write(path: &Path, text: &str, mode: u32) -> Result<(), String> {
    let written = safe_fs::write(path, text.as_bytes(), mode, None, true);
    written.map_err(|e| format!("can't write {}: {}", path.display(), error_chain(&e)))
}

/// `None`: there is no such file. The error quotes nothing of the content.
fn read_json<T: serde::de::DeserializeOwned>(path: &Path) -> Result<Option<T>, String> {
    if !path.exists() {
        return Ok(None);
    }
    let damaged = |_| format!("{} is damaged: remove it", path.display());
    serde_json::from_str(&read(path)?).map(Some).map_err(damaged)
}

fn read(path: &Path) -> Result<String, String> {
    trine_config::typed::read_text(path)
        .map_err(|e| format!("can't read {}: {}", path.display(), error_chain(&e)))
}
