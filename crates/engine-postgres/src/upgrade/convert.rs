//! Makes a copy of a newer version with pg_upgrade, and lets its log continue that of the old copy.

use std::fs;
use std::path::Path;

use trine_engine_core::EngineError;
use trine_engine_core::common::safe_fs;
use trine_engine_core::common::tool::Tool;

use super::texts;
use crate::backup::altered;
use crate::binaries::PgBinaries;
use crate::config::file::Settings;
use crate::config::limits::LOCKS;
use crate::config::of_data::{self, ORIGINS};
use crate::control_data::ControlData;
use crate::paths::{remove_tree, sync_all};
use crate::private_run::{PrivateRun, SMALL_BUFFERS};
use crate::{Postgres, tablespaces, timeline};

/// The options with which initdb has made the old copy. The first one names its superuser.
const INITDB_OPTIONS: &str = "select unnest(array['--username=' || pg_get_userbyid(10), \
    '--encoding=' || pg_encoding_to_char(encoding), '--lc-collate=' || datcollate, \
    '--lc-ctype=' || datctype]) from pg_database where datname = 'template0'";

/// No extension runs jobs, and the old copy can still be rewound afterwards. No vacuum runs either, not even
/// against a wraparound: the standbys link tables that it would not have frozen.
const QUIET: [&str; 6] = [
    "max_worker_processes=0",
    "autovacuum=off",
    "autovacuum_freeze_max_age=2000000000",
    "autovacuum_multixact_freeze_max_age=2000000000",
    "wal_log_hints=on",
    SMALL_BUFFERS,
];

impl Postgres {
    /// Upgrades the stopped copy `data` into the folder `fresh`. Both then share the files of the tables.
    /// Returns what a person should do afterwards.
    pub(super) async fn convert(&self, data: &Path, to: u32) -> Result<Vec<String>, EngineError> {
        let (before, after) = (self.binaries()?, PgBinaries::find(self.config.bin_dir.as_deref(), Some(to))?);
        let control = ControlData::read(&before, &self.account, data).await?;
        let (account, settings, fresh) = (&self.account, &*control.min_settings, &*self.paths.fresh);
        let old = PrivateRun { binaries: &before, account, data, folder: self.paths.private(), settings };
        let (mut limits, mut notes) = (settings.to_vec(), Vec::new());
        let halves_locks = before.major < 19 && after.major >= 19;
        if let Some((_, locks)) = limits.iter_mut().find(|(name, _)| halves_locks && name == LOCKS) {
            let doubled = locks.saturating_mul(2);
            if self.parameters().contains_key(LOCKS) || altered::read(data)?.contains_key(LOCKS) {
                notes.push(format!(
                    "to keep as many locks, run: trine set engine.parameters.{LOCKS}={doubled}"
                ));
            } else {
                // The new control file gets this value, and each node inherits it from there.
                *locks = doubled;
            }
        }
        let (folder, settings) = (self.paths.private(), &*limits);
        let new = PrivateRun { binaries: &after, account, data: fresh, folder, settings };
        remove_tree(&old.folder)?;
        self.configure_extensions(&old, Settings::new())?;
        let options =
            old.while_running(&QUIET, async |session| texts(&session, INITDB_OPTIONS).await).await?;
        let user = options.first().cloned().unwrap_or_default();
        self.init_like(&new, &control, options).await?;
        let mut defaults = of_data::defaults(data);
        if before.major < 18 && after.major >= 18 {
            // The subscriptions keep their room, which gets a setting of its own with a lower default.
            let mut present = self.chosen(&self.parameters())?;
            present.extend(altered::read(data)?);
            defaults.extend(present.remove("max_replication_slots").map(|room| (ORIGINS.to_owned(), room)));
        }
        self.keep_defaults(fresh, defaults)?;
        self.copy_file(data, "postgresql.auto.conf")?;
        self.run_pg_upgrade(&old, &new, user).await?;
        self.continue_timeline(&old, &new, control.timeline).await?;
        for folder in tablespaces::links(fresh)?.into_iter().chain([fresh.to_owned()]) {
            sync_all(&folder).await?;
        }
        // An update may change what an extension does, and can't be undone. So it is left to a person.
        let updates = safe_fs::read_to_string(&new.folder.join("update_extensions.sql")).ok();
        remove_tree(&new.folder)?;
        let note = |sql: String| format!("update the extensions with `trine sql`:\n{}", sql.trim());
        notes.extend(updates.map(note));
        Ok(notes)
    }

    async fn init_like(
        &self,
        new: &PrivateRun<'_>,
        old: &ControlData,
        mut args: Vec<String>,
    ) -> Result<(), EngineError> {
        self.account.make_dir(new.data)?;
        args.extend([format!("--wal-segsize={}", old.segment >> 20), format!("-D{}", new.data.display())]);
        args.extend(["--no-sync".to_owned(), "--auth=reject".to_owned()]);
        if old.has_checksums {
            args.push("--data-checksums".to_owned());
        } else if new.binaries.major >= 18 {
            args.push("--no-data-checksums".to_owned());
        }
        self.check_tool("initdb", &tool(new, "initdb").run(&args, |_| {}).await?)
    }

    async fn run_pg_upgrade(
        &self,
        old: &PrivateRun<'_>,
        new: &PrivateRun<'_>,
        user: String,
    ) -> Result<(), EngineError> {
        let mut args = vec![user, format!("--socketdir={}", new.folder.display())];
        for (side, run) in [("old", old), ("new", new)] {
            // pg_upgrade gives the options to a shell.
            let settings = run.forced_settings().into_iter().chain(QUIET.map(str::to_owned));
            let options: Vec<_> = settings.map(|setting| format!("-c '{setting}'")).collect();
            args.extend([
                format!("--{side}-bindir={}", run.binaries.dir.display()),
                format!("--{side}-datadir={}", run.data.display()),
                format!("--{side}-port=5432"),
                format!("--{side}-options={}", options.join(" ")),
            ]);
        }
        let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        args.extend(["--link".to_owned(), format!("--jobs={}", cores.min(8))]);
        args.extend((new.binaries.major >= 15).then(|| "--no-sync".to_owned()));
        let said = tool(new, "pg_upgrade").run(&args, |_| {}).await?;
        if said.ok {
            return Ok(());
        }
        let complaint = said.text.rsplit(" ok\n").next().unwrap_or_default();
        let output = format!("{complaint} {}", details(new.data));
        Err(EngineError::Tool {
            tool: "pg_upgrade",
            output: output.split_whitespace().collect::<Vec<_>>().join(" "),
        })
    }

    /// pg_upgrade leaves a log that begins a few files after the old one, on timeline 1. This moves it to the
    /// old timeline: elections and the store then see one history with a gap.
    async fn continue_timeline(
        &self,
        old: &PrivateRun<'_>,
        new: &PrivateRun<'_>,
        epoch: u64,
    ) -> Result<(), EngineError> {
        let wal = old.data.join("pg_wal");
        let timelines = timeline::list(&wal).map_err(EngineError::io("read", &wal))?;
        let args = [format!("--next-wal-file={epoch:08X}{:016X}", 1), format!("-D{}", new.data.display())];
        self.check_tool("pg_resetwal", &tool(new, "pg_resetwal").run(&args, |_| {}).await?)?;
        for number in timelines {
            self.copy_file(old.data, &format!("pg_wal/{}", timeline::file_name(number)))?;
        }
        // The reset has left `wal_level = minimal`, with which no standby starts.
        new.while_running(&QUIET, async |_| Ok(())).await
    }

    /// Copies a file of the copy `from` into the new copy, if it exists.
    fn copy_file(&self, from: &Path, name: &str) -> Result<(), EngineError> {
        match safe_fs::read(&from.join(name)) {
            Ok(content) => self.account.write_without_sync(&self.paths.fresh.join(name), &content),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(EngineError::io("read", from.join(name))(error)),
        }
    }
}

fn tool<'a>(run: &'a PrivateRun<'_>, name: &str) -> Tool<'a> {
    Tool { program: run.binaries.program(name), account: run.account, workdir: &run.folder }
}

/// The lists and the errors that pg_upgrade has written into the new copy, which is about to be removed.
fn details(new: &Path) -> String {
    let entries = |folder: &Path| fs::read_dir(folder).into_iter().flatten().flatten().map(|e| e.path());
    let mut lines = Vec::new();
    for run in entries(&new.join("pg_upgrade_output.d")) {
        for file in entries(&run).chain(entries(&run.join("log"))) {
            let is_list = file.extension().is_some_and(|end| end == "txt");
            let text = safe_fs::read_to_string(&file).unwrap_or_default();
            let telling = text.lines().filter(|l| is_list || l.contains("ERROR:") || l.contains("FATAL:"));
            lines.extend(telling.take(10).map(str::to_owned));
        }
    }
    lines.join(" ")
}
