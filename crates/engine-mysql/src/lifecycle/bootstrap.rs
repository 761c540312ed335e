//! The first copy of a cluster, with its users and their privileges.

use std::fs;
use std::path::Path;

use trine_engine_core::common::files::{remove_tree, sync_all, sync_dir};
use trine_engine_core::common::tool::Tool;
use trine_engine_core::{CopyId, EngineError};

use crate::dialect::Dialect;
use crate::epoch_table::CREATE_TABLES;
use crate::paths::own;
use crate::session::{ADMIN, REPLICATION, USER, literal};
use crate::settings::Purpose;
use crate::state::Mysql;

impl Mysql {
    pub(crate) async fn create_first_copy(&self) -> Result<CopyId, EngineError> {
        let _lock = self.operation_lock.lock().await;
        if let Some(there) = self.identity()? {
            return Ok(there);
        }
        remove_tree(&self.paths.fresh)?;
        if let Err(e) = self.init_data_directory().await {
            // The incomplete copy is useless, and may be what fills the disk.
            let _ = remove_tree(&self.paths.fresh);
            return Err(e);
        }
        self.install_first_copy()?;
        Ok(self.config.identity)
    }

    /// Makes the complete first copy the copy in use.
    fn install_first_copy(&self) -> Result<(), EngineError> {
        // An earlier cluster may have left its epochs and its identity in this folder.
        self.forget_epochs()?;
        self.paths.identity.replace(self.config.identity, || {
            fs::rename(&self.paths.fresh, &self.paths.data)
                .map_err(EngineError::io("move the first copy to", &self.paths.data))?;
            sync_dir(&self.paths.home)
        })
    }

    async fn init_data_directory(&self) -> Result<(), EngineError> {
        let data = &self.paths.fresh;
        self.account.make_dir(data)?;
        match self.config.dialect {
            Dialect::MariaDb => {
                self.mariadb_install(data).await?;
                self.record_new_copy(data, Some(Default::default()))?;
            }
            Dialect::MySql => self.mysql_install(data).await?,
        }
        let mut statements = self.setup_statements(&["%"], false);
        statements.extend(self.info().cleanup.iter().map(|&s| s.to_owned()));
        self.with_private_run(data, Purpose::NewCopy, &[""; 0], async |session| {
            for statement in &statements {
                session.run("set up the first copy", statement).await?;
            }
            Ok(())
        })
        .await?;
        self.account.write(&data.join(own::IDENTITY), format!("{}\n", self.config.identity).as_bytes())?;
        sync_all(data).await
    }

    /// Creates the data directory of a first copy with `mariadb-install-db`.
    async fn mariadb_install(&self, data: &Path) -> Result<(), EngineError> {
        const TOOL: &str = "mariadb-install-db";
        let tool =
            Tool { program: self.binaries.tool(TOOL), account: &self.account, workdir: &self.paths.tools };
        let args = [
            format!("--defaults-file=./{}", self.write_private_settings(Purpose::NewCopy)?),
            format!("--datadir={}", data.display()),
            // The server would delete the temporary tables of other servers in /tmp. The script splits this
            // argument at spaces, so the path is relative.
            "--tmpdir=.".into(),
            "--skip-test-db".into(),
            "--skip-name-resolve".into(),
            "--auth-root-authentication-method=normal".into(),
        ];
        let said = tool.run(&args, |_| {}).await?;
        self.check_tool(TOOL, &said)
    }

    /// Creates an empty data directory with `mysqld --initialize-insecure`.
    pub(crate) async fn mysql_install(&self, data: &Path) -> Result<(), EngineError> {
        let tool =
            Tool { program: self.binaries.server(), account: &self.account, workdir: &self.paths.tools };
        let args = [
            format!("--defaults-file=./{}", self.write_private_settings(Purpose::NewCopy)?),
            "--initialize-insecure".into(),
            format!("--datadir={}", data.display()),
            format!("--tmpdir={}", self.paths.tools.display()),
            "--auto-generate-certs=OFF".into(),
            "--secure-file-priv=NULL".into(),
        ];
        let said = tool.run(&args, |_| {}).await?;
        self.check_tool("mysqld --initialize-insecure", &said)
    }

    /// Returns the statements that create the users and tables that every cluster needs. The user `app` can
    /// log in from `hosts`. If `app` exists already, it is kept and gets the configured password.
    pub(crate) fn setup_statements(&self, hosts: &[&str], keeps_password: bool) -> Vec<String> {
        // Users of these names that exist already are dropped with their privileges.
        let mut all =
            [USER, ADMIN, REPLICATION].map(|name| format!("drop user if exists {name}@localhost")).to_vec();
        all.push("create database if not exists app".into());
        for host in hosts {
            let app = format!("app@{}", literal(host));
            if !keeps_password {
                all.extend(self.config.dialect.password_statements(&app, &self.credentials.get().app));
            }
            all.extend([
                format!("alter user {app} password expire never"),
                format!("grant all on app.* to {app}"),
                // `app` gets only databases whose names begin with `app_`: a privilege on all databases would
                // include the table of users.
                format!(r"grant all on `app\_%`.* to {app}"),
                format!("grant {} on *.* to {app}", self.info().app_privileges),
            ]);
        }
        all.extend(self.account_statements());
        all.extend(CREATE_TABLES.map(str::to_owned));
        all.extend(crate::failover::standby_sessions::statements(self.config.dialect));
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{engine_in_old_folder, remembers_epochs};

    #[test]
    fn a_first_copy_does_not_get_the_epochs_of_an_earlier_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let engine = engine_in_old_folder(dir.path());
        fs::create_dir(&engine.paths.fresh).unwrap();
        engine.install_first_copy().unwrap();
        assert!(engine.paths.data.exists());
        assert!(!remembers_epochs(&engine));
    }
}
