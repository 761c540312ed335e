//! Timelines: PostgreSQL's numbers for the branches of the log. In trine, the number of a timeline is the
//! epoch of the primary that began it.
//!
//! PostgreSQL finds the newest history file by counting up, and gives a new timeline the next number. An
//! *empty* history file for each number in between therefore makes PostgreSQL choose exactly the number of
//! the epoch. An empty history file has no ancestors, so no node ever follows it. But it must not be the
//! newest history file when the database starts.

use std::path::Path;
use std::{fs, io};

use trine_engine_core::common::account::Account;
use trine_engine_core::common::safe_fs;
use trine_engine_core::{EngineError, Fork};
use trine_platform::if_found;
use trine_protocol::Epoch;
use trine_store::LogHistory;

use super::control_data::{ControlData, lsn, parse_lsn};

/// A timeline with its ancestors.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct TimelineHistory {
    /// The number of the timeline.
    pub(super) timeline: u64,
    /// The timelines before it, oldest first.
    pub(super) forks: Vec<Fork>,
}

impl TimelineHistory {
    /// The timeline of the log at an offset: the last timeline that had begun before this offset.
    pub(super) fn timeline_at(&self, offset: u64) -> u64 {
        self.forks.iter().find(|f| offset <= f.end).map_or(self.timeline, |f| f.epoch.0)
    }

    /// Whether a copy that is at `offset` of `timeline` can continue along this line.
    fn contains(&self, timeline: u64, offset: u64) -> bool {
        timeline == self.timeline || self.forks.iter().any(|f| f.epoch.0 == timeline && offset <= f.end)
    }
}

/// The name of a history file.
pub(super) fn file_name(timeline: u64) -> String {
    format!("{timeline:08X}.history")
}

fn parse_file_name(name: &str) -> Option<u64> {
    let digits = name.strip_suffix(".history")?;
    (digits.len() == 8).then(|| u64::from_str_radix(digits, 16).ok()).flatten()
}

/// Parses the lines of a history file: a timeline, the offset of its end, and the reason.
pub(super) fn parse(text: &str) -> Option<Vec<Fork>> {
    let lines = text.lines().map(str::trim).filter(|l| !l.is_empty() && !l.starts_with('#'));
    lines
        .map(|l| {
            let mut words = l.split_ascii_whitespace();
            let epoch = Epoch(words.next()?.parse().ok()?);
            Some(Fork { epoch, end: parse_lsn(words.next()?)? })
        })
        .collect()
}

/// Writes a history file for each number from `from` up to the log's last timeline. PostgreSQL finds this
/// timeline by counting up. On its way, it looks for a prepared transaction by the history of the timeline
/// that it has reached.
pub(super) fn write_histories(
    wal: &Path,
    account: &Account,
    history: &LogHistory,
    from: u64,
) -> Result<(), EngineError> {
    let later = history.earlier.iter().skip(1).map(|end| end.epoch).chain([history.epoch]);
    let mut lines = Vec::new();
    for (end, next) in history.earlier.iter().zip(later) {
        lines.push(format!("{}\t{}\tno recovery target specified\n", end.epoch.0, lsn(end.offset)));
        if next.0 >= from {
            account.write(&wal.join(file_name(next.0)), lines.join("\n").as_bytes())?;
        }
    }
    // From the top down, so that a running standby never takes an empty file for the newest one.
    let mut skipped = (from.max(2)..=history.epoch.0).rev();
    skipped.try_for_each(|timeline| create_history_files(wal, account, timeline, timeline))
}

/// Reads a timeline and its ancestors. `None`: there is no history file, or it is empty and has no meaning.
pub(super) fn read(wal: &Path, timeline: u64) -> io::Result<Option<TimelineHistory>> {
    if timeline == 1 {
        return Ok(Some(TimelineHistory { timeline, forks: Vec::new() }));
    }
    let text = if_found(safe_fs::read_to_string(&wal.join(file_name(timeline))))?;
    let Some(text) = text.filter(|text| !text.trim().is_empty()) else { return Ok(None) };
    let forks = parse(&text).ok_or_else(|| io::Error::other("it is not a timeline history file"))?;
    Ok(Some(TimelineHistory { timeline, forks }))
}

/// The numbers of all history files, highest first.
pub(super) fn list(wal: &Path) -> io::Result<Vec<u64>> {
    let mut numbers = Vec::new();
    for entry in fs::read_dir(wal)? {
        numbers.extend(entry?.file_name().to_str().and_then(parse_file_name));
    }
    numbers.sort_unstable_by(|a, b| b.cmp(a));
    Ok(numbers)
}

/// Makes sure that this copy can continue along the timeline of the newest history file. This is needed
/// before every start, because PostgreSQL refuses to start otherwise. Removes empty history files. Moves a
/// history file to `aside` when its timeline diverges from this copy's log before the end of that log.
/// Returns the line that stays.
pub(super) fn remove_diverged(
    wal: &Path,
    control: &ControlData,
    saved: &Path,
) -> Result<TimelineHistory, EngineError> {
    // A file that stays only disturbs a rewind, so it must not stop the start.
    if let Err(error) = safe_fs::remove_temporary_files(wal) {
        tracing::warn!(%error, folder = %wal.display(), "can't remove the temporary files");
    }
    let failed = || EngineError::io("read the timelines in", wal);
    for timeline in list(wal).map_err(failed())? {
        let path = wal.join(file_name(timeline));
        let line = read(wal, timeline).map_err(EngineError::io("read", &path))?;
        match line {
            Some(line) if is_reachable(&line, control) => return Ok(line),
            None => super::paths::remove_file(&path)?,
            Some(_) => {
                tracing::warn!(
                    timeline,
                    "moved away the history file of a timeline that diverges before the end of this node's \
                     WAL"
                );
                let to = saved.join(file_name(timeline));
                safe_fs::copy_prefix(&path, &to, u64::MAX).map_err(EngineError::io("write", &to))?;
                super::paths::remove_file(&path)?;
            }
        }
    }
    Ok(TimelineHistory { timeline: control.timeline.max(control.consistent_timeline), forks: Vec::new() })
}

fn is_reachable(line: &TimelineHistory, control: &ControlData) -> bool {
    line.contains(control.timeline, control.checkpoint)
        && (control.consistent_at == 0 || line.contains(control.consistent_timeline, control.consistent_at))
}

/// Creates empty history files for the timelines `from..=to`, where none exist.
pub(super) fn create_history_files(
    wal: &Path,
    account: &Account,
    from: u64,
    to: u64,
) -> Result<(), EngineError> {
    for timeline in from..=to {
        let path = wal.join(file_name(timeline));
        safe_fs::create_missing(&path, 0o600, account.owner()).map_err(EngineError::io("make", path))?;
    }
    Ok(())
}

/// The highest epoch that can be a timeline.
pub(super) const MAX_TIMELINE: u64 = u32::MAX as u64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_history_file() {
        let text = "1\t0/3000148\tno recovery target specified\n\n5\t16/B374D848\tx\n";
        let forks = parse(text).unwrap();
        let line = TimelineHistory { timeline: 7, forks };
        assert_eq!(line.forks.len(), 2);
        assert_eq!(
            (line.timeline_at(0), line.timeline_at(0x300_0148), line.timeline_at(0x300_0149)),
            (1, 1, 5)
        );
        assert_eq!(line.timeline_at(u64::MAX), 7);
        assert!(line.contains(1, 0x300_0148) && !line.contains(1, 0x300_0149) && !line.contains(2, 0));
        assert!(parse("1 nonsense").is_none());
        assert_eq!(parse_file_name("0000000A.history"), Some(10));
        assert_eq!(parse_file_name("A.history"), None);
    }
}
