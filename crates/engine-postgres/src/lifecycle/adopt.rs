//! The adoption of an existing data directory as the first copy of the cluster's data.

use std::fs;
use std::path::{Path, PathBuf};

use trine_engine_core::common::adoption::{Adoption, check_owner};
use trine_engine_core::common::safe_fs;
use trine_engine_core::{AdoptionResult, EngineError};

use crate::Postgres;
use crate::binaries::{OLDEST_MAJOR, PgBinaries, data_major};
use crate::config::is_managed;
use crate::control_data::ControlData;
use crate::paths::remove_tree;
use crate::private_run::PrivateRun;

impl Postgres {
    pub(crate) async fn adopt(&self, from: &Path) -> Result<AdoptionResult, EngineError> {
        let _lock = self.operation_lock.lock().await;
        let adoption =
            match Adoption::resume(from, &self.paths.adopting, (self.copy_state(), &self.paths.data))? {
                Some(cut_off) => cut_off,
                None => {
                    self.check_adoptable(from).await?;
                    Adoption::begin(&self.account, from, &self.paths.adopting, &self.paths.fresh)?
                }
            };
        match self.finish_adoption(&adoption).await {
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
            Ok(binaries) => binaries,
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
        let spaces = from.join("pg_tblspc");
        let mut entries = fs::read_dir(&spaces).map_err(EngineError::io("read", spaces))?;
        if entries.next().is_some() {
            return refuse(
                "it has tablespaces outside the directory, which can't be replicated: move their tables to \
                 pg_default"
                    .into(),
            );
        }
        if from.join("pg_wal").is_symlink() {
            return refuse("its pg_wal is a link: replace the link with the folder itself".into());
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

    async fn finish_adoption(&self, adoption: &Adoption) -> Result<AdoptionResult, EngineError> {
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
        let notes = own_settings(data);
        private.make_superuser().await?;
        private.set_up(&self.config.superuser_password, &self.config.app_password).await?;
        remove_tree(&private.folder)?;
        // An earlier cluster may have left its identity in this folder.
        self.paths.identity.replace(control.identity, || adoption.complete(&self.paths.data))?;
        Ok(AdoptionResult { identity: control.identity, timeline: control.timeline, notes })
    }
}

/// The settings in the directory's own files that no longer apply.
fn own_settings(data: &Path) -> Vec<String> {
    let mut notes = Vec::new();
    let path: PathBuf = data.join("postgresql.conf");
    for line in safe_fs::read_to_string(&path).unwrap_or_default().lines() {
        let line = line.split('#').next().unwrap_or_default().trim();
        let Some((key, value)) = line.split_once('=') else { continue };
        let (key, value) = (key.trim().to_ascii_lowercase(), value.trim());
        // initdb writes these settings itself.
        if [
            "datestyle",
            "default_text_search_config",
            "dynamic_shared_memory_type",
            "log_timezone",
            "timezone",
        ]
        .contains(&key.as_str())
            || key.starts_with("lc_")
        {
            continue;
        }
        notes.push(if is_managed(&key) {
            format!("postgresql.conf: {key} = {value} is ignored: the cluster decides it")
        } else {
            format!("postgresql.conf: {key} = {value} is ignored: write it to [engine.parameters] to keep it")
        });
    }
    let hba = safe_fs::read_to_string(&data.join("pg_hba.conf")).unwrap_or_default();
    let lines = hba.lines().filter(|l| !l.trim().is_empty() && !l.trim().starts_with('#')).count();
    if lines > 0 {
        notes.push(format!("pg_hba.conf: its {lines} lines are ignored: write local ones to engine.hba"));
    }
    notes
}
