//! The cluster's events on this node's disk. The cluster's state contains only the latest events.
//!
//! Each line of a file is one event in JSON. The name of a file contains the number and the day of its first
//! event (`events-000000000001-2026-12-21.jsonl`), so that a person can find a day without a running agent.

use std::sync::Arc;

use jiff::civil::Date;
use jiff::{Timestamp, ToSpan};
use parking_lot::Mutex;
use serde::Deserialize;
use trine_platform::{Disk, DiskError};
use trine_protocol::Event;

/// The size in bytes at which a new file is begun.
const MAX_FILE_BYTES: usize = 1 << 20;

/// How many days of events are kept. With more than a year, a month can be compared with the same month of
/// the year before.
const RETENTION_DAYS: i64 = 400;

/// The events on this node's disk.
#[derive(Debug)]
pub(crate) struct EventLog {
    disk: Arc<dyn Disk>,
    files: Mutex<Files>,
}

/// The event files in the folder.
#[derive(Debug, Default)]
struct Files {
    /// The files, oldest first.
    all: Vec<EventFile>,
    /// The number of the last event, or 0 if there is none.
    last: u64,
    /// The size of the newest file, in bytes.
    size: usize,
    /// A write has failed, so the end of the newest file is unknown.
    is_torn: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct EventFile {
    name: String,
    first: u64,
    day: Date,
}

/// The only field that is read from every line, because every version of trine writes it.
#[derive(Deserialize)]
struct EventNumber {
    number: u64,
}

impl EventLog {
    /// Finds the event files. If a power failure has cut off the last line, the line is removed.
    ///
    /// A disk that is full or fails must not keep the agent from its start: then the next
    /// [`append`](Self::append) looks for the files again.
    pub(crate) fn open(disk: Arc<dyn Disk>) -> Self {
        let files = Files::find(&*disk).unwrap_or_else(|error| {
            tracing::warn!(%error, "can't read the cluster's events on disk; the agent tries again later");
            Files { is_torn: true, ..Files::default() }
        });
        Self { disk, files: Mutex::new(files) }
    }

    /// The number of the last event, or 0 if there is none.
    pub(crate) fn last(&self) -> u64 {
        self.files.lock().last
    }

    /// Like [`Self::last`], but never waits for the disk. `None`: a write is under way.
    pub(crate) fn last_if_idle(&self) -> Option<u64> {
        self.files.try_lock().map(|files| files.last)
    }

    /// Appends events, which must be sorted by number. Events that are already in the log are ignored.
    pub(crate) async fn append(self: &Arc<Self>, events: Vec<Event>) -> Result<(), DiskError> {
        let log = self.clone();
        self.disk.blocking().run(move || log.files.lock().append(&*log.disk, &events)).await
    }

    /// Reads at most `limit` events, oldest first: those with a number greater than `after` and a time of at
    /// least `since_ms` (in milliseconds since the Unix epoch).
    pub(crate) async fn read(
        self: &Arc<Self>,
        after: u64,
        since_ms: u64,
        limit: usize,
    ) -> Result<Vec<Event>, DiskError> {
        let log = self.clone();
        self.disk.blocking().run(move || log.read_blocking(after, since_ms, limit)).await
    }

    fn read_blocking(&self, after: u64, since_ms: u64, limit: usize) -> Result<Vec<Event>, DiskError> {
        let files = self.files.lock().all.clone();
        let begins_before = |f: &EventFile| f.first <= after + 1 || f.day < day_of(since_ms);
        let start = files.iter().rposition(begins_before).unwrap_or(0);
        let mut found = Vec::new();
        for file in files.iter().skip(start) {
            let text = self.disk.read(&file.name)?.unwrap_or_default();
            let events = text.split(|b| *b == b'\n').filter_map(|line| serde_json::from_slice(line).ok());
            found.extend(events.filter(|e: &Event| e.number > after && e.at_ms >= since_ms));
            if found.len() >= limit {
                break;
            }
        }
        found.truncate(limit);
        Ok(found)
    }
}

/// Renames the event files of a consensus group that is over. The group that this node joins has used the
/// same numbers for other events.
pub(crate) fn archive_events(disk: &dyn Disk) -> Result<(), DiskError> {
    for name in disk.list()?.iter().filter(|name| EventFile::parse(name).is_some()) {
        disk.rename(name, &format!("superseded-{name}"))?;
    }
    Ok(())
}

/// Keeps a copy of a file that contains more unreadable text than a power failure leaves: a part of one line.
/// The events themselves come back from the state and from the other nodes.
fn keep_damaged(disk: &dyn Disk, name: &str, content: &[u8], unreadable: &[u8]) -> Result<(), DiskError> {
    let Some((_, rest)) = unreadable.split_last() else { return Ok(()) };
    if rest.contains(&b'\n') || !unreadable.starts_with(b"{") {
        let copy = format!("damaged-{name}");
        disk.write(&copy, content)?;
        tracing::warn!(
            copy = disk.display_path(&copy),
            "the file with the cluster's events is damaged: a copy is kept, and the events are fetched again"
        );
    }
    Ok(())
}

impl Files {
    fn find(disk: &dyn Disk) -> Result<Self, DiskError> {
        let mut all: Vec<EventFile> = disk.list()?.iter().filter_map(|name| EventFile::parse(name)).collect();
        while let Some(newest) = all.last() {
            let text = disk.read(&newest.name)?.unwrap_or_default();
            let found = last_complete_event(&text);
            let (readable, unreadable) = text.split_at(found.map_or(0, |(_, size)| size));
            keep_damaged(disk, &newest.name, &text, unreadable)?;
            if let Some((last, size)) = found {
                if !unreadable.is_empty() {
                    disk.write(&newest.name, readable)?;
                }
                return Ok(Self { all, last, size, is_torn: false });
            }
            disk.remove(&newest.name)?;
            all.pop();
        }
        Ok(Self::default())
    }

    fn append(&mut self, disk: &dyn Disk, events: &[Event]) -> Result<(), DiskError> {
        if self.is_torn {
            *self = Self::find(disk)?;
        }
        let new: Vec<&Event> = events.iter().filter(|e| e.number > self.last).collect();
        let (Some(first), Some(last)) = (new.first(), new.last()) else { return Ok(()) };
        if self.all.is_empty() || self.size >= MAX_FILE_BYTES {
            self.all.push(EventFile::of(first));
            self.size = 0;
            self.remove_old(disk, day_of(first.at_ms))?;
        }
        let Some(file) = self.all.last() else { return Ok(()) };
        let mut text = Vec::new();
        for event in &new {
            text.extend(serde_json::to_vec(event).unwrap_or_default());
            text.push(b'\n');
        }
        self.is_torn = true;
        disk.append(&file.name, &text)?;
        (self.is_torn, self.last, self.size) = (false, last.number, self.size + text.len());
        Ok(())
    }

    /// Removes old files. A file is removed only when the next file, too, begins before the days that are
    /// kept.
    fn remove_old(&mut self, disk: &dyn Disk, today: Date) -> Result<(), DiskError> {
        let oldest = today.checked_sub(RETENTION_DAYS.days()).unwrap_or(Date::MIN);
        while let [old, next, ..] = self.all.as_slice()
            && next.day < oldest
        {
            disk.remove(&old.name)?;
            self.all.remove(0);
        }
        Ok(())
    }
}

impl EventFile {
    fn of(first: &Event) -> Self {
        let day = day_of(first.at_ms);
        Self { name: format!("events-{:012}-{day}.jsonl", first.number), first: first.number, day }
    }

    fn parse(name: &str) -> Option<Self> {
        let (first, day) = name.strip_prefix("events-")?.strip_suffix(".jsonl")?.split_once('-')?;
        Some(Self { name: name.to_owned(), first: first.parse().ok()?, day: day.parse().ok()? })
    }
}

/// The number of the last complete event, and the offset of its end.
fn last_complete_event(text: &[u8]) -> Option<(u64, usize)> {
    let mut end = text.len();
    while let Some(newline) = text.get(..end)?.iter().rposition(|b| *b == b'\n') {
        let line = text.get(..newline)?.rsplit(|b| *b == b'\n').next()?;
        if let Ok(EventNumber { number }) = serde_json::from_slice(line) {
            return Some((number, newline + 1));
        }
        end = newline;
    }
    None
}

/// The day (UTC) of a time in milliseconds since the Unix epoch.
fn day_of(ms: u64) -> Date {
    let time = i64::try_from(ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    time.unwrap_or(Timestamp::MAX).to_zoned_datetime(jiff::tz::TimeZone::UTC).date()
}

#[cfg(test)]
mod tests {
    use trine_platform::FileDisk;
    use trine_protocol::{Epoch, EventKind, Evidence};

    use super::*;

    const DAY: u64 = 24 * 60 * 60 * 1000;

    fn event(number: u64, at_ms: u64) -> Event {
        Event {
            number,
            at_ms,
            kind: EventKind::Failover,
            epoch: Epoch(1),
            node: "n1".parse().unwrap(),
            about: None,
            actor: None,
            text: "x".repeat(200),
            evidence: Evidence::new(),
            trouble: None,
        }
    }

    fn open(dir: &std::path::Path) -> Arc<EventLog> {
        Arc::new(EventLog::open(Arc::new(FileDisk::open(dir).unwrap())))
    }

    async fn numbers(log: &Arc<EventLog>, after: u64, since: u64, limit: usize) -> Vec<u64> {
        log.read(after, since, limit).await.unwrap().iter().map(|e| e.number).collect()
    }

    #[tokio::test]
    async fn events_are_found_by_number_and_by_time() {
        let dir = tempfile::tempdir().unwrap();
        let log = open(dir.path());
        assert_eq!((log.last(), numbers(&log, 0, 0, 9).await), (0, Vec::new()));
        // Ten events per day, in several files.
        for day in 0..600 {
            let events = (1..=10).map(|i| event(day * 10 + i, day * DAY + i)).collect();
            log.append(events).await.unwrap();
        }
        log.append(vec![event(3, 0)]).await.unwrap();
        for log in [log, open(dir.path())] {
            assert_eq!(log.last(), 6000);
            assert_eq!(numbers(&log, 5000, 0, 3).await, [5001, 5002, 5003]);
            assert_eq!(numbers(&log, 5998, 0, 9).await, [5999, 6000]);
            assert_eq!(numbers(&log, 0, 599 * DAY, 2).await, [5991, 5992]);
            assert!(numbers(&log, 6000, 0, 9).await.is_empty());
        }
    }

    #[tokio::test]
    async fn what_is_older_than_400_days_goes() {
        let dir = tempfile::tempdir().unwrap();
        let log = open(dir.path());
        for day in 0..1000 {
            log.append((1..=50).map(|i| event(day * 50 + i, day * DAY)).collect()).await.unwrap();
        }
        let oldest = numbers(&log, 0, 0, 1).await[0];
        let first_needed = 600 * 50;
        // At most two files too many are kept.
        assert!(oldest <= first_needed && oldest > first_needed - 10_000, "{oldest}");
        assert_eq!(open(dir.path()).last(), 50_000);
    }

    #[tokio::test]
    async fn a_line_that_was_cut_short_is_taken_off() {
        let dir = tempfile::tempdir().unwrap();
        open(dir.path()).append(vec![event(1, 0), event(2, 0)]).await.unwrap();
        let file = dir.path().join("events-000000000001-1970-01-01.jsonl");
        let whole = std::fs::read(&file).unwrap();
        for cut in [whole.len() - 1, whole.len() - 30, whole.len() / 2 + 1] {
            std::fs::write(&file, &whole[..cut]).unwrap();
            let log = open(dir.path());
            assert_eq!(log.last(), 1, "cut at {cut}");
            log.append(vec![event(2, 0)]).await.unwrap();
            assert_eq!(std::fs::read(&file).unwrap(), whole);
        }
        std::fs::write(&file, &whole[..20]).unwrap();
        assert_eq!(open(dir.path()).last(), 0);
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    /// A folder of the file's name stands for a disk that does not give the file.
    #[tokio::test]
    async fn a_disk_that_fails_keeps_no_agent_from_its_start() {
        let dir = tempfile::tempdir().unwrap();
        let unreadable = dir.path().join("events-000000000001-1970-01-01.jsonl");
        std::fs::create_dir(&unreadable).unwrap();
        let log = open(dir.path());
        assert_eq!(log.last(), 0);
        assert!(log.append(vec![event(1, 0)]).await.is_err());
        std::fs::remove_dir(&unreadable).unwrap();
        log.append(vec![event(1, 0)]).await.unwrap();
        assert_eq!(numbers(&log, 0, 0, 9).await, [1]);
    }

    #[tokio::test]
    async fn a_damaged_file_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let garbage = vec![0xA5; 500];
        std::fs::write(dir.path().join("events-000000000001-1970-01-01.jsonl"), &garbage).unwrap();
        let log = open(dir.path());
        assert_eq!(log.last(), 0);
        log.append(vec![event(1, 0)]).await.unwrap();
        let copy = dir.path().join("damaged-events-000000000001-1970-01-01.jsonl");
        assert_eq!(std::fs::read(copy).unwrap(), garbage);
    }
}
