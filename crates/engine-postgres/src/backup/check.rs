//! Starts a restored copy, and checks it with PostgreSQL's own tools.

use std::collections::BTreeMap;
use std::path::Path;

use trine_engine_core::EngineError;
use trine_engine_core::common::tool::Tool;

use crate::Postgres;
use crate::binaries::{PgBinaries, data_major};
use crate::control_data::ControlData;
use crate::paths::remove_tree;
use crate::private_run::{PrivateRun, SMALL_BUFFERS};
use crate::session::{OPTIONS, PgSession, TRANSACTION_TIMEOUT_SINCE};

/// Settings of the check. Without background workers, no subscription and no scheduled job of the copy
/// reaches another machine. As a replica, it fires no event triggers, which may forbid to install amcheck.
const SETTINGS: [&str; 5] = [
    "session_replication_role=replica",
    "max_worker_processes=0",
    "autovacuum=off",
    "fsync=off",
    SMALL_BUFFERS,
];

const ACTION: &str = "check the restored indexes";

/// The databases that `pg_amcheck --all` checks. The limit -2 marks one that is half dropped.
const DATABASES: &str = "select datname::text from pg_database where datallowconn and datconnlimit <> -2";

/// For each B-tree: its name, its number, whether it has an expression, its schema, and that of amcheck.
const INDEXES: &str = "select c.oid::regclass::text, c.oid, indexprs is not null or indpred is not null, \
    relnamespace::regnamespace::text, extnamespace::regnamespace::text \
    from pg_index join pg_class c on c.oid = indexrelid join pg_am a on a.oid = relam, pg_extension \
    where amname = 'btree' and relkind = 'i' and relpersistence <> 't' and indisvalid and indisready \
    and indislive and extname = 'amcheck'";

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
        // A standby on its primary's machine can't remove the link of a dropped tablespace.
        for place in std::fs::read_dir(data.join("pg_tblspc")).into_iter().flatten().flatten() {
            if std::fs::read_dir(place.path()).is_ok_and(|mut inside| inside.next().is_none()) {
                let _ = std::fs::remove_file(place.path()).or_else(|_| std::fs::remove_dir(place.path()));
            }
        }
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
            args.extend(["--all", "--install-missing", "--no-dependent-indexes"].map(str::to_owned));
            let mut options = OPTIONS.replace('\\', "\\\\") + " -c idle_session_timeout=0";
            if binaries.major >= TRANSACTION_TIMEOUT_SINCE {
                options += " -c transaction_timeout=0";
            }
            args.push(format!("--maintenance-db=dbname=postgres options='{options}'"));
            "pg_amcheck"
        } else {
            args.extend(["--file=/dev/null", "--no-sync"].map(str::to_owned));
            "pg_dumpall"
        };
        let (account, settings) = (&self.account, &control.min_settings);
        let private = PrivateRun { binaries: &binaries, account, data, folder, settings };
        self.configure_extensions(&private, BTreeMap::new())?;
        let check = async |session: PgSession| {
            let databases = session.client.query(DATABASES, &[]).await.map_err(EngineError::sql(ACTION))?;
            passed.push(run(tool, &args).await?);
            if tool == "pg_amcheck" {
                for database in databases {
                    passed.extend(check_indexes(&private.folder, database.get(0)).await?);
                }
            }
            Ok(passed)
        };
        private.while_running(&SETTINGS, check).await
    }
}

/// Checks that each index is in order, and has each row of its table. pg_amcheck would take an expression
/// that fails in its session for damage. Returns a text for each index that is checked only in part.
async fn check_indexes(sockets: &Path, database: &str) -> Result<Vec<&'static str>, EngineError> {
    let session = PgSession::open(sockets, 5432, "", database).await?;
    let mut partial = Vec::new();
    for index in session.client.query(INDEXES, &[]).await.map_err(EngineError::sql(ACTION))? {
        let [name, schema, amcheck] = [0, 3, 4].map(|column| index.get::<_, &str>(column));
        let (number, has_expression): (u32, bool) = (index.get(1), index.get(2));
        // amcheck runs an expression with the rights of the table's owner.
        let check = |with_rows: bool| {
            format!(
                "set search_path = pg_catalog, {schema}, public; \
                 select {amcheck}.bt_index_check({number}::pg_catalog.regclass, {with_rows})"
            )
        };
        let mut checked = session.client.batch_execute(&check(true)).await;
        // XX is the class of damaged data, but a user's function can raise any code.
        let error = checked.as_ref().err().and_then(|error| error.as_db_error());
        if has_expression && error.is_some_and(|e| !e.code().code().starts_with("XX") || e.where_().is_some())
        {
            checked = session.client.batch_execute(&check(false)).await;
            // A test restore is a process of its own, so the leak is short.
            let text = format!("only the order of the index {name} in {database} (its expression fails)");
            partial.push(&*text.leak());
        }
        checked.map_err(|error| {
            let why = error.as_db_error().map_or_else(|| error.to_string(), |said| said.message().to_owned());
            EngineError::RestoreFailed(format!("the index {name} in {database} fails its check: {why}"))
        })?;
    }
    Ok(partial)
}
