//! The adoption of an existing data directory as the first copy of the cluster's data.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use trine_engine_core::common::adoption::{APP_KEEPS_PASSWORD, Adoption, check_owner};
use trine_engine_core::common::safe_fs;
use trine_engine_core::{AdoptionResult, EngineError};

use crate::binaries::{OLDEST_MAJOR, PgBinaries, data_major};
use crate::config::file::{Settings, read_with_includes};
use crate::config::{is_managed, of_data};
use crate::control_data::ControlData;
use crate::move_checks::{DATABASES, OF_EACH_DATABASE};
use crate::paths::remove_tree;
use crate::private_run::PrivateRun;
use crate::session::PgSession;
use crate::{Postgres, roles, tablespaces};

/// The file with the arguments of the last start, each in double quotes.
pub(super) const LAST_START: &str = "postmaster.opts";

impl Postgres {
    /// `has_clients`: see `Engine::move_in`.
    pub(crate) async fn adopt(&self, from: &Path, has_clients: bool) -> Result<AdoptionResult, EngineError> {
        let _lock = self.operation_lock.lock().await;
        let adoption =
            match Adoption::resume(from, &self.paths.adopting, (self.copy_state(), &self.paths.data))? {
                Some(cut_off) => cut_off,
                None => {
                    self.check_adoptable(from).await?;
                    self.paths.copy_log().bring_inside(from)?;
                    Adoption::begin(&self.account, from, &self.paths.adopting, &self.paths.fresh)?
                }
            };
        match self.finish_adoption(from, &adoption, has_clients).await {
            Ok(adopted) => Ok(adopted),
            Err(e) => {
                adoption.put_back();
                Err(e)
            }
        }
    }

    async fn check_adoptable(&self, from: &Path) -> Result<(), EngineError> {
        let refuse = |why: String| Err(EngineError::AdoptRefused { path: from.to_owned(), why });
        let Some(major) = data_major(from) else {
            return refuse("it is not a data directory of PostgreSQL (it has no PG_VERSION)".into());
        };
        if major < OLDEST_MAJOR {
            return refuse(format!(
                "it is from PostgreSQL {major}, but trine needs PostgreSQL {OLDEST_MAJOR} or later: upgrade \
                 it first"
            ));
        }
        let binaries = match PgBinaries::find(self.config.bin_dir.as_deref(), Some(major)) {
            Ok(binaries) => binaries.known(self.config.allow_unknown_version)?,
            Err(e) => return refuse(e.to_string()),
        };
        check_owner(&self.account, from)?;
        if from.join("postmaster.pid").exists() {
            return refuse(
                "its PostgreSQL runs, or did not end cleanly (postmaster.pid exists): stop it first".into(),
            );
        }
        if ["standby.signal", "recovery.signal", "backup_label"].iter().any(|f| from.join(f).exists()) {
            return refuse("it is a standby or a backup: adopt the primary's directory".into());
        }
        if !tablespaces::links(from)?.is_empty() {
            return refuse(
                "it has tablespaces outside the directory, which can't be replicated: move their tables to \
                 pg_default"
                    .into(),
            );
        }
        let control = ControlData::read(&binaries, &self.account, from).await?;
        if control.state != "shut down" {
            return refuse(format!(
                "it was not shut down cleanly (its state is: {}): start and stop its PostgreSQL first",
                control.state
            ));
        }
        Ok(())
    }

    /// Sets up the cluster's roles in a private run. Returns notes on the data.
    async fn take_over(&self, session: PgSession, sockets: &Path) -> Result<Vec<String>, EngineError> {
        let texts = async |session: &PgSession, query: &str| -> Result<Vec<String>, EngineError> {
            let rows = session.client.query(query, &[]).await.map_err(EngineError::sql("be examined"))?;
            Ok(rows.iter().filter_map(|row| row.try_get(0).ok()).collect())
        };
        let has_app =
            !texts(&session, "select rolpassword from pg_authid where rolname = 'app'").await?.is_empty();
        let credentials = self.credentials.get();
        roles::set_up(&session, &credentials.superuser, (!has_app).then_some(&credentials.app)).await?;
        session.run("mark its indexes for a check", &crate::record_foreign_data(BTreeMap::new())).await?;
        let mut found = vec![BTreeSet::new(); OF_EACH_DATABASE.len()];
        for database in texts(&session, DATABASES).await? {
            // A database may need a library or a locale that is missing. The others are still worth having.
            let Ok(inside) = PgSession::open(sockets, 5432, "", &database).await else { continue };
            for (check, places) in OF_EACH_DATABASE.iter().zip(&mut found) {
                places.extend(texts(&inside, check.query).await.unwrap_or_default());
            }
        }
        let lines =
            OF_EACH_DATABASE.iter().zip(found).filter_map(|(check, at)| check.line(Vec::from_iter(at)));
        Ok(has_app.then(|| APP_KEEPS_PASSWORD.to_owned()).into_iter().chain(lines).collect())
    }

    async fn finish_adoption(
        &self,
        from: &Path,
        adoption: &Adoption,
        has_clients: bool,
    ) -> Result<AdoptionResult, EngineError> {
        let data = &adoption.at;
        let binaries = PgBinaries::find(self.config.bin_dir.as_deref(), data_major(data))?;
        let control = ControlData::read(&binaries, &self.account, data).await?;
        let private = PrivateRun {
            binaries: &binaries,
            account: &self.account,
            data,
            folder: self.paths.private(),
            settings: &control.min_settings,
        };
        let (mut settings, mut notes, _) = former_settings(from, data);
        if control.is_logical {
            settings.insert("wal_level".to_owned(), "logical".to_owned());
        }
        self.keep_defaults(data, settings.clone())?;
        let mut present = of_data::defaults(data);
        present.extend(self.parameters());
        notes.extend(settings.iter().map(|(key, value)| {
            let fate = match present.get(key) {
                Some(present) if present == value => "kept",
                None if crate::config::limits::is_limit(key) => "kept, unless the default is higher",
                _ if is_managed(key) => "ignored: the cluster decides it",
                _ => "ignored: write it to [engine.parameters] to keep it",
            };
            format!("postgresql.conf: {key} = {value} is {fate}")
        }));
        private.make_superuser().await?;
        let last_start = safe_fs::read(&data.join(LAST_START));
        let credentials = self.credentials.get();
        let set_up = match has_clients {
            true => {
                private
                    .while_running(&[], async |session| self.take_over(session, &private.folder).await)
                    .await
            }
            false => private.set_up(&credentials.superuser, &credentials.app).await.map(|()| Vec::new()),
        };
        // Another attempt must not take the private run for the directory's own.
        let put_back = last_start.map_or(Ok(()), |text| self.account.write(&data.join(LAST_START), &text));
        notes.extend(set_up?);
        put_back?;
        remove_tree(&private.folder)?;
        // An earlier cluster may have left its identity in this folder.
        self.paths.identity.replace(control.identity, || adoption.complete(&self.paths.data))?;
        Ok(AdoptionResult { identity: control.identity, timeline: control.timeline, notes })
    }
}

/// The [`former_rules`](crate::former_rules) of a data directory. `None`: it is no such directory.
#[must_use]
pub fn rules_of_directory(data: &Path) -> Option<Result<Vec<String>, String>> {
    let (.., file) = data_major(data).map(|_| former_settings(data, data))?;
    Some(match safe_fs::read_to_string(&file) {
        Ok(text) => crate::former_rules(text.lines(), None),
        Err(why) => Err(format!("can't read {} ({why}): {}", file.display(), crate::CHOOSE_RULES)),
    })
}

/// The settings with which the directory has last run at `from`, notes on its files, and the place of its
/// `pg_hba.conf`. It is at `data` now.
fn former_settings(from: &Path, data: &Path) -> (Settings, Vec<String>, PathBuf) {
    let moved = |path: &String| data.join(Path::new(path).strip_prefix(from).unwrap_or(Path::new(path)));
    let command = safe_fs::read_to_string(&data.join(LAST_START)).unwrap_or_default();
    let arguments = command.split('"').skip(1).step_by(2).filter_map(|argument| {
        let (key, value) = argument.trim_start_matches("-c").trim_start_matches("--").split_once('=')?;
        Some((key.to_ascii_lowercase().replace('-', "_"), value.to_owned()))
    });
    let arguments: Settings = arguments.collect();
    let inside = data.join("postgresql.conf");
    let named = arguments.get("config_file").map(moved).filter(|file| file.exists() || !inside.exists());
    let file = named.unwrap_or(inside);
    let (mut settings, unread) = read_with_includes(&file);
    settings.extend(arguments);
    let advice = "write its settings to [engine.parameters], above all timezone, datestyle and \
        default_text_search_config";
    let notes: Vec<String> =
        unread.iter().map(|file| format!("! can't read {}: {advice}", file.display())).collect();
    // PostgreSQL looks in the folder after -D, even if `config_file` is elsewhere.
    let folder = command.split('"').skip_while(|part| *part != "-D").nth(2).map(|at| moved(&at.to_owned()));
    let usual = folder.map(|at| at.join("pg_hba.conf")).filter(|file| file.exists());
    let hba = settings.get("hba_file").map(moved).or(usual).unwrap_or_else(|| data.join("pg_hba.conf"));
    (settings, notes, hba)
}
