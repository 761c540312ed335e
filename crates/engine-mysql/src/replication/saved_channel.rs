//! Applies a log that was set aside with MariaDB's own applier, on the channel `saved`. Only this applier can
//! change the rows of a placeholder (`memory_tables/`). The log from the store has a channel of the same
//! kind.

use std::fs;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::sleep;
use trine_engine_core::EngineError;
use trine_engine_core::common::files::remove_file;
use trine_engine_core::common::log_excerpt::without_values;
use trine_engine_core::common::safe_fs;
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
    /// Applies the events that `write` makes. Returns the applier's error code and message if it stops early.
    pub(super) async fn apply_on_channel(
        &self,
        write: impl FnOnce(&mut BufWriter<fs::File>) -> io::Result<()> + Send + 'static,
    ) -> Result<Option<(u16, String)>, EngineError> {
        let mut session = self.new_session().await?;
        self.account
            .write(&self.log_file(INDEX), format!("{}/{LOG}\n", self.paths.relative_logs()).as_bytes())?;
        let (path, owner) = (self.log_file(LOG), self.account.owner());
        let written = blocking(move || {
            let mut log = BufWriter::new(safe_fs::create(&path, 0o600, owner)?);
            log.write_all(&MAGIC)?;
            write(&mut log)?;
            // This also flushes the buffer.
            log.stream_position()
        });
        let length = written.await.map_err(EngineError::io("write", self.log_file(LOG)))?;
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
        let fault = loop {
            let status = session.row(ACTION, "show slave 'saved' status").await?;
            let text = |name: &str| {
                let value = status.as_ref().and_then(|row| column::<String>(row, name));
                value.ok_or(EngineError::Unreadable { action: ACTION })
            };
            if text("Relay_Log_File")? != LOG || text("Relay_Log_Pos")? == length.to_string() {
                break None;
            }
            if text("Slave_SQL_Running")? != "Yes" {
                let code = text("Last_SQL_Errno")?.parse().unwrap_or(0);
                break Some((code, without_values(&text("Last_SQL_Error")?)));
            }
            sleep(POLL_INTERVAL).await;
        };
        self.close_channel(&mut session).await.map(|()| fault)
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

/// Writes the transactions after `from`, up to `to`.
pub(super) fn write_log(files: &[PathBuf], mut from: u64, to: u64, log: &mut impl Write) -> io::Result<()> {
    for file in files {
        copy_parts(file, &binlog::parts_to_apply(file, &mut from, to)?, log)?;
    }
    if from < to {
        return Err(io::Error::other(format!("the binlog that was set aside lacks the transaction {to}")));
    }
    Ok(())
}

pub(super) fn copy_parts(file: &Path, parts: &[Range<u64>], log: &mut impl Write) -> io::Result<()> {
    let (mut input, mut at) = (BufReader::new(safe_fs::open(file)?), 0);
    for part in parts {
        input.seek_relative(part.start.wrapping_sub(at).cast_signed())?;
        io::copy(&mut input.by_ref().take(part.end - part.start), log)?;
        at = part.end;
    }
    Ok(())
}
