//! A copy of this node's own data by `mariadb-backup`, at a limited rate.
//!
//! The tool's `--throttle` also slows its copy of the redo log, which then never catches up. So the agent
//! takes the tool's stream, and pauses only before the data of tablespaces. The tool copies other files while
//! it holds a lock.
//!
//! A pause also holds the redo log back, and the copy fails if the database overwrites this log first. So a
//! pause is short, and there is none after a part of the redo log.

use std::io;
use std::path::Path;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::process::Child;
use tokio::time::{Instant, sleep_until};
use trine_engine_core::EngineError;
use trine_engine_core::common::tool::ToolOutput;

use super::backup::{MAX_PIECE, failure_reason, read_messages};
use super::backup_filter::Filter;
use crate::state::Mysql;

const TOOL: &str = "mariadb-backup";
/// The tool writes up to 10 MiB at once. So a large table is copied at 10 MiB/s or more.
const MAX_PAUSE: Duration = Duration::from_secs(1);

impl Mysql {
    /// Copies the running database into the new folder `to`, at about `rate` bytes a second. The copy is not
    /// prepared. Dropping the future ends the tools.
    pub(crate) async fn copy_at_rate(&self, to: &Path, rate: u64) -> Result<(), EngineError> {
        self.account.make_dir(to)?;
        let mut unpacking = self.start_unpacking(to)?;
        let started = self.backup_command().spawn();
        let mut backup = started.map_err(EngineError::io("run", self.binaries.tool(TOOL)))?;
        let pipes = backup.stdout.take().zip(unpacking.stdin.take());
        let (from, into) =
            pipes.ok_or(EngineError::Tool { tool: TOOL, output: "it has no output".into() })?;
        // When one tool ends, the closed pipe ends the other.
        let (passed, backup, unpacking) =
            tokio::join!(pass_at_rate(from, into, rate), wait_for_end(backup), wait_for_end(unpacking));
        let backup = backup.map_err(EngineError::io("run", TOOL))?;
        // A tool that can't pass its stream on only reports the closed pipe.
        if !backup.ok && passed.is_ok() {
            self.check_page_of_backup(&backup.text).await;
            return Err(EngineError::Tool { tool: TOOL, output: failure_reason(&backup.text) });
        }
        let unpacking = unpacking.map_err(EngineError::io("run", "mbstream"))?;
        // `mbstream` also ends with 0 if it can't create a file.
        self.check_tool("mbstream", &ToolOutput { ok: unpacking.ok && passed.is_ok(), ..unpacking })
    }
}

/// Passes the stream of a backup on, and closes both ends.
async fn pass_at_rate(
    mut from: impl AsyncRead + Unpin,
    mut into: impl AsyncWrite + Unpin,
    rate: u64,
) -> io::Result<()> {
    let (mut filter, mut piece, mut due) = (Filter::default(), vec![0; MAX_PIECE], Instant::now());
    loop {
        let length = from.read(&mut piece).await?;
        if length == 0 {
            return into.flush().await;
        }
        let passed = filter.pass(piece.get(..length).unwrap_or_default());
        let bytes = std::mem::take(&mut filter.tablespace_bytes);
        if std::mem::take(&mut filter.has_redo_log) {
            due = Instant::now();
        }
        if bytes > 0 {
            sleep_until(due).await;
            let nanos = bytes.saturating_mul(1_000_000_000) / rate.max(1);
            due = Instant::now() + Duration::from_nanos(nanos).min(MAX_PAUSE);
        }
        into.write_all(&passed).await?;
    }
}

async fn wait_for_end(mut tool: Child) -> io::Result<ToolOutput> {
    let text = read_messages(tool.stderr.take().ok_or(io::ErrorKind::BrokenPipe)?).await;
    Ok(ToolOutput { ok: tool.wait().await?.success(), text, stderr: String::new() })
}
