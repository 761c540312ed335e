//! Gives the database its certificates and passwords.

use std::fs;
use std::path::Path;
use std::time::Duration;

use tokio::time::timeout;
use trine_engine_core::common::password_hash::scram;
use trine_engine_core::common::safe_fs;
use trine_engine_core::{EngineError, Role};

use crate::Postgres;
use crate::paths::remove_file;

/// The names of the database's copies of the CA, of its certificate and of its key.
const TLS_FILES: [&str; 3] = ["ca.pem", "node.pem", "node.key"];

/// How long to wait for another operation. A start or a rewind can take hours.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);

impl Postgres {
    pub(crate) async fn load_credentials(&self) -> Result<(), EngineError> {
        let lock = timeout(LOCK_TIMEOUT, self.operation_lock.lock()).await;
        let lock = lock.map_err(|_| EngineError::Timeout("finish its start or its repair"))?;
        if self.database_pid().is_err() {
            return Ok(());
        }
        self.write_admin_password()?;
        let (credentials, sockets) = (self.credentials.get(), &self.paths.sockets);
        let found = TLS_FILES.map(|name| safe_fs::read_to_string(&sockets.join(name)).unwrap_or_default());
        if credentials.tls.as_ref().is_some_and(|wanted| *wanted != found) {
            // The receiver reads these when it connects again. A seal removes the folder for good.
            let link = self.live().link.map(|link| sockets.join(link.folder));
            if let Some(folder) = link.filter(|folder| folder.exists()) {
                self.copy_certificates(&folder)?;
            }
            self.copy_certificates(sockets)?;
            self.reload()?;
        }
        drop(lock);
        let is_primary = self.inspections.last().is_some_and(|seen| seen.role == Some(Role::Primary));
        if is_primary && !credentials.other_superusers.is_empty() { self.check_roles().await } else { Ok(()) }
    }

    pub(crate) async fn set_app_password(&self) -> Result<(), EngineError> {
        let statement = format!(
            "do $$ begin if to_regrole('app') is not null then alter role app password '{}'; end if; end $$",
            scram(&self.credentials.get().app)
        );
        self.change_roles(&self.new_session().await?, &statement).await
    }

    pub(crate) async fn password_hashes(&self, user: &str) -> Result<Vec<String>, EngineError> {
        let statement = "select rolpassword from pg_authid where rolname = $1::text::name \
            and coalesce(rolvaliduntil > now(), true)";
        let session = self.session().await?;
        let rows =
            session.client.query(statement, &[&user]).await.map_err(EngineError::sql("show a role"))?;
        self.return_session(session);
        Ok(rows.iter().filter_map(|row| row.try_get(0).ok()).collect())
    }

    /// Writes the administrators' password, if they need one: see [`crate::hba::render`].
    pub(crate) fn write_admin_password(&self) -> Result<(), EngineError> {
        let path = self.paths.admin_password();
        if self.account.is_other() {
            return remove_file(&path);
        }
        let password = self.credentials.get().superuser.replace('\\', "\\\\").replace(':', "\\:");
        self.account.write_without_sync(&path, format!("*:*:*:trine_admin:{password}\n").as_bytes())
    }

    /// Copies the node's certificates to a folder where the database's user can read them.
    pub(crate) fn copy_certificates(&self, folder: &Path) -> Result<(), EngineError> {
        let read = |path: &Path| fs::read_to_string(path).map_err(EngineError::io("read", path));
        let texts = match self.credentials.get().tls.clone() {
            Some(checked) => checked,
            None => [read(&self.config.ca)?, read(&self.config.cert)?, read(&self.config.key)?],
        };
        for (name, text) in TLS_FILES.iter().zip(texts) {
            self.account.write_without_sync(&folder.join(name), text.as_bytes())?;
        }
        Ok(())
    }
}
