//! What is wrong with a configuration file.

use std::io;
use std::path::{Path, PathBuf};

fn place(path: &Path, line: usize) -> String {
    if line == 0 { String::new() } else { format!("{}:{line}: ", path.display()) }
}

/// The configuration file or the secrets file can't be used.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file can't be read.
    #[error("can't read {}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The error of the operating system.
        #[source]
        source: io::Error,
    },
    /// The file is not valid TOML, or a key is unknown, missing, or has a value of the wrong type.
    #[error("{}:{line}: {message}", path.display())]
    Syntax {
        /// The file.
        path: PathBuf,
        /// The line number, counted from 1.
        line: usize,
        /// The error, with the key.
        message: String,
    },
    /// The file with the keys of the store has no valid keys.
    #[error("can't use the keys in {}", path.display())]
    StoreKeys {
        /// The file.
        path: PathBuf,
        /// What is wrong with the file.
        #[source]
        source: trine_store::InvalidKeyFile,
    },
    /// A value is not allowed.
    #[error("{}{key} = {value}: {allowed}", place(path, *line))]
    Value {
        /// The file.
        path: PathBuf,
        /// The line number, counted from 1. 0: the value comes from the specification.
        line: usize,
        /// The key with its table, for example `timing.lease_ms`.
        key: String,
        /// The value in the file.
        value: String,
        /// What is wrong with the value, and which values are allowed.
        allowed: String,
    },
    /// A file with secrets can be read by users other than its owner.
    #[error("other users can read {} (mode {mode:04o}): change its mode with chmod 600", path.display())]
    InsecurePermissions {
        /// The file.
        path: PathBuf,
        /// The file's mode.
        mode: u32,
    },
    /// A secret for notifications is missing or can't be used.
    #[error("{}: notify.{key}: {allowed} (for the target {target})", path.display())]
    NotifySecret {
        /// The secrets file.
        path: PathBuf,
        /// The name of the secret in `[notify]`.
        key: String,
        /// The target that needs the secret.
        target: String,
        /// What is wrong with the secret, and what is allowed.
        allowed: String,
    },
}
