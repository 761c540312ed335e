//! Completes the user's own archive of the log (`archive_mode` with an `archive_command`) after a change of
//! the primary.
//!
//! PostgreSQL archives the log that a primary writes itself. For a restore up to the newest row, three things
//! would be missing:
//! - the last segments of the previous primary, if that primary was lost before they were archived. The new
//!   primary has these segments, but takes them for archived, because it received them as a standby;
//! - the segments that only a former primary has;
//! - history files for the epochs between two primaries. A restore looks for the newest timeline by counting
//!   up from the timeline of the backup, and stops at the first number without a history file.
//!
//! The agent therefore runs the user's command for these files itself, as the database's user. It does so
//! beside PostgreSQL's own archiver, which would stop at the first file that the archive refuses because the
//! file is there already.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use std::{fs, io};

use tokio::time::sleep;
use trine_engine_core::common::safe_fs;
use trine_engine_core::common::tool::Tool;
use trine_engine_core::{EngineError, Fork};
use trine_platform::if_found;
use trine_protocol::Epoch;

use super::rejoin::parse_wal_file;
use crate::Postgres;
use crate::timeline::{self, TimelineHistory};

/// The pause after a round in which a file failed: the first pause, and the longest one.
const RETRY_DELAYS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));
/// How often the agent checks whether there is still something to wait for.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How many files may fail in a round if the archive has taken nothing since the previous round. The other
/// files wait for the next round.
const MAX_FAILURES: usize = 3;
/// How often the archive may refuse a file while it takes other files. After that the file counts as already
/// archived.
const MAX_REFUSALS: u32 = 3;
/// The name of a segment that no cluster archives: the log begins with the next segment.
const FIRST_SEGMENT: &str = "000000010000000000000000";
/// The number of epochs before its own for which a primary archives history files.
const HISTORY_FILES: u64 = 200;

/// Copies the files that are marked for the archive from the log to a folder ($1), and marks them as
/// archived. PostgreSQL may reuse a segment during the copy. The segment then has another name afterwards,
/// and the copy is ignored.
const SAVE_SCRIPT: &str = r#"for mark in pg_wal/archive_status/*.ready; do
    name=${mark##*/}; name=${name%.ready}; from=pg_wal/$name
    [ -f "$from" ] || continue
    before=$(stat -c %i "$from") && cp "$from" "$1/.new" || exit 1
    [ "$(stat -c %i "$from")" = "$before" ] || continue
    sync "$1/.new" && mv "$1/.new" "$1/$name" || exit 1
    mv "$mark" "pg_wal/archive_status/$name.done" || [ ! -e "$mark" ] || exit 1
done"#;

/// Copies a segment ($1) to a file ($2). Fails if PostgreSQL has reused the segment during the copy.
const COPY_SCRIPT: &str =
    r#"before=$(stat -c %i "$1") && cp "$1" "$2" && [ "$(stat -c %i "$1")" = "$before" ]"#;

/// A file that the archive may lack.
#[derive(Debug)]
struct MissingFile {
    name: String,
    from: MissingFileSource,
    refused: u32,
}

#[derive(Debug)]
enum MissingFileSource {
    /// The folder with the files that a former primary had not archived.
    Unarchived,
    /// The log of this node's copy.
    Wal,
    /// A history file with this text.
    HistoryText(String),
}

impl MissingFile {
    fn new(name: String, from: MissingFileSource) -> Self {
        Self { name, from, refused: 0 }
    }
}

/// The archive settings of the database, and its progress.
struct ArchiveSettings {
    /// Whether standbys archive, too.
    always: bool,
    command: String,
    /// The number of files that the database has archived itself.
    archived: i64,
}

const ARCHIVE_SETTINGS: &str = "select current_setting('archive_mode'), current_setting('archive_command'), \
    (select archived_count from pg_stat_archiver)";

impl Postgres {
    /// The folder for files that a former primary had not archived. They stay there until they are archived.
    fn unarchived(&self) -> PathBuf {
        self.paths.dir.join("unarchived")
    }

    /// The names of the files that this node has not archived since it was the primary.
    pub(crate) fn unarchived_files(&self) -> Result<BTreeSet<String>, EngineError> {
        list_files(self.unarchived())
    }

    /// Archives the files that the archive may lack. Returns when that is done, when the database ends, or
    /// when this method is called again. `leads` is the epoch, if this node is its open primary.
    pub(crate) async fn complete_archive(self: Arc<Self>, leads: Option<Epoch>) {
        let run = self.archive_run.fetch_add(1, Ordering::SeqCst) + 1;
        let _one = self.archive_lock.lock().await;
        if let Err(error) = self.archive_missing(run, leads).await {
            tracing::warn!(error = error.chain(), "can't complete the WAL archive now");
        }
    }

    async fn archive_missing(&self, run: u64, leads: Option<Epoch>) -> Result<(), EngineError> {
        let database = self.database_pid()?;
        let is_current =
            || self.archive_run.load(Ordering::SeqCst) == run && self.database_pid().ok() == Some(database);
        let was_primary = self.was_primary.load(Ordering::Relaxed);
        if leads.is_none() && !was_primary && list_files(self.unarchived())?.is_empty() {
            return Ok(());
        }
        let Some(archiver) = self.archive_settings().await? else { return Ok(()) };
        let mut missing = match leads {
            Some(epoch) => {
                // The archive must have the history file of this epoch before it gets those of the numbers in
                // between. Otherwise a restore would take the timeline of an empty history file for the
                // newest one.
                let own =
                    self.paths.wal().join("archive_status").join(timeline::file_name(epoch.0) + ".ready");
                while own.exists() && is_current() {
                    sleep(POLL_INTERVAL).await;
                }
                self.earlier_segments(epoch).await?
            }
            None => Vec::new(),
        };
        if leads.is_none() && !archiver.always {
            self.save_unarchived().await?;
        }
        missing.extend(
            list_files(self.unarchived())?
                .into_iter()
                .map(|name| MissingFile::new(name, MissingFileSource::Unarchived)),
        );
        let (mut pause, longest) = RETRY_DELAYS;
        let mut taken = 0;
        let mut before = None;
        while !missing.is_empty() && is_current() {
            let Some(archiver) = self.archive_settings().await? else { return Ok(()) };
            // Whether the archive has taken a file since the last round, from the agent or from the database.
            let works =
                before.replace(archiver.archived + taken).is_none_or(|then| archiver.archived + taken > then);
            let (mut failed, before_round) = (0, taken);
            for mut file in std::mem::take(&mut missing) {
                if !is_current() || (failed >= MAX_FAILURES && !works) {
                    missing.push(file);
                    continue;
                }
                match self.archive_one(&archiver.command, &file).await? {
                    None => {}
                    Some(true) => {
                        taken += 1;
                        tracing::info!(
                            file = %file.name,
                            "archived a file that the previous primary had not archived"
                        );
                    }
                    Some(false) => {
                        failed += 1;
                        file.refused += u32::from(works);
                        if file.refused < MAX_REFUSALS {
                            missing.push(file);
                        } else {
                            tracing::info!(
                                file = %file.name,
                                "the archive refuses this file, but accepts others: it is already archived"
                            );
                            self.remove_unarchived(&file);
                        }
                    }
                }
            }
            if failed > 0
                && taken == before_round
                && is_current()
                && self.accepts_new_file(&archiver.command).await?
            {
                taken += 1;
            }
            let mut left = if missing.is_empty() { Duration::ZERO } else { pause };
            while !left.is_zero() && is_current() {
                sleep(POLL_INTERVAL).await;
                left = left.saturating_sub(POLL_INTERVAL);
            }
            pause = (pause * 2).min(longest);
        }
        Ok(())
    }

    /// Reads the archive settings. `None`: nothing is archived.
    async fn archive_settings(&self) -> Result<Option<ArchiveSettings>, EngineError> {
        let session = self.session().await?;
        let row = session
            .client
            .query_one(ARCHIVE_SETTINGS, &[])
            .await
            .map_err(EngineError::sql("report what it archives"))?;
        self.return_session(session);
        let (mode, command): (String, String) = (row.get(0), row.get(1));
        let is_on = mode != "off" && !command.trim().is_empty();
        Ok(is_on.then(|| ArchiveSettings { always: mode == "always", command, archived: row.get(2) }))
    }

    /// Runs the archive command for a file. Returns whether the archive took the file. `None`: the file no
    /// longer exists.
    async fn archive_one(&self, command: &str, file: &MissingFile) -> Result<Option<bool>, EngineError> {
        let folder = self.unarchived();
        let copy = match file.from {
            MissingFileSource::Unarchived => folder.join(&file.name),
            _ => self.paths.tools.join(&file.name),
        };
        let path = copy.display().to_string();
        let there = match &file.from {
            MissingFileSource::Unarchived => copy.exists(),
            MissingFileSource::Wal => {
                self.shell(COPY_SCRIPT, &[&format!("pg_wal/{}", file.name), &path]).await?
            }
            MissingFileSource::HistoryText(text) => {
                self.shell("printf %s \"$1\" > \"$2\"", &[text, &path]).await?
            }
        };
        let taken = there && self.shell(&expand_command(command, &path, &file.name), &[]).await?;
        if taken || !matches!(file.from, MissingFileSource::Unarchived) {
            crate::paths::remove_file(&copy)?;
        }
        let gone = !there
            && !matches!(file.from, MissingFileSource::HistoryText(_))
            && !self.paths.wal().join(&file.name).exists();
        Ok((!gone).then_some(taken))
    }

    /// Whether the archive takes a file that it can't have yet. If so, the archive can be reached, and a file
    /// that it refuses is there already.
    ///
    /// The new file has the name of a backup history file. Archives take such files, and restores ignore
    /// them.
    async fn accepts_new_file(&self, command: &str) -> Result<bool, EngineError> {
        let name = format!("{FIRST_SEGMENT}.{:08X}.backup", rand::random::<u32>());
        let text = "trine has checked whether the archive accepts files: you can remove this file.\n";
        Ok(self
            .archive_one(command, &MissingFile::new(name, MissingFileSource::HistoryText(text.to_owned())))
            .await?
            == Some(true))
    }

    fn remove_unarchived(&self, file: &MissingFile) {
        if matches!(file.from, MissingFileSource::Unarchived)
            && let Err(error) = crate::paths::remove_file(&self.unarchived().join(&file.name))
        {
            tracing::warn!(error = error.chain(), "can't remove a file that is already archived");
        }
    }

    /// Runs a script in the data directory as the database's user. Returns whether the script succeeded.
    async fn shell(&self, script: &str, args: &[&str]) -> Result<bool, EngineError> {
        let tool = Tool { program: "/bin/sh".into(), account: &self.account, workdir: &self.paths.data };
        let all: Vec<String> = ["-c", script, "sh"].iter().chain(args).map(|&a| a.to_owned()).collect();
        let said = tool.run(&all, |_| {}).await?;
        if !said.ok {
            tracing::debug!(said = said.last_lines(), "a command for the archive failed");
        }
        Ok(said.ok)
    }

    /// Saves the files that a former primary has not archived. Called before its copy is changed, and soon
    /// after its start as a standby, because a standby removes these files from its log after a while.
    pub(crate) async fn save_unarchived(&self) -> Result<(), EngineError> {
        let marks = self.paths.wal().join("archive_status");
        let ready = list_files(marks)?.iter().filter(|name| name.ends_with(".ready")).count() as u64;
        if ready == 0 {
            return Ok(());
        }
        let folder = self.unarchived();
        self.account.make_dir(&folder)?;
        let room = rustix::fs::statvfs(&folder).map_or(0, |s| s.f_bavail.saturating_mul(s.f_frsize));
        let needed = ready.saturating_mul(self.control().await?.segment);
        let text = format!("{ready} WAL files that {} has not archived", self.config.me);
        let notice = if needed > room / 2 {
            format!("there is no space to keep {text}: they need {needed} bytes")
        } else if !self.shell(SAVE_SCRIPT, &[&folder.display().to_string()]).await? {
            format!("can't keep {text}, in {}", folder.display())
        } else {
            tracing::info!(
                files = ready, folder = %folder.display(),
                "kept the WAL files that this former primary has not archived"
            );
            return Ok(());
        };
        tracing::error!(%notice, "the archive may lack some WAL");
        self.notice(notice);
        Ok(())
    }

    /// The files that the primary of `epoch` has from earlier primaries.
    async fn earlier_segments(&self, epoch: Epoch) -> Result<Vec<MissingFile>, EngineError> {
        let wal = self.paths.wal();
        let segment = self.control().await?.segment;
        let (forks, histories) =
            earlier_histories(&wal, epoch.0).map_err(EngineError::io("read the timelines in", &wal))?;
        let mut missing: Vec<MissingFile> = histories
            .into_iter()
            .map(|(name, text)| MissingFile::new(name, MissingFileSource::HistoryText(text)))
            .collect();
        let line = TimelineHistory { timeline: epoch.0, forks };
        let segments = list_files(wal.clone())?;
        let earlier_segments =
            segments.into_iter().rev().filter(|name| is_earlier_segment(name, &line, segment));
        missing.extend(earlier_segments.map(|name| MissingFile::new(name, MissingFileSource::Wal)));
        Ok(missing)
    }
}

/// The name and the text of a history file.
type HistoryFile = (String, String);

/// The forks in the history file of `timeline`, and the earlier history files, latest first.
fn earlier_histories(wal: &Path, timeline: u64) -> io::Result<(Vec<Fork>, Vec<HistoryFile>)> {
    let own = safe_fs::read_to_string(&wal.join(timeline::file_name(timeline)))?;
    let forks = timeline::parse(&own).unwrap_or_default();
    let numbers = (timeline.saturating_sub(HISTORY_FILES).max(2)..timeline).rev();
    let earlier = numbers.map(|before| {
        let name = timeline::file_name(before);
        let text = if forks.iter().any(|f| f.epoch.0 == before) {
            history_before(&own, before)
        } else {
            safe_fs::read_to_string(&wal.join(&name)).unwrap_or_default()
        };
        (name, text)
    });
    let earlier = earlier.collect();
    Ok((forks, earlier))
}

/// Whether a file is a complete segment that an earlier primary wrote.
fn is_earlier_segment(name: &str, line: &TimelineHistory, segment: u64) -> bool {
    let Some((timeline, number)) = parse_wal_file(name, segment) else { return false };
    let end = number.saturating_add(1).saturating_mul(segment);
    line.forks.iter().any(|&Fork { epoch, end: fork }| epoch.0 == timeline && end <= fork)
}

/// The history file of an earlier timeline. Its text is the part of a later history file that describes the
/// timelines before the earlier one.
fn history_before(later: &str, timeline: u64) -> String {
    let before = |line: &&str| {
        let number = line.split_ascii_whitespace().next().and_then(|n| n.parse::<u64>().ok());
        number.is_some_and(|n| n < timeline)
    };
    later.split_inclusive('\n').filter(before).collect()
}

/// Builds the user's command for one file, in the same way as PostgreSQL.
fn expand_command(command: &str, path: &str, name: &str) -> String {
    let mut text = String::new();
    let mut chars = command.chars();
    while let Some(c) = chars.next() {
        if c != '%' {
            text.push(c);
            continue;
        }
        match chars.next() {
            Some('p') => text.push_str(path),
            Some('f') => text.push_str(name),
            Some('%') => text.push('%'),
            other => text.extend(['%'].into_iter().chain(other)),
        }
    }
    text
}

/// The files in a folder, in order. Empty when the folder does not exist.
fn list_files(folder: PathBuf) -> Result<BTreeSet<String>, EngineError> {
    let Some(entries) = if_found(fs::read_dir(&folder)).map_err(EngineError::io("read", &folder))? else {
        return Ok(BTreeSet::new());
    };
    let name =
        |entry: fs::DirEntry| entry.file_name().into_string().ok().filter(|name| !name.starts_with('.'));
    Ok(entries.flatten().filter_map(name).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_for_one_file() {
        let made = expand_command("test ! -f /a/%f && cp %p /a/%f && date +%%s %x %", "/w/01", "01");
        assert_eq!(made, "test ! -f /a/01 && cp /w/01 /a/01 && date +%s %x %");
    }

    #[test]
    fn an_earlier_history_is_a_part_of_a_later_one() {
        let nine = "1\t0/3000148\tno recovery target specified\n2\t0/5000000\tx\n7\t0/9000000\tx\n";
        assert_eq!(history_before(nine, 7), "1\t0/3000148\tno recovery target specified\n2\t0/5000000\tx\n");
        assert_eq!(history_before(nine, 2), "1\t0/3000148\tno recovery target specified\n");
    }

    /// The texts are given to a shell of the database's user, who must not get any other file in this way.
    #[test]
    fn links_in_the_place_of_history_files_are_not_followed() {
        let wal = tempfile::tempdir().unwrap();
        let at = |name: &str| wal.path().join(name);
        fs::write(at("secret"), "secret").unwrap();
        std::os::unix::fs::symlink(at("secret"), at(&timeline::file_name(2))).unwrap();
        assert!(earlier_histories(wal.path(), 2).is_err());
        fs::write(at(&timeline::file_name(3)), "").unwrap();
        let (_, earlier) = earlier_histories(wal.path(), 3).unwrap();
        assert_eq!(earlier, [(timeline::file_name(2), String::new())]);
    }

    #[test]
    fn whole_segments_of_earlier_primaries() {
        let forks = vec![Fork { epoch: Epoch(2), end: 0x500_0100 }];
        let line = TimelineHistory { timeline: 7, forks };
        let is = |name: &str| is_earlier_segment(name, &line, 16 << 20);
        assert!(is("000000020000000000000004"));
        assert!(!is("000000020000000000000005"), "it is not whole: the next one's has its content");
        assert!(!is("000000070000000000000005"));
        assert!(!is("000000030000000000000004"));
        assert!(!is("00000002.history"));
    }
}
