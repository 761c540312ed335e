use std::{fs, panic, thread};

use openraft::{CommittedLeaderId, EntryPayload};
use parking_lot::Mutex;
use trine_platform::{DiskError, FileDisk, is_panic_contained};
use trine_protocol::{Change, Command};

use super::*;

fn node() -> NodeName {
    "n1".parse().unwrap()
}

fn id(index: u64) -> LogId {
    LogId::new(CommittedLeaderId::new(3, 7), index)
}

fn entries(range: std::ops::Range<u64>) -> Vec<(u64, Vec<u8>)> {
    let entry = |i| Entry { log_id: id(i), payload: EntryPayload::Blank };
    range.map(|i| (i, serde_json::to_vec(&entry(i)).unwrap())).collect()
}

fn open(dir: &std::path::Path) -> Result<(RaftStore, LoadedState), RaftLogError> {
    RaftStore::open(Arc::new(FileDisk::open(dir).unwrap()), "c1", &node())
}

#[test]
fn everything_survives_reopening() {
    let dir = tempfile::tempdir().unwrap();
    let (store, first) = open(dir.path()).unwrap();
    assert!(first.log.is_empty() && first.vote.is_none() && !first.was_voter);
    let vote = Vote::new(5, 9);
    store.save_vote(&vote).unwrap();
    store.append(&entries(0..10), Some(id(6))).unwrap();
    store.truncate(8).unwrap();
    store.purge(&id(2)).unwrap();
    store.save_was_voter().unwrap();
    let meta = SnapshotMeta { last_log_id: Some(id(2)), ..SnapshotMeta::default() };
    store.save_snapshot(&StoredSnapshot { meta: meta.clone(), data: b"{}".to_vec() }).unwrap();
    assert!(matches!(open(dir.path()), Err(RaftLogError::Busy { .. })));
    // A copy of the files as they are after a SIGKILL: nothing is closed in order.
    let copy = tempfile::tempdir().unwrap();
    for file in [LOG_FILE, ID_FILE] {
        fs::copy(dir.path().join(file), copy.path().join(file)).unwrap();
    }
    store.close();
    assert!(store.save_vote(&vote).is_err());
    for dir in [dir.path(), copy.path()] {
        let (_store, again) = open(dir).unwrap();
        assert_eq!(again.id, first.id);
        assert!(again.was_voter);
        assert_eq!((again.vote, again.committed, again.purged), (Some(vote), Some(id(6)), Some(id(2))));
        assert_eq!(again.log.keys().copied().collect::<Vec<_>>(), [3, 4, 5, 6, 7]);
        let snapshot = again.snapshot.unwrap();
        assert_eq!((snapshot.meta, snapshot.data), (meta.clone(), b"{}".to_vec()));
    }
}

/// Returns a folder with a log that has entries and a vote.
fn filled() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = open(dir.path()).unwrap();
    store.append(&entries(0..500), None).unwrap();
    store.save_vote(&Vote::new(5, 9)).unwrap();
    store.close();
    dir
}

#[test]
fn a_lost_file_is_no_fresh_start() {
    let dir = filled();
    let path = dir.path().join(LOG_FILE);
    for spoil in
        [|p: &std::path::Path| fs::write(p, b"").unwrap(), |p: &std::path::Path| fs::remove_file(p).unwrap()]
    {
        spoil(&path);
        let e = open(dir.path()).unwrap_err();
        assert!(matches!(e, RaftLogError::Damaged { .. }), "{e}");
        let said = e.to_string();
        assert!(said.contains(&path.display().to_string()), "{said}");
    }
    // Without both files the node counts as wiped, and comes back as another voter.
    fs::remove_file(dir.path().join(ID_FILE)).unwrap();
    assert!(open(dir.path()).unwrap().1.log.is_empty());
}

#[test]
fn a_damaged_file_is_reported_and_left_alone() {
    let dir = filled();
    let path = dir.path().join(LOG_FILE);
    let whole = fs::read(&path).unwrap();
    for spoiled in
        [b"garbage".to_vec(), whole[..whole.len() / 2].to_vec(), whole[..100].to_vec(), vec![0; whole.len()]]
    {
        fs::write(&path, &spoiled).unwrap();
        let e = open(dir.path()).unwrap_err();
        assert!(matches!(e, RaftLogError::Damaged { .. }), "{e}");
    }
    // Flips one bit at a time. Either the damage is found, or the bit was in an unused page.
    let mut found = 0;
    for at in (0..whole.len()).step_by(whole.len() / 60) {
        let mut spoiled = whole.clone();
        spoiled[at] ^= 0x10;
        fs::write(&path, &spoiled).unwrap();
        match open(dir.path()) {
            Ok((_, loaded)) => assert_eq!((loaded.log.len(), loaded.vote), (500, Some(Vote::new(5, 9)))),
            Err(RaftLogError::Damaged { .. }) => found += 1,
            Err(e) => panic!("{e}"),
        }
    }
    assert!(found > 0);
}

/// After a crash, redb itself gives up a last transaction that is damaged.
#[test]
fn no_fault_of_one_page_or_file_makes_a_crashed_voter_forget_its_vote() {
    let (dir, vote) = (tempfile::tempdir().unwrap(), Vote::new(6, 9));
    let read = || crate::CONSENSUS_FILES.map(|file| fs::read(dir.path().join(file)).unwrap());
    let (store, first) = open(dir.path()).unwrap();
    store.append(&entries(0..50), None).unwrap();
    let older = read();
    store.save_vote(&vote).unwrap();
    let whole = read();
    store.close();
    for (number, (whole_file, older)) in whole.iter().zip(&older).enumerate() {
        let mut faults = vec![older.clone(), whole_file[..whole_file.len() - 2].to_vec(), Vec::new()];
        let step = if number == 0 { 4096 } else { 1 };
        for at in (0..whole_file.len()).step_by(step).filter(|at| whole_file[*at] != 0) {
            let [mut flipped, mut zeroed, mut lost] = [(); 3].map(|()| whole_file.clone());
            flipped[at + step / 40] ^= 1;
            zeroed[at..at + step].fill(0);
            lost[at..at + step].copy_from_slice(older.get(at..at + step).unwrap_or(&zeroed[at..at + step]));
            faults.extend([flipped, zeroed, lost].into_iter().filter(|spoiled| spoiled != whole_file));
        }
        for spoiled in &faults {
            for (file, content) in crate::CONSENSUS_FILES.iter().zip(&whole) {
                let content = if content == whole_file { spoiled } else { content };
                fs::write(dir.path().join(file), content).unwrap();
            }
            match open(dir.path()) {
                Ok((_, found)) => {
                    assert_eq!((found.id, found.vote, found.log.len()), (first.id, Some(vote), 50))
                }
                Err(e) => assert!(number == 0 && matches!(e, RaftLogError::Damaged { .. }), "{number}: {e}"),
            }
        }
    }
}

#[test]
fn an_entry_with_a_right_checksum_is_no_damage() {
    let dir = filled();
    open(dir.path()).unwrap().0.append(&[(500, br#"{"of":"tomorrow"}"#.to_vec())], None).unwrap();
    assert!(matches!(open(dir.path()), Err(RaftLogError::Unreadable { .. })));
}

/// A disk whose log makes redb panic, as some damaged files do.
#[derive(Debug)]
struct PanickingDisk(FileDisk);

impl Disk for PanickingDisk {
    fn read(&self, name: &str) -> Result<Option<Vec<u8>>, DiskError> {
        self.0.read(name)
    }

    fn write(&self, name: &str, content: &[u8]) -> Result<(), DiskError> {
        self.0.write(name, content)
    }

    fn append(&self, name: &str, content: &[u8]) -> Result<(), DiskError> {
        self.0.append(name, content)
    }

    fn list(&self) -> Result<Vec<String>, DiskError> {
        self.0.list()
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        self.0.rename(from, to)
    }

    fn remove(&self, name: &str) -> Result<(), DiskError> {
        self.0.remove(name)
    }

    fn open_log(&self, _name: &str) -> Result<Box<dyn redb::StorageBackend>, DiskError> {
        Ok(Box::new(PanickingLog))
    }
}

#[derive(Debug)]
struct PanickingLog;

impl redb::StorageBackend for PanickingLog {
    fn len(&self) -> Result<u64, redb::BackendError> {
        Ok(1 << 20)
    }

    fn read(&self, _offset: u64, _out: &mut [u8]) -> Result<(), redb::BackendError> {
        panic!("a broken page")
    }

    fn set_len(&self, _len: u64) -> Result<(), redb::BackendError> {
        Ok(())
    }

    fn sync_data(&self) -> Result<(), redb::BackendError> {
        Ok(())
    }

    fn write(&self, _offset: u64, _data: &[u8]) -> Result<(), redb::BackendError> {
        Ok(())
    }
}

/// The agent's panic hook ends the process, unless the panic is contained. Then nobody would learn of the
/// damage.
#[test]
fn a_panic_about_a_damaged_file_does_not_end_the_agent() {
    let dir = tempfile::tempdir().unwrap();
    let disk = PanickingDisk(FileDisk::open(dir.path()).unwrap());
    let (seen, here) = (Arc::new(Mutex::new(Vec::new())), thread::current().id());
    let (hook_seen, usual) = (seen.clone(), panic::take_hook());
    panic::set_hook(Box::new(move |info| {
        if thread::current().id() == here {
            hook_seen.lock().push(is_panic_contained());
        } else {
            usual(info);
        }
    }));
    let opened = RaftStore::open(Arc::new(disk), "c1", &node());
    drop(panic::take_hook());
    assert!(matches!(opened, Err(RaftLogError::Damaged { .. })), "{opened:?}");
    assert_eq!(*seen.lock(), [true]);
}

/// The entries after the new level can't be read. They must not be reported as damaged.
#[test]
fn a_log_of_a_newer_version_is_refused_by_name() {
    let newer = FeatureLevel(FeatureLevel::NEWEST.0 + 1);
    let raise = Command::new(node(), 0, Change::RaiseLevel { level: newer });
    let raise = Entry { log_id: id(0), payload: EntryPayload::Normal(raise) };
    let in_log = tempfile::tempdir().unwrap();
    let (store, _) = open(in_log.path()).unwrap();
    let entries = [(0, serde_json::to_vec(&raise).unwrap()), (1, br#"{"of":"tomorrow"}"#.to_vec())];
    store.append(&entries, None).unwrap();
    store.close();
    // A reformed group begins with such an entry.
    let in_reform = tempfile::tempdir().unwrap();
    let (store, _) = open(in_reform.path()).unwrap();
    let state = format!(r#"{{"level":{newer},"members":"in another form"}}"#);
    let reform = format!(r#"{{"payload":{{"Normal":{{"change":{{"Reform":{{"state":{state}}}}}}}}}}}"#);
    store.append(&[(0, reform.into_bytes())], None).unwrap();
    store.close();
    let in_snapshot = tempfile::tempdir().unwrap();
    let (store, _) = open(in_snapshot.path()).unwrap();
    let data = state.into_bytes();
    store.save_snapshot(&StoredSnapshot { meta: SnapshotMeta::default(), data }).unwrap();
    store.close();
    for dir in [in_log, in_reform, in_snapshot] {
        let e = open(dir.path()).unwrap_err();
        assert!(matches!(&e, RaftLogError::Newer { level, .. } if *level == newer), "{e}");
        assert!(e.to_string().contains("install the version that the other nodes run"), "{e}");
    }
}

#[test]
fn a_log_of_another_node_or_cluster_is_refused() {
    let dir = filled();
    let disk = FileDisk::open(dir.path()).unwrap();
    for (cluster, node) in [("c2", "n1"), ("c1", "n2")] {
        let e = RaftStore::open(Arc::new(disk.clone()), cluster, &node.parse().unwrap()).unwrap_err();
        assert!(matches!(e, RaftLogError::Foreign { .. }), "{e}");
    }
    let other = filled();
    fs::copy(other.path().join(LOG_FILE), dir.path().join(LOG_FILE)).unwrap();
    assert!(matches!(open(dir.path()).unwrap_err(), RaftLogError::Damaged { .. }));
}
