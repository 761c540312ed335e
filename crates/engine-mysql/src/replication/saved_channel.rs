//! Applies a log that was set aside with MariaDB's own applier, on the channel `saved`. Only this applier can
//! change the rows of a placeholder (`memory_tables/`). The log from the store has a channel of the same
//! kind.

use std::fs;
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::sleep;
use trine_engine_core::EngineError;
use trine_engine_core::common::files::remove_file;
use trine_engine_core::common::log_excerpt::without_values;
use trine_engine_core::common::safe_fs::{self, Owner};
use trine_engine_core::guard::blocking;

use crate::binlog_format::MAGIC;
use crate::dialect::Dialect;
use crate::dialect::mariadb::binlog;
use crate::session::{MysqlSession, column};
use crate::state::Mysql;

const ACTION: &str = "apply the binlog that was set aside";
const LOG: &str = "received-saved.000001";
const INDEX: &str = "received-saved.index";
const SAVED_CHANNEL: &str = "saved";
/// The channel for the log from the store.
pub(crate) const FETCHED_CHANNEL: &str = "restore";
/// The error code for a channel that does not exist (`WARN_NO_MASTER_INFO`).
const NO_CHANNEL: u16 = 1617;
const POLL_INTERVAL: Duration = Duration::from_millis(10);

impl Mysql {
    /// Applies the transactions after `from`, up to `to`.
    pub(super) async fn apply_on_channel(
        &self,
        files: &[PathBuf],
        from: u64,
        to: u64,
    ) -> Result<(), EngineError> {
        let mut session = self.new_session().await?;
        self.account
            .write(&self.log_file(INDEX), format!("{}/{LOG}\n", self.paths.relative_logs()).as_bytes())?;
        let (files, path, owner) = (files.to_vec(), self.log_file(LOG), self.account.owner());
        blocking(move || write_log(&files, from, to, &path, owner).map_err(EngineError::io("write", path)))
            .await?;
        let change = format!(
            "change master 'saved' to master_host = 'none', master_use_gtid = no, relay_log_file = '{LOG}', \
             relay_log_pos = 4"
        );
        for statement in [
            &change,
            &serial_applier(SAVED_CHANNEL),
            super::LENIENT_APPLIER,
            "start slave 'saved' sql_thread",
        ] {
            session.run(ACTION, statement).await?;
        }
        let mut result = Ok(());
        while result.is_ok() && self.log_end(&mut session).await?.number < to {
            let status = session.row(ACTION, "show slave 'saved' status").await?;
            let text =
                |name: &str| status.as_ref().and_then(|row| column::<String>(row, name)).unwrap_or_default();
            if text("Slave_SQL_Running") != "Yes" {
                let (why, last) =
                    (without_values(&text("Last_SQL_Error")), self.log_end(&mut session).await?);
                self.set_replay_fault(
                    last.number..to,
                    text("Last_SQL_Errno").parse().unwrap_or(0),
                    why.clone(),
                );
                result = Err(EngineError::NeedsRebuild(why));
            }
            sleep(POLL_INTERVAL).await;
        }
        self.close_channel(&mut session).await.and(result)
    }

    /// The index of a channel's relay log. It exists as long as the channel may exist.
    pub(crate) fn channel_index(&self, channel: &str) -> PathBuf {
        self.log_file(&format!("received-{channel}.index"))
    }

    /// Removes the channel, also one that an interrupted call has left.
    pub(crate) async fn close_channel(&self, session: &mut MysqlSession) -> Result<(), EngineError> {
        for channel in [SAVED_CHANNEL, FETCHED_CHANNEL] {
            let (index, logs) = (self.channel_index(channel), self.paths.logs());
            if !index.exists() {
                continue;
            }
            match self.config.dialect {
                Dialect::MariaDb => self.reset_channel(session, channel).await?,
                Dialect::MySql => self.stop_following(session).await?,
            }
            let prefix = format!("received-{channel}.0");
            for entry in fs::read_dir(&logs).map_err(EngineError::io("read", &logs))?.flatten() {
                if entry.file_name().to_string_lossy().starts_with(&prefix) {
                    remove_file(&entry.path())?;
                }
            }
            remove_file(&index)?;
        }
        Ok(())
    }

    /// Like [`close_channel`](Self::close_channel), for a caller without a session.
    pub(crate) async fn close_fetched_channel(&self) -> Result<(), EngineError> {
        if self.channel_index(FETCHED_CHANNEL).exists() {
            self.close_channel(&mut self.new_session().await?).await?;
        }
        Ok(())
    }

    async fn reset_channel(&self, session: &mut MysqlSession, channel: &str) -> Result<(), EngineError> {
        session.run_ignoring(ACTION, &format!("stop slave '{channel}'"), NO_CHANNEL).await?;
        let id = self.config.server_id;
        session.run(ACTION, &format!("set global server_id = {id}, session server_id = {id}")).await?;
        // A session keeps the `server_id` that it has begun with.
        self.close_idle();
        session.run_ignoring(ACTION, &format!("reset slave '{channel}' all"), NO_CHANNEL).await?;
        remove_file(&self.own_file(&format!("master-{channel}.info")))?;
        remove_file(&self.own_file(&format!("relay-log-{channel}.info")))
    }
}

/// Prepares MariaDB's applier on a channel without a receiver. It would skip what its own server has written,
/// and the parallel applier crashes on a log that names no file of a primary.
pub(crate) fn serial_applier(channel: &str) -> String {
    format!("set global server_id = 4294967294; set global `{channel}`.slave_parallel_mode = 'none'")
}

fn write_log(files: &[PathBuf], mut from: u64, to: u64, path: &Path, owner: Owner) -> io::Result<()> {
    let mut log = BufWriter::new(safe_fs::create(path, 0o600, owner)?);
    log.write_all(&MAGIC)?;
    for file in files {
        let (mut input, mut at) = (BufReader::new(safe_fs::open(file)?), 0);
        for part in binlog::parts_to_apply(file, &mut from, to)? {
            input.seek_relative(part.start.wrapping_sub(at).cast_signed())?;
            io::copy(&mut input.by_ref().take(part.end - part.start), &mut log)?;
            at = part.end;
        }
    }
    if from < to {
        return Err(io::Error::other(format!("the binlog that was set aside lacks the transaction {to}")));
    }
    log.flush()
}
