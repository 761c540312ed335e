//! A copy by `mariadb-backup`, streamed from the primary.

use std::collections::VecDeque;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;
use std::{fs, io};

use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::time::sleep;
use trine_engine_core::common::files::remove_file;
use trine_engine_core::common::log_excerpt::without_values;
use trine_engine_core::common::safe_fs;
use trine_engine_core::common::tool::{Tool, ToolOutput, configure_command};
use trine_engine_core::{EngineError, Progress};
use trine_platform::BoxStream;
use trine_protocol::NodeName;

use super::CopyOffer;
use super::backup_filter::{Filter, MAX_HEADER, excluded_folders};
use crate::dialect::mariadb::{first_of_each_domain, last_in_list};
use crate::lifecycle::recovery_check::stored_position;
use crate::log_end::LogEnd;
use crate::paths::own;
use crate::state::Mysql;
use crate::tunnel_messages::{receive_json, send_json};

/// The length of the longest piece, in bytes.
pub(super) const MAX_PIECE: usize = 256 << 10;
/// How many lines of the tool's output are kept, about.
const MAX_LINES: usize = 500;
/// Sent instead of a piece's length if the copy has failed. The reason follows.
const FAILED: u32 = u32::MAX;
/// The file in which a backup says how far it reaches: its newer name and its older name.
pub(crate) const POSITION_FILES: [&str; 2] = ["mariadb_backup_binlog_info", "xtrabackup_binlog_info"];

/// The user lock by which the probes know that `mariadb-backup` runs for trine, and blocks only DDL.
pub(crate) const BACKUP_MARK: &str = "'trine backup'";

impl Mysql {
    /// Holds [`BACKUP_MARK`] while `backup` runs. Another backup may have it first.
    pub(crate) async fn marked<T>(&self, backup: impl Future<Output = T>) -> T {
        let mark = async {
            let (mut session, take) = (self.new_session().await?, format!("do get_lock({BACKUP_MARK}, 0)"));
            loop {
                session.run("mark a backup", &take).await?;
                sleep(Duration::from_secs(1)).await;
            }
        };
        let mut backup = std::pin::pin!(backup);
        tokio::select! {
            done = &mut backup => done,
            Err::<(), EngineError>(error) = mark => {
                tracing::debug!(error = error.chain(), "the backup goes on without its mark");
                backup.await
            }
        }
    }

    /// The command that writes a backup of the running database to its standard output.
    pub(super) fn backup_command(&self) -> Command {
        let program = self.binaries.tool("mariadb-backup");
        let mut command = Command::new(&program);
        command.arg(format!("--defaults-file={}", self.paths.credentials().display()));
        command.args(["--backup", "--stream=xbstream", "--parallel=1"]);
        // At its end, the tool blocks commits until its next look at the redo log: by default for a second.
        command.arg("--log-copy-interval=50");
        command.arg(format!("--datadir={}", self.paths.data.display()));
        command.arg(format!("--target-dir={}", self.paths.tools.display()));
        if let Some(folders) = excluded_folders(&self.paths.data) {
            command.arg(format!("--databases-exclude={folders}"));
        }
        command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .current_dir(&self.paths.tools);
        configure_command(&mut command, &self.account);
        command
    }

    /// Starts `mbstream`, which writes the files of the backup on its standard input into `folder`.
    pub(super) fn start_unpacking(&self, folder: &Path) -> Result<Child, EngineError> {
        let program = self.binaries.tool("mbstream");
        let mut command = Command::new(&program);
        command.args(["-x", "-C"]).arg(folder).current_dir(&self.paths.tools);
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
        configure_command(&mut command, &self.account);
        command.spawn().map_err(EngineError::io("run", program))
    }

    /// Reads the data with `mariadb-backup`, and sends the backup in pieces. An empty piece says that the
    /// backup is complete. Without it, a stream that ends is incomplete. If the tool fails, the reason is
    /// sent last.
    pub(crate) async fn send_backup(&self, to: &NodeName, mut stream: BoxStream) -> io::Result<()> {
        let mut child = self.backup_command().spawn()?;
        let (Some(mut out), Some(err)) = (child.stdout.take(), child.stderr.take()) else {
            return Err(io::Error::other("the backup has no output"));
        };
        let said = tokio::spawn(read_messages(err));
        let mut piece = vec![0; MAX_PIECE - MAX_HEADER];
        let mut filter = Filter::default();
        loop {
            let length = out.read(&mut piece).await?;
            if length == 0 {
                break;
            }
            let passed = filter.pass(piece.get(..length).unwrap_or_default());
            if !passed.is_empty() {
                stream.write_u32(u32::try_from(passed.len()).unwrap_or(0)).await?;
                stream.write_all(&passed).await?;
            }
        }
        let ended = child.wait().await?;
        if !ended.success() {
            let said = said.await.unwrap_or_default();
            self.check_page_of_backup(&said).await;
            let lines: Vec<&str> = said.lines().collect();
            let end = lines.get(lines.len().saturating_sub(6)..).unwrap_or_default().join("\n");
            tracing::warn!(%to, %ended, said = end, "mariadb-backup failed");
            stream.write_u32(FAILED).await?;
            return send_json(&mut stream, &failure_reason(&said)).await;
        }
        stream.write_u32(0).await?;
        stream.flush().await?;
        // The other node closes the stream once it has received everything.
        let _ = stream.read_u8().await;
        Ok(())
    }

    /// Makes a copy from what [`send_backup`](Self::send_backup) sends.
    pub(crate) async fn receive_backup(
        &self,
        mut stream: BoxStream,
        offer: &CopyOffer,
        node: &NodeName,
        progress: &watch::Sender<Progress>,
    ) -> Result<(), EngineError> {
        let fresh = &self.paths.fresh;
        self.account.make_dir(fresh)?;
        self.unpack(&mut stream, offer, node, progress).await?;
        progress.send_replace(Progress { phase: "preparing".into(), done: 0, total: None });
        self.prepare_backup(fresh).await?;
        let reaches = POSITION_FILES.iter().find_map(|name| safe_fs::read_to_string(&fresh.join(name)).ok());
        let gtids = reaches.as_deref().map(gtids_in).ok_or_else(|| EngineError::Tool {
            tool: "mariadb-backup",
            output: format!(
                "does not say how far the copy reaches: there is no {}",
                POSITION_FILES.join(", nor a ")
            ),
        })?;
        // Empty: nothing was ever committed. The primary would send a missing domain again.
        if !gtids.is_empty() {
            self.account.write(&fresh.join(own::COPIED_TO), format!("{gtids}\n").as_bytes())?;
        }
        Ok(())
    }

    /// Makes a data directory of a backup. After this, it needs no particular version of the tool.
    pub(crate) async fn prepare_backup(&self, folder: &Path) -> Result<(), EngineError> {
        remove_isl_files(folder)?;
        let program = self.binaries.tool("mariadb-backup");
        let tool = Tool { program, account: &self.account, workdir: &self.paths.tools };
        // The tool reads only the backup's own settings, such as the page size and the plugin with the keys.
        // `--no-defaults` would hide them.
        let mut args = vec!["--prepare".to_owned(), format!("--target-dir={}", folder.display())];
        args.extend(self.fitted.borrow().1.map(|bytes| format!("--use-memory={bytes}")));
        let said = tool.run(&args, |_| {}).await?;
        let text = read_messages(said.text.as_bytes()).await;
        let stored = text.lines().find_map(stored_position);
        self.check_tool("mariadb-backup --prepare", &ToolOutput { text, ..said })?;
        self.record_new_copy(folder, stored)
    }

    /// Receives the pieces, and passes them to `mbstream`, which writes the files.
    async fn unpack(
        &self,
        stream: &mut BoxStream,
        offer: &CopyOffer,
        node: &NodeName,
        progress: &watch::Sender<Progress>,
    ) -> Result<(), EngineError> {
        let mut child = self.start_unpacking(&self.paths.fresh)?;
        let (Some(mut into), Some(mut err)) = (child.stdin.take(), child.stderr.take()) else {
            return Err(EngineError::Tool { tool: "mbstream", output: "it accepts no input".into() });
        };
        let broke = |source| EngineError::Peer { action: "copy the data of", node: node.clone(), source };
        let mut piece = Vec::new();
        let mut done = 0;
        let taken = async {
            loop {
                let length = stream.read_u32().await.map_err(broke)? as usize;
                if length == 0 {
                    return Ok(true);
                }
                if length == FAILED as usize {
                    let why: String = receive_json(stream).await.map_err(broke)?;
                    return Err(EngineError::Tool {
                        tool: "mariadb-backup",
                        output: format!("on {node}: {why}"),
                    });
                }
                if length > MAX_PIECE {
                    return Err(broke(io::Error::new(io::ErrorKind::InvalidData, "a piece is too long")));
                }
                piece.resize(length, 0);
                stream.read_exact(&mut piece).await.map_err(broke)?;
                if into.write_all(&piece).await.is_err() {
                    // `mbstream` says why on its stderr.
                    return Ok(false);
                }
                done += length as u64;
                let total = Some(offer.bytes.max(done));
                progress.send_replace(Progress { phase: "copying".into(), done, total });
            }
        };
        let whole = taken.await?;
        drop(into);
        let mut text = String::new();
        let _ = err.read_to_string(&mut text).await;
        let ended = child.wait().await.map_err(EngineError::io("run", "mbstream"))?;
        let said = ToolOutput { ok: whole && ended.success(), text, stderr: String::new() };
        self.check_tool("mbstream", &said)
    }
}

/// Returns the last lines of the tool's output, without the dumps of pages and records, which have the users'
/// rows: ` len 4; hex 61626364; asc abcd;`.
pub(super) async fn read_messages(output: impl AsyncRead + Unpin) -> String {
    let (mut lines, mut last) = (BufReader::new(output).split(b'\n'), VecDeque::new());
    while let Ok(Some(line)) = lines.next_segment().await {
        let line = String::from_utf8_lossy(&line);
        if !line.ends_with(';') && !line.contains("; hex ") {
            last.drain(..last.len().saturating_sub(MAX_LINES));
            last.push_back(without_values(&line));
        }
    }
    Vec::from(last).join("\n")
}

/// Returns the part of the tool's output that says why the tool failed, in one line.
pub(super) fn failure_reason(said: &str) -> String {
    // `[00] 2026-12-18 19:45:41 Can't open dir ./lost+found`
    let plain =
        |line: &str| line.trim_start_matches(|c: char| "[]-: ".contains(c) || c.is_ascii_digit()).to_owned();
    let tells = |line: &&str| {
        let line = line.to_ascii_lowercase();
        ["error", "can't", "cannot", "failed", "denied", "not found"].iter().any(|word| line.contains(word))
    };
    let mut lines: Vec<String> = said.lines().filter(tells).map(plain).collect();
    if lines.is_empty() {
        lines.extend(said.lines().next_back().map(plain));
    }
    let first: Vec<String> = lines.into_iter().take(3).collect();
    first.join("; ").chars().take(800).collect()
}

/// Removes the `.isl` files of tables that were created with `data directory`. The copy has the data of these
/// tables in its own folder, but an `.isl` file still names the old path. It would lead the database to
/// another file of the same table: an older one, or, on the same machine, the primary's.
fn remove_isl_files(folder: &Path) -> Result<(), EngineError> {
    for entry in fs::read_dir(folder).map_err(EngineError::io("read", folder))?.flatten() {
        let path = entry.path();
        if entry.file_type().is_ok_and(|t| t.is_dir()) {
            remove_isl_files(&path)?;
        } else if path.extension().is_some_and(|e| e == "isl") && path.with_extension("ibd").exists() {
            let was = safe_fs::read_to_string(&path).unwrap_or_default();
            tracing::info!(
                file = was.trim(),
                "in the new copy, this table's file is in the data directory, not at this path"
            );
            remove_file(&path)?;
        }
    }
    Ok(())
}

/// The GTIDs that a backup has reached. The text has a file name, an offset and GTIDs, separated by tabs.
/// GTIDs of several domains are on several lines.
fn gtids_in(text: &str) -> String {
    first_of_each_domain(text.trim().splitn(3, '\t').nth(2).unwrap_or_default())
}

/// Returns how far a backup reaches in the cluster's domain.
pub(crate) fn parse_position(text: &str) -> LogEnd {
    last_in_list(&gtids_in(text)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_is_found_among_the_tools_words() {
        let said = "[00] 2026-12-18 19:45:41 Connecting to server\n[00] 2026-12-18 19:45:41 Can't open dir \
            ./lost+found\n\
            [00] 2026-12-18 19:45:41 merror: xb_load_tablespaces() failed with error Generic error.\nbye\n";
        assert_eq!(
            failure_reason(said),
            "Can't open dir ./lost+found; merror: xb_load_tablespaces() failed with error Generic error."
        );
        assert_eq!(failure_reason("killed\n"), "killed");
    }

    #[test]
    fn a_table_has_one_file() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("app")).unwrap();
        for file in ["far.ibd", "far.isl", "other.isl"] {
            fs::write(dir.path().join("app").join(file), "/far/app/far.ibd").unwrap();
        }
        remove_isl_files(dir.path()).unwrap();
        let left = |file: &str| dir.path().join("app").join(file).exists();
        assert!(left("far.ibd") && !left("far.isl") && left("other.isl"));
    }

    #[test]
    fn how_far_a_copy_reaches() {
        assert_eq!(parse_position("binlog.000001\t2386\t0-1-5\n").number, 5);
        assert_eq!(parse_position("binlog.000001\t2386\t\n"), LogEnd::default());
        assert_eq!(parse_position(""), LogEnd::default());
    }
}
