//! A restart with a newer series of the database, such as 8.4 after 8.0.

use std::fs;
use std::os::unix::fs::FileExt;

use trine_engine_core::EngineError;
use trine_engine_core::common::files::write_readable;
use trine_engine_core::common::safe_fs;
use trine_engine_core::common::tool::Tool;

use super::adopt::major_minor;
use crate::binaries::installed_server;
use crate::dialect::Dialect;
use crate::session::column;
use crate::settings::{normalize_name, same_value};
use crate::state::Mysql;

const ACTION: &str = "check its version";

/// In `conf/`: the series of the last start, and when it began to run here. 0: no other one is known.
const FILE: &str = "series";

/// The place in a `.frm` file with the version of MariaDB that has last changed the table.
const FRM_VERSION: u64 = 51;

const OLD_PASSWORDS: &str =
    "select concat(quote(user), '@', quote(host)) from mysql.user where plugin = 'mysql_native_password'";

impl Mysql {
    /// Refuses programs of an unknown series, which would convert the data. Packages may be upgraded at any
    /// time, so each use of the data asks again.
    pub(crate) fn check_installed(&self) -> Result<(), EngineError> {
        let (version, _) = installed_server(self.config.dialect, self.config.bin_dir.as_deref())?;
        self.config.dialect.newest_known().check(&version, self.config.allow_unknown_version)
    }

    /// MySQL 8.4 switches `mysql_native_password` off, and 9 does not have it.
    pub(crate) async fn check_version(&self, installed: &str) -> Result<(), EngineError> {
        let keeps_plugin = |(name, value): (&String, &String)| {
            normalize_name(name).trim_start_matches("loose_") == "mysql_native_password"
                && same_value("ON", value)
        };
        let first_without = if self.parameters().iter().any(keeps_plugin) { (9, 0) } else { (8, 4) };
        if self.config.dialect != Dialect::MySql || major_minor(installed) < Some(first_without) {
            return Ok(());
        }
        let mut session = self.new_session().await?;
        let running: String = session.value(ACTION, "select @@version").await?;
        let rows = session.rows(ACTION, OLD_PASSWORDS).await?;
        let accounts: Vec<String> = rows.iter().filter_map(|row| column(row, 0)).collect();
        if accounts.is_empty() || major_minor(&running) == major_minor(installed) {
            return Ok(());
        }
        let or_else = match major_minor(installed) < Some((9, 0)) {
            true => ", or `trine set engine.parameters.loose_mysql_native_password=ON`",
            false => "",
        };
        Err(EngineError::config(format!(
            "MySQL {installed} would lock out the accounts with mysql_native_password: {}. Run `alter user … \
             identified with caching_sha2_password by …`{or_else}",
            accounts.join(", ")
        )))
    }

    /// After a start: notes a new series, and upgrades MariaDB's system tables. MySQL does this by itself.
    pub(super) async fn adapt_to_series(&self) -> Result<(), EngineError> {
        let mut session = self.session().await?;
        let version: String = session.value(ACTION, "select @@version").await?;
        self.return_session(session);
        let Some((major, minor)) = major_minor(&version) else { return Ok(()) };
        let (path, series) = (self.paths.conf.join(FILE), format!("{major}.{minor} "));
        let before = fs::read_to_string(&path).unwrap_or_default();
        if !before.starts_with(&series) {
            let since = if before.is_empty() { 0 } else { self.clock.wall_ms() };
            write_readable(&path, &format!("{series}{since}"))?;
        }
        // The tool's own note of the version is in neither a new copy nor a backup.
        let mut made_by = [0; 4];
        let table = safe_fs::open(&self.paths.data.join("mysql/proc.frm"));
        let read = table.and_then(|table| table.read_exact_at(&mut made_by, FRM_VERSION));
        if read.is_err() || u32::from_le_bytes(made_by) / 100 >= major * 100 + minor {
            return Ok(());
        }
        let program = self.binaries.tool("mariadb-upgrade");
        let tool = Tool { program, account: &self.account, workdir: &self.paths.tools };
        let login = format!("--defaults-file={}", self.paths.credentials().display());
        let args = [&login, "--force", "--upgrade-system-tables", "--skip-write-binlog"].map(str::to_owned);
        self.check_tool("mariadb-upgrade", &tool.run(&args, |_| {}).await?)
    }

    /// When this node changed to its series. Earlier base backups may need the earlier programs.
    pub(crate) fn series_since_ms(&self) -> u64 {
        let text = fs::read_to_string(self.paths.conf.join(FILE)).unwrap_or_default();
        text.split_once(' ').and_then(|(_, since)| since.parse().ok()).unwrap_or(0)
    }
}
