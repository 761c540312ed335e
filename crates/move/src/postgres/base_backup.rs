//! A node's own copy of the source of a stream.

use std::fs;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;
use tokio::time::timeout;
use trine_engine_core::common::account::Account;
use trine_engine_core::common::files::{remove_tree, sync_dir};
use trine_engine_core::common::{safe_fs, tool};
use trine_engine_postgres::{DEFAULTS_FILE, LOCALE, settings_text};

use super::settings::inherited;
use crate::error::{MoveInError, MoveResult};
use crate::server::{Session, output, with_parameter};
use crate::state::Move;

const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// What stays the same in a round.
pub(super) struct Node {
    pub(super) account: Account,
    programs: PathBuf,
    pub(super) data: PathBuf,
    /// The name of this node's slot and connections.
    pub(super) name: String,
    pub(super) url: String,
    pub(super) log: PathBuf,
}

impl Node {
    pub(super) fn of(work: &Move) -> MoveResult<Self> {
        let config = &work.config;
        let name = format!("{}_{}", work.name, config.node.as_str().replace('-', "_"));
        Ok(Self {
            account: Account::find(config.engine.user.as_deref(), Some("postgres"), "engine.user")?,
            programs: config.engine.bin_dir.clone().unwrap_or_default(),
            data: config.data_dir(),
            url: with_parameter(&work.source.url(None), "application_name", &name),
            name,
            log: config.dir.join("log/standby.log"),
        })
    }

    /// A program that runs as the database's user.
    pub(super) fn command(&self, name: &str) -> Command {
        let mut command = Command::new(self.programs.join(name));
        tool::configure_command(&mut command, &self.account);
        command.current_dir("/").stdin(Stdio::null());
        command
    }

    pub(super) fn has_copy(&self) -> bool {
        self.data.join("PG_VERSION").exists()
    }

    /// Fields of the copy's control file.
    pub(super) async fn control<const N: usize>(&self, names: [&str; N]) -> MoveResult<[String; N]> {
        let text = output(self.command("pg_controldata").arg(&self.data)).await?;
        Ok(names.map(|name| {
            text.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default().trim().to_owned()
        }))
    }
}

pub(super) fn fresh_folder(node: &Node) -> PathBuf {
    node.data.with_extension("move")
}

pub(super) async fn copy(work: &Move, node: &Node, source: &mut Session) -> MoveResult {
    let fresh = fresh_folder(node);
    remove_tree(&fresh).and_then(|()| node.account.make_dir(&fresh))?;
    drop(fs::remove_file(&node.log));
    let mut command = node.command("pg_basebackup");
    command.arg("-D").arg(&fresh).args([
        "-d",
        &node.url,
        "-S",
        &node.name,
        "-Xstream",
        "-cfast",
        "-w",
        "--no-manifest",
    ]);
    let mut copying = std::pin::pin!(command.envs(work.source.environment()).output());
    let asked = format!(
        "select pg_size_pretty(backup_streamed) || ' of ' || pg_size_pretty(backup_total) from \
         pg_stat_progress_basebackup join pg_stat_activity using (pid) where application_name = '{}'",
        node.name
    );
    let ended = loop {
        match timeout(REPORT_INTERVAL, &mut copying).await {
            Ok(ended) => {
                break ended.map_err(|e| MoveInError::with_cause("can't start pg_basebackup", &e))?;
            }
            Err(_) => {
                let done = source.texts(&asked).await.unwrap_or_default().concat();
                work.progress(format!("{} copies the source: {done}", work.config.node));
            }
        }
    };
    if !ended.status.success() {
        return Err(MoveInError::failed(format!(
            "can't copy the source: {}",
            String::from_utf8_lossy(&ended.stderr).trim()
        )));
    }
    // The source's configuration may be outside its data directory.
    let mut settings = inherited(&work.source).await?;
    settings.retain(|name, _| LOCALE.contains(&&**name));
    settings.insert("wal_level".to_owned(), source.row("show wal_level").await?.text(0));
    // The copy has the source's replication origins, and does not start without room for them.
    let limits = "select name, setting from pg_settings where name in ('max_replication_slots', \
        'max_active_replication_origins') and setting::int > case when name ~ 'slots' then 16 else 10 end";
    settings.extend(source.rows(limits).await?.iter().map(|row| (row.text(0), row.text(1))));
    node.account.write(&fresh.join(DEFAULTS_FILE), settings_text(&settings).as_bytes())?;
    // The cluster's log must not get into the source's archive.
    let altered = fresh.join("postgresql.auto.conf");
    if let Ok(text) = safe_fs::read(&altered) {
        let kept = text.split_inclusive(|byte| *byte == b'\n').filter(|line| !line.starts_with(b"archive_"));
        node.account.write(&altered, &kept.collect::<Vec<_>>().concat())?;
    }
    fs::rename(&fresh, &node.data)?;
    Ok(node.data.parent().map_or(Ok(()), sync_dir)?)
}
