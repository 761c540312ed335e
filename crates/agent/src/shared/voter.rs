//! This node's vote. Promises are on disk, grants only in memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use trine_platform::{Blocking, Clock, Disk, DiskError};
use trine_protocol::{ClusterSettings, Epoch, Grant, Moment, NodeName, Voter, lease_for_voter};

use super::saved::{checked, with_checksum};
use crate::errors::AgentError;

/// The name of the state file with the promise.
const PROMISE_FILE: &str = "promise.json";

/// The part of the vote that must survive a restart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct PromiseRecord {
    epoch: Epoch,
    /// No lease of this voter that may still run is longer, in milliseconds. 0: it has granted none, or the
    /// file is from an earlier version, which did not write this value.
    #[serde(default)]
    lease_ms: u64,
}

/// The version of the file's format. A file with a newer format is refused, because a misread promise is a
/// broken promise.
const FORMAT_VERSION: u32 = 1;

/// The content of the file. Files from before version 1 contain no version.
#[derive(Serialize, Deserialize)]
struct PromiseFileContent {
    #[serde(default)]
    version: u32,
    #[serde(flatten)]
    record: PromiseRecord,
}

/// The only field that every version of trine can read.
#[derive(Deserialize)]
struct PromiseFileVersion {
    #[serde(default)]
    version: u32,
}

/// `None`: the file is damaged, so only consensus knows what this voter may have promised.
fn parse(text: &[u8]) -> Result<Option<PromiseRecord>, AgentError> {
    let Some((json, _)) = checked(text) else { return Ok(None) };
    let version = PromiseFileVersion::deserialize(&json).map_or(0, |file| file.version);
    if version > FORMAT_VERSION {
        return Err(AgentError::NewerFormat { name: PROMISE_FILE, found: version, known: FORMAT_VERSION });
    }
    Ok(PromiseFileContent::deserialize(&json).ok().map(|content| content.record))
}

/// The state file. Only one write runs at a time. A write that has begun finishes even if its caller no
/// longer waits.
#[derive(Debug)]
struct PromiseFile {
    disk: Arc<dyn Disk>,
    record: PromiseRecord,
    /// Whether `record` is known to be on disk. After a failed write, it may or may not be.
    is_written: bool,
    promised: watch::Sender<Epoch>,
    longest_ms: Arc<AtomicU64>,
}

impl PromiseFile {
    /// Writes the larger values of `wanted` and the present record to disk. Blocks the thread.
    fn save(&mut self, wanted: PromiseRecord) -> Result<(), DiskError> {
        let PromiseRecord { epoch, lease_ms } = self.record;
        let record =
            PromiseRecord { epoch: epoch.max(wanted.epoch), lease_ms: lease_ms.max(wanted.lease_ms) };
        if record != self.record || !self.is_written {
            (self.record, self.is_written) = (record, false);
            let content = PromiseFileContent { version: FORMAT_VERSION, record };
            self.disk.write(PROMISE_FILE, &with_checksum(&content))?;
            self.is_written = true;
        }
        self.longest_ms.store(record.lease_ms, Ordering::Relaxed);
        self.promised.send_if_modified(|p| std::mem::replace(p, record.epoch) != record.epoch);
        Ok(())
    }
}

/// This node's vote.
#[derive(Debug)]
pub(crate) struct LocalVoter {
    clock: Arc<dyn Clock>,
    started: Moment,
    blocking: Blocking,
    voter: Mutex<Voter>,
    /// The epoch and the primary of the lease that was granted last.
    holder: Mutex<Option<(Epoch, NodeName)>>,
    file: Arc<tokio::sync::Mutex<PromiseFile>>,
    /// The newest promise that is on disk.
    promised: watch::Sender<Epoch>,
    /// The longest lease that is on disk, in milliseconds.
    longest_ms: Arc<AtomicU64>,
}

impl LocalVoter {
    /// Reads the promise from disk. If the file does not say which was the longest lease that this voter has
    /// granted, the voter assumes `lease`.
    pub(crate) fn open(
        clock: Arc<dyn Clock>,
        disk: Arc<dyn Disk>,
        lease: Duration,
    ) -> Result<Self, AgentError> {
        let found = disk.read(PROMISE_FILE)?.map(|text| parse(&text)).transpose()?.flatten();
        let record = found.unwrap_or_default();
        let longest = Some(record.lease_ms).filter(|ms| *ms > 0).map_or(lease, Duration::from_millis);
        let voter = Mutex::new(Voter::restored(found.map(|r| r.epoch), clock.now(), longest));
        let promised = watch::channel(record.epoch).0;
        let longest_ms = Arc::new(AtomicU64::new(record.lease_ms));
        let blocking = disk.blocking();
        let file = PromiseFile {
            disk,
            record,
            is_written: found.is_some(),
            promised: promised.clone(),
            longest_ms: longest_ms.clone(),
        };
        let (holder, file) = (Mutex::default(), Arc::new(tokio::sync::Mutex::new(file)));
        Ok(Self { started: clock.now(), clock, blocking, voter, holder, file, promised, longest_ms })
    }

    /// Removes the promise from disk. The next voter that is opened has to read it from consensus.
    pub(crate) fn forget_promise(disk: &dyn Disk) -> Result<(), DiskError> {
        disk.remove(PROMISE_FILE)
    }

    /// The newest promise that is on disk.
    pub(crate) fn promised(&self) -> Epoch {
        *self.promised.borrow()
    }

    /// Notifies the receiver when a newer promise is on disk.
    pub(crate) fn promises(&self) -> watch::Receiver<Epoch> {
        self.promised.subscribe()
    }

    /// Promises `epoch`, durably. From now on, this voter does not renew the lease of an earlier epoch.
    pub(crate) async fn promise(&self, epoch: Epoch) -> Result<(), DiskError> {
        if self.promised() >= epoch {
            return Ok(());
        }
        // It is always safe to refuse renewals before the promise is on disk.
        self.voter.lock().promise(epoch);
        self.save(PromiseRecord { epoch, lease_ms: 0 }).await
    }

    /// Writes `wanted` to disk. If this future is dropped, a write that has begun goes on, and the next write
    /// waits for its end. So an older promise never replaces a newer one.
    async fn save(&self, wanted: PromiseRecord) -> Result<(), DiskError> {
        let mut file = self.file.clone().lock_owned().await;
        self.blocking.run(move || file.save(wanted)).await
    }

    /// Waits until no write is under way.
    pub(crate) async fn wait_saved(&self) {
        drop(self.file.lock().await);
    }

    /// Whether this voter knows what it has promised.
    pub(crate) fn knows_promise(&self) -> bool {
        self.voter.lock().knows_promise()
    }

    /// Makes a voter without a promise wait for a lease of the cluster's length, which its file may not know.
    /// The length reaches the disk with the first promise.
    pub(crate) async fn assume_lease(&self, lease_ms: u64) {
        self.voter.lock().assume_lease(self.started, Duration::from_millis(lease_ms));
        let mut file = self.file.lock().await;
        (file.record.lease_ms, file.is_written) = (file.record.lease_ms.max(lease_ms), false);
    }

    /// Promises `epoch`, which a linearizable read of consensus has returned. The voter can't have promised a
    /// newer epoch before it lost its memory.
    pub(crate) async fn restore_promise(&self, epoch: Epoch) -> Result<(), DiskError> {
        self.promise(epoch).await?;
        self.voter.lock().restore_promise(epoch);
        Ok(())
    }

    /// Renews the lease of `epoch` for `primary`. If the lease is longer than all before, its length is
    /// written to disk first: after a restart, this voter must wait for the end of the longest lease that it
    /// may have granted.
    pub(crate) async fn renew(
        &self,
        primary: &NodeName,
        epoch: Epoch,
        lease: Duration,
    ) -> Result<Grant, DiskError> {
        let lease_ms = u64::try_from(lease.as_millis()).unwrap_or(u64::MAX);
        // A voter that does not know its promise must not write the file: after a restart, it would seem to
        // know.
        let grant = loop {
            {
                let mut voter = self.voter.lock();
                if !voter.knows_promise() || self.longest_ms.load(Ordering::Relaxed) >= lease_ms {
                    break voter.renew(epoch, self.clock.now(), lease);
                }
            }
            self.save(PromiseRecord { epoch: Epoch::ZERO, lease_ms }).await?;
        };
        if grant == Grant::Granted {
            *self.holder.lock() = Some((epoch, primary.clone()));
        }
        Ok(grant)
    }

    /// Lets a restart wait for only `usual_ms` again, once no longer lease runs.
    pub(crate) async fn forget_long_leases(&self, usual_ms: u64) -> Result<(), DiskError> {
        let mut file = self.file.clone().lock_owned().await;
        {
            // Under this lock, no long lease is granted between the check and the new limit.
            let (voter, usual) = (self.voter.lock(), lease_for_voter(Duration::from_millis(usual_ms)));
            let is_needed = voter.lease_left(self.clock.now()) > usual || !voter.knows_promise();
            if is_needed || file.record.lease_ms <= usual_ms {
                return Ok(());
            }
            self.longest_ms.fetch_min(usual_ms, Ordering::Relaxed);
        }
        (file.record.lease_ms, file.is_written) = (usual_ms, false);
        self.blocking.run(move || file.save(PromiseRecord::default())).await
    }

    /// Whether the last lease that this voter has granted is that of `primary` for `epoch`.
    pub(crate) fn has_granted(&self, epoch: Epoch, primary: &NodeName) -> bool {
        let holder = self.holder.lock();
        holder.as_ref().is_some_and(|(e, p)| *e == epoch && p == primary)
    }

    /// Ends the lease of `epoch`: its primary has stopped serving.
    pub(crate) fn release(&self, epoch: Epoch) {
        let now = self.clock.now();
        self.voter.lock().release(epoch, now);
    }

    /// Records that `epoch` has a primary. Its silence counts from now.
    pub(crate) fn observe_epoch(&self, epoch: Epoch) {
        let now = self.clock.now();
        self.voter.lock().record_primary(epoch, now);
    }

    /// The time until all leases that this voter may have granted are over.
    pub(crate) fn lease_left(&self) -> Duration {
        let now = self.clock.now();
        self.voter.lock().lease_left(now)
    }

    /// The time since this voter last renewed a lease, or learned of a new primary. What a lease has grown
    /// beyond these settings does not count.
    pub(crate) fn silence(&self, settings: &ClusterSettings) -> Duration {
        let now = self.clock.now();
        self.voter.lock().silence_beyond(now, Duration::from_millis(settings.lease_ms))
    }
}

#[cfg(test)]
mod tests {
    use trine_platform::{BootClock, FileDisk};

    use super::*;
    use crate::features::events::EventLog;

    fn name(n: &str) -> NodeName {
        n.parse().unwrap()
    }

    #[tokio::test]
    async fn a_promise_outlives_the_process() {
        let dir = tempfile::tempdir().unwrap();
        let open = || {
            let disk = Arc::new(FileDisk::open(dir.path()).unwrap());
            LocalVoter::open(Arc::new(BootClock), disk, Duration::from_secs(1))
        };
        let voter = open().unwrap();
        assert!(!voter.knows_promise(), "its disk may have been wiped");
        voter.promise(Epoch(7)).await.unwrap();
        voter.promise(Epoch(5)).await.unwrap();
        assert_eq!(voter.promised(), Epoch(7));
        let again = open().unwrap();
        assert!(again.knows_promise());
        assert_eq!(again.promised(), Epoch(7));
        assert!(matches!(
            again.renew(&name("n1"), Epoch(6), Duration::from_secs(1)).await,
            Ok(Grant::Refused { .. })
        ));
        assert!(again.lease_left() > Duration::ZERO, "it may have granted a lease just before it stopped");
    }

    /// `trine.toml` was changed after the cluster was created. The length of the leases is still that of the
    /// cluster.
    #[tokio::test]
    async fn a_voter_that_restarts_waits_for_the_longest_lease_that_it_has_granted() {
        let dir = tempfile::tempdir().unwrap();
        let disk = || Arc::new(FileDisk::open(dir.path()).unwrap());
        let open = || LocalVoter::open(Arc::new(BootClock), disk(), Duration::from_secs(1)).unwrap();
        let voter = open();
        assert_eq!(
            voter.renew(&name("n1"), Epoch(7), Duration::from_secs(60)).await.unwrap(),
            Grant::Forgotten
        );
        assert!(!open().knows_promise(), "a lease that was asked for is no memory");
        voter.restore_promise(Epoch(7)).await.unwrap();
        for lease in [50, 3] {
            assert_eq!(
                voter.renew(&name("n1"), Epoch(7), Duration::from_secs(lease)).await.unwrap(),
                Grant::Granted
            );
        }
        assert!(open().lease_left() > Duration::from_secs(40));
        // A file from an earlier version has no `lease_ms`.
        disk().write(PROMISE_FILE, br#"{"epoch":7}"#).unwrap();
        let again = open();
        assert!(again.knows_promise() && again.lease_left() < Duration::from_secs(2));
    }

    /// `tests/compat/README.md` says where the files come from.
    #[tokio::test]
    async fn files_of_earlier_versions_are_read() {
        for (version, epoch, last_event) in [("level-1", Epoch(3), 18)] {
            let kept =
                std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/compat").join(version);
            let dir = tempfile::tempdir().unwrap();
            for file in std::fs::read_dir(kept).unwrap() {
                let file = file.unwrap();
                std::fs::copy(file.path(), dir.path().join(file.file_name())).unwrap();
            }
            let disk = Arc::new(FileDisk::open(dir.path()).unwrap());
            let voter = LocalVoter::open(Arc::new(BootClock), disk.clone(), Duration::ZERO).unwrap();
            assert!(voter.knows_promise());
            assert_eq!((voter.promised(), voter.longest_ms.load(Ordering::Relaxed)), (epoch, 1000));
            let log = Arc::new(EventLog::open(disk));
            assert_eq!(log.last(), last_event);
            let events = log.read(0, 0, usize::MAX).await.unwrap();
            assert!(events.iter().map(|e| e.number).eq(1..=last_event), "every event is read");
            assert_eq!(events.last().unwrap().epoch, epoch);
        }
    }

    /// A disk whose first write blocks until the test releases it.
    #[derive(Debug)]
    struct SlowDisk {
        disk: FileDisk,
        first: Mutex<Option<std::sync::mpsc::Receiver<()>>>,
        began: watch::Sender<bool>,
    }

    impl Disk for SlowDisk {
        fn read(&self, name: &str) -> Result<Option<Vec<u8>>, DiskError> {
            self.disk.read(name)
        }

        fn write(&self, name: &str, content: &[u8]) -> Result<(), DiskError> {
            let first = self.first.lock().take();
            if let Some(goes_on) = first {
                self.began.send_replace(true);
                let _ = goes_on.recv();
            }
            self.disk.write(name, content)
        }

        fn append(&self, name: &str, content: &[u8]) -> Result<(), DiskError> {
            self.disk.append(name, content)
        }

        fn list(&self) -> Result<Vec<String>, DiskError> {
            self.disk.list()
        }

        fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
            self.disk.rename(from, to)
        }

        fn remove(&self, name: &str) -> Result<(), DiskError> {
            self.disk.remove(name)
        }

        fn open_log(&self, name: &str) -> Result<Box<dyn redb::StorageBackend>, DiskError> {
            self.disk.open_log(name)
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_write_that_nobody_waits_for_takes_no_newer_promise_back() {
        let dir = tempfile::tempdir().unwrap();
        let (go_on, first) = std::sync::mpsc::channel();
        let (began, mut begins) = watch::channel(false);
        let disk =
            SlowDisk { disk: FileDisk::open(dir.path()).unwrap(), first: Mutex::new(Some(first)), began };
        let voter =
            Arc::new(LocalVoter::open(Arc::new(BootClock), Arc::new(disk), Duration::from_secs(1)).unwrap());
        let promise = |epoch| {
            let voter = voter.clone();
            tokio::spawn(async move { voter.promise(Epoch(epoch)).await })
        };
        let older = promise(11);
        begins.wait_for(|b| *b).await.unwrap();
        older.abort();
        assert!(older.await.is_err(), "the goal has changed");
        // If the second write did not have to wait, the newer promise would be on disk by now, and the older
        // one would replace it.
        let newer = promise(12);
        let mut promises = voter.promises();
        let early = tokio::time::timeout(Duration::from_millis(200), promises.wait_for(|p| *p == Epoch(12)));
        assert!(early.await.is_err(), "two writes at once");
        go_on.send(()).unwrap();
        newer.await.unwrap().unwrap();
        voter.wait_saved().await;
        let again = LocalVoter::open(
            Arc::new(BootClock),
            Arc::new(FileDisk::open(dir.path()).unwrap()),
            Duration::ZERO,
        );
        assert_eq!(again.unwrap().promised(), Epoch(12));
    }

    #[tokio::test]
    async fn a_promise_of_a_newer_version_is_refused_and_stays_as_it_is() {
        let dir = tempfile::tempdir().unwrap();
        let newer = br#"{"version":2,"epochs":[7]}"#;
        std::fs::write(dir.path().join(PROMISE_FILE), newer).unwrap();
        let disk = Arc::new(FileDisk::open(dir.path()).unwrap());
        let opened = LocalVoter::open(Arc::new(BootClock), disk, Duration::from_secs(1));
        assert!(matches!(opened, Err(AgentError::NewerFormat { name: PROMISE_FILE, found: 2, known: 1 })));
        assert_eq!(std::fs::read(dir.path().join(PROMISE_FILE)).unwrap(), newer);
    }

    #[tokio::test]
    async fn no_flipped_bit_changes_a_promise() {
        let dir = tempfile::tempdir().unwrap();
        let disk = Arc::new(FileDisk::open(dir.path()).unwrap());
        let open = || LocalVoter::open(Arc::new(BootClock), disk.clone(), Duration::from_secs(1)).unwrap();
        open().restore_promise(Epoch(3)).await.unwrap();
        let text = disk.read(PROMISE_FILE).unwrap().unwrap();
        for bit in 0..text.len() * 8 {
            let mut damaged = text.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            std::fs::write(dir.path().join(PROMISE_FILE), damaged).unwrap();
            let voter = open();
            assert!(!voter.knows_promise() || voter.promised() == Epoch(3), "bit {bit}");
        }
    }
}
