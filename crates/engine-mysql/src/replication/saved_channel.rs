//! Applies a log that was set aside with MariaDB's own applier, on the channel `saved`. Only this applier can
//! change the rows of a placeholder (`memory_tables/`).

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
use crate::dialect::mariadb::binlog;
use crate::session::{MysqlSession, column};
use crate::state::Mysql;

const ACTION: &str = "apply the log that was set aside";
const LOG: &str = "received-saved.000001";
const INDEX: &str = "received-saved.index";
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
            // The applier skips what its own server has written.
            "set global server_id = 4294967294",
            &change,
            // The parallel applier crashes on a log that names no file of a primary.
            "set global saved.slave_parallel_mode = 'none'",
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
                result = Err(EngineError::NeedsRebuild(without_values(&text("Last_SQL_Error"))));
            }
            sleep(POLL_INTERVAL).await;
        }
        self.close_channel(&mut session).await.and(result)
    }

    /// Removes the channel, also one that an interrupted call has left.
    pub(super) async fn close_channel(&self, session: &mut MysqlSession) -> Result<(), EngineError> {
        if !self.log_file(INDEX).exists() {
            return Ok(());
        }
        session.run_ignoring(ACTION, "stop slave 'saved'", NO_CHANNEL).await?;
        let id = self.config.server_id;
        session.run(ACTION, &format!("set global server_id = {id}, session server_id = {id}")).await?;
        // A session keeps the `server_id` that it has begun with.
        self.close_idle();
        session.run_ignoring(ACTION, "reset slave 'saved' all", NO_CHANNEL).await?;
        for name in ["master-saved.info", "relay-log-saved.info"] {
            remove_file(&self.own_file(name))?;
        }
        [LOG, "received-saved.000002", INDEX].iter().try_for_each(|name| remove_file(&self.log_file(name)))
    }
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
        return Err(io::Error::other(format!("the log that was set aside lacks the transaction {to}")));
    }
    log.flush()
}
