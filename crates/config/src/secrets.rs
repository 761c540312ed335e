//! The secrets file, `secrets.toml`. Only its owner may read it.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::{ConfigError, file};

/// The name of the secrets file in a node's folder.
pub const SECRETS_FILE: &str = "secrets.toml";

/// The passwords and tokens of the cluster. They are the same on every node.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Secrets {
    /// The token for the API. It allows changes to the cluster.
    pub api_token: String,
    /// The password of the agent's own database role, `trine`.
    pub superuser_password: String,
    /// The password of the clients' role `app`, which owns the database `app`.
    pub app_password: String,
    /// The secrets of the targets of notifications, by the names that `notify.secret` contains.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub notify: BTreeMap<String, NotifySecret>,
}

/// The secret of a target of notifications.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged, expecting = "use one text, or a list of two texts while you replace the secret")]
pub enum NotifySecret {
    /// The secret.
    One(String),
    /// The new and the old secret of a webhook, while its receiver changes to the new one.
    Several(Vec<String>),
}

impl NotifySecret {
    pub(super) fn values(&self) -> &[String] {
        match self {
            Self::One(value) => std::slice::from_ref(value),
            Self::Several(values) => values.as_slice(),
        }
    }
}

/// Shows no secret.
impl fmt::Debug for NotifySecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NotifySecret(…)")
    }
}

impl Secrets {
    /// Reads a secrets file.
    ///
    /// # Errors
    /// [`ConfigError`]: the file can't be read, other users can read it too, or a key is missing, unknown or
    /// too short.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        let text = read_secret_file(path)?;
        let mut secrets: Self = toml::from_str(&text).map_err(|e| file::syntax_error(path, &text, &e))?;
        // Blanks around a token don't survive in a header. In a password they may be meant.
        secrets.api_token = secrets.api_token.trim().to_owned();
        for password in [&mut secrets.superuser_password, &mut secrets.app_password] {
            password.truncate(password.trim_end_matches(['\r', '\n']).len());
        }
        for (key, value) in [
            ("api_token", &secrets.api_token),
            ("superuser_password", &secrets.superuser_password),
            ("app_password", &secrets.app_password),
        ] {
            if !Self::allows(value) {
                return Err(ConfigError::Value {
                    path: path.to_owned(),
                    line: text.lines().position(|l| l.trim_start().starts_with(key)).map_or(1, |n| n + 1),
                    key: key.to_owned(),
                    value: "…".to_owned(),
                    allowed: "use at least 8 characters, and no control characters".to_owned(),
                });
            }
        }
        Ok(secrets)
    }

    /// Whether `value` may be a password or a token.
    #[must_use]
    pub fn allows(value: &str) -> bool {
        value.len() >= 8 && !value.chars().any(char::is_control)
    }

    /// The text of a secrets file.
    ///
    /// # Errors
    /// The secrets can't be written in TOML.
    pub fn to_text(&self) -> io::Result<String> {
        let head =
            "# Only the owner may read this file (mode 0600). All nodes of a cluster have the same file.";
        Ok(format!("{head}\n{}", toml::to_string(self).map_err(io::Error::other)?))
    }

    /// Writes a new secrets file that only its owner can read. An existing file is not changed.
    ///
    /// # Errors
    /// The error of the operating system; `AlreadyExists` if the file exists.
    pub fn create(&self, path: &Path) -> io::Result<()> {
        let text = self.to_text()?;
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()
    }
}

/// Reads a file that only its owner may read.
pub fn read_secret_file(path: &Path) -> Result<String, ConfigError> {
    let failed = |source: io::Error| ConfigError::Read { path: path.to_owned(), source };
    let file = fs::File::open(path).map_err(failed)?;
    // Check the mode of the open file. The file at `path` may be replaced at any time.
    let mode = file.metadata().map_err(failed)?.permissions().mode() & 0o7777;
    if mode & 0o077 != 0 {
        return Err(ConfigError::InsecurePermissions { path: path.to_owned(), mode });
    }
    crate::typed::text_of(file).map_err(failed)
}

/// Shows no secret.
impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secrets(…)")
    }
}
