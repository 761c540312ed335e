//! Starts a restored copy, and checks it with PostgreSQL's own tools.

use std::path::Path;

use trine_engine_core::EngineError;
use trine_engine_core::common::tool::Tool;

use crate::Postgres;
use crate::binaries::{PgBinaries, data_major};
use crate::control_data::ControlData;
use crate::paths::remove_tree;
use crate::private_run::{PrivateRun, SMALL_BUFFERS};

/// Settings of the check. Without background workers, no subscription and no scheduled job of the copy
/// reaches another machine.
const SETTINGS: [&str; 4] = ["max_worker_processes=0", "autovacuum=off", "fsync=off", SMALL_BUFFERS];

/// The connection of the tools. The options override what is set for a role or a database.
const CONNECTION: &str = "dbname=postgres options='-c statement_timeout=0 -c lock_timeout=0 \
    -c default_transaction_read_only=off -c default_transaction_isolation=read\\\\ committed'";

impl Postgres {
    /// Returns the names of the tools that have found nothing.
    pub(super) async fn check_restored(&self, data: &Path) -> Result<Vec<&'static str>, EngineError> {
        let binaries = PgBinaries::find(self.config.bin_dir.as_deref(), data_major(data))?;
        let control = ControlData::read(&binaries, &self.account, data).await?;
        let run = async |tool: &'static str, args: &[String]| {
            let program = Tool { program: binaries.program(tool), account: &self.account, workdir: data };
            let output = program.run(args, |_| {}).await?;
            output.ok.then_some(tool).ok_or_else(|| EngineError::Tool { tool, output: output.last_lines() })
        };
        let mut passed = Vec::new();
        if control.has_checksums {
            let args = ["--check".to_owned(), format!("--pgdata={}", data.display())];
            passed.push(run("pg_checksums", &args).await?);
        }
        // Nobody ends the prepared transactions of the copy, and their locks would block the check for ever.
        let prepared = data.join("pg_twophase");
        remove_tree(&prepared)?;
        self.account.make_dir(&prepared)?;
        let folder = self.paths.private();
        let mut args = vec![format!("--host={}", folder.display()), "--username=trine".to_owned()];
        // `pg_amcheck` exists since PostgreSQL 14. Before, a dump at least reads every row.
        let tool = if binaries.program("pg_amcheck").exists() {
            args.extend(["--all", "--install-missing", "--heapallindexed"].map(str::to_owned));
            args.push(format!("--maintenance-db={CONNECTION}"));
            "pg_amcheck"
        } else {
            args.extend(["--file=/dev/null", "--no-sync"].map(str::to_owned));
            "pg_dumpall"
        };
        // The types and indexes of some extensions can't be read without their libraries.
        let libraries = self.config.parameters.get("shared_preload_libraries");
        let libraries = libraries.map(|names| format!("shared_preload_libraries={names}"));
        let overrides: Vec<&str> = SETTINGS.into_iter().chain(libraries.as_deref()).collect();
        let (account, settings) = (&self.account, &control.min_settings);
        let private = PrivateRun { binaries: &binaries, account, data, folder, settings };
        passed.push(private.while_running(&overrides, async |_| run(tool, &args).await).await?);
        Ok(passed)
    }
}
