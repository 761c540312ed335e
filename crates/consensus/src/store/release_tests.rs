//! Tests with files that earlier versions wrote. `tests/compat/README.md` says how.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI64, Ordering};
use std::{fs, process};

use openraft::storage::RaftStateMachine;
use tempfile::TempDir;
use trine_platform::FileDisk;
use trine_protocol::{Change, ClusterState, Command};

use super::*;
use crate::state_machine::StateMachine;

fn fixture(version: &str, name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/compat").join(version).join(name)
}

/// A copy of the folder `state/` that a release wrote.
fn state_of(release: &str) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let mut tar = process::Command::new("tar");
    tar.arg("-xf").arg(fixture(release, "node.tar.gz")).args(["--strip-components=1", "state"]);
    assert!(tar.current_dir(dir.path()).status().unwrap().success());
    dir
}

fn open(dir: &TempDir) -> (RaftStore, LoadedState) {
    let owner: Owner = serde_json::from_slice(&fs::read(dir.path().join(ID_FILE)).unwrap()).unwrap();
    let disk = FileDisk::open(dir.path()).unwrap();
    let (store, loaded) =
        RaftStore::open(Arc::new(disk), &owner.cluster, &owner.node.parse().unwrap()).unwrap();
    assert_eq!(loaded.id, owner.id);
    assert!(loaded.was_voter && loaded.vote.is_some() && loaded.committed.is_some());
    (store, loaded)
}

/// The state after the snapshot and all entries.
async fn replay(dir: &TempDir) -> Arc<ClusterState> {
    let (store, loaded) = open(dir);
    let (mut machine, view) = StateMachine::new(Arc::new(store), loaded.snapshot).unwrap();
    machine.apply(loaded.log.into_values()).await.unwrap();
    let (_, membership) = machine.applied_state().await.unwrap();
    assert_eq!(membership.membership().voter_ids().count(), 3);
    view.state.borrow().clone()
}

#[tokio::test]
async fn files_of_earlier_versions_are_read() {
    let level_1 = tempfile::tempdir().unwrap();
    for file in [LOG_FILE, ID_FILE] {
        fs::copy(fixture("level-1", file), level_1.path().join(file)).unwrap();
    }
    for (dir, level, epoch, events, paused) in [
        (state_of("7c52d83"), 0, 4, 1034..=2033, Some("an upgrade")),
        (level_1, 1, 3, 1..=18, None),
        (state_of("33c4ff34"), 2, 4, 1..=24, Some("an upgrade")),
        (state_of("27dc21af"), 3, 4, 1..=26, Some("an upgrade")),
        (state_of("761889ee"), 4, 4, 1..=26, Some("an upgrade")),
        (state_of("bc26509f"), 4, 4, 1..=24, Some("an upgrade")),
    ] {
        let state = replay(&dir).await;
        assert_eq!(state.members.keys().map(NodeName::as_str).collect::<Vec<_>>(), ["n1", "n2", "n3"]);
        assert_eq!((state.level.0, state.epoch.0, state.paused.as_deref()), (level, epoch, paused));
        assert_eq!(state.last_event, *events.end());
        assert!(state.is_open() && state.events.iter().map(|e| e.number).eq(events));
    }
}

#[test]
fn each_command_of_the_first_release_leads_to_the_same_state() {
    let mut state = ClusterState::default();
    for line in fs::read_to_string(fixture("7c52d83", "commands.jsonl")).unwrap().lines() {
        let (command, mut expected): (Command, ClusterState) = serde_json::from_str(line).unwrap();
        state.events.clear();
        if matches!(command.change, Change::Reform { .. }) {
            state = ClusterState::default();
        }
        state.apply(&command);
        // That release lacks two fields, and has other words.
        (expected.group, expected.guarded_until) = (state.group, state.guarded_until);
        expected.events.iter_mut().zip(&state.events).for_each(|(old, new)| old.text.clone_from(&new.text));
        let expected = format!("{expected:?}").replace(
            "the majority of the voters is given up by an operator",
            "an operator has given up the majority of the voters",
        );
        assert_eq!(format!("{state:?}"), expected, "{command:?}");
    }
}

/// A log on a machine that stops after some changes, in the middle of the next one.
#[derive(Debug)]
struct CrashingLog {
    log: Box<dyn redb::StorageBackend>,
    changes_left: AtomicI64,
}

impl CrashingLog {
    fn change(&self) -> Result<(), redb::BackendError> {
        let is_up = self.changes_left.fetch_sub(1, Ordering::Relaxed) > 0;
        if is_up { Ok(()) } else { Err(io::Error::other("the machine has stopped").into()) }
    }
}

impl redb::StorageBackend for CrashingLog {
    fn len(&self) -> Result<u64, redb::BackendError> {
        self.log.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), redb::BackendError> {
        self.log.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), redb::BackendError> {
        self.change().and_then(|()| self.log.set_len(len))
    }

    fn sync_data(&self) -> Result<(), redb::BackendError> {
        self.change()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), redb::BackendError> {
        const SECTOR: usize = 512;
        if self.changes_left.load(Ordering::Relaxed) == 0 {
            self.log.write(offset, &data[..data.len().min(SECTOR)])?;
        }
        self.change().and_then(|()| self.log.write(offset, data))
    }
}

#[test]
fn the_migration_survives_a_crash_at_each_write() {
    let (_, expected) = open(&state_of("7c52d83"));
    assert_eq!(expected.purged, expected.snapshot.as_ref().unwrap().meta.last_log_id);
    let mut interrupted = 0;
    for changes in 0.. {
        let dir = state_of("7c52d83");
        let disk = FileDisk::open(dir.path()).unwrap();
        let log = CrashingLog { log: disk.open_log(LOG_FILE).unwrap(), changes_left: changes.into() };
        let opened =
            RaftStore::open_database(Box::new(log), disk.blocking(), false, "", &"n1".parse().unwrap());
        let migrated = opened.map(|(store, _, mut loaded)| store.migrate(&mut loaded));
        drop(disk);
        assert!(format!("{:?}", open(&dir).1) == format!("{expected:?}"), "after {changes} changes");
        match migrated {
            Ok(Ok(())) => break,
            Ok(Err(_)) => interrupted += 1,
            Err(_) => {}
        }
    }
    assert!(interrupted > 0);
}
