//! The drills that this node runs or has run. Each has a small file in JSON on this node's disk
//! (`drill-000007.json`).

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::timeout;
use trine_api::{DrillState, DrillStatus};
use trine_platform::{Disk, DiskError};
use trine_protocol::{Actor, NodeName};

/// The version of the files. A file of a later version is left alone.
const VERSION: u32 = 1;

/// The number of drills that are kept.
const MAX_DRILLS: usize = 20;

/// How long the disk may take to write a file. A drill does not wait for a disk that hangs.
const SAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// The drills of this node, in memory and on disk.
#[derive(Debug)]
pub(crate) struct DrillStore {
    disk: Arc<dyn Disk>,
    /// The number of the latest drill.
    last: AtomicU64,
    drills: watch::Sender<BTreeMap<u64, StoredDrill>>,
}

/// The content of a file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct StoredDrill {
    version: u32,
    /// Whether the drill's table may exist in the database.
    pub(crate) has_table: bool,
    pub(crate) drill: DrillStatus,
}

impl StoredDrill {
    /// Ends the drill. `problem` is the reason why it has failed, if it has.
    pub(crate) fn end(&mut self, problem: Option<String>) {
        self.drill.state = if problem.is_some() { DrillState::Failed } else { DrillState::Done };
        self.drill.problem = problem;
    }
}

impl DrillStore {
    /// Reads the files. A drill that was under way has failed, because its agent has ended.
    ///
    /// A disk that fails must not keep the agent from its start: then the earlier drills are missing.
    pub(crate) fn open(disk: Arc<dyn Disk>) -> Self {
        let names = disk.list().unwrap_or_else(|error| {
            tracing::warn!(%error, "can't read the reports of earlier drills");
            Vec::new()
        });
        let (mut drills, mut last) = (BTreeMap::new(), 0);
        for (name, number) in names.iter().filter_map(|name| Some((name, number_of(name)?))) {
            last = last.max(number);
            match read(&*disk, name) {
                Ok(mut stored) => {
                    if stored.drill.state == DrillState::Running {
                        stored.end(Some("the agent ended during the drill".to_owned()));
                    }
                    drills.insert(number, stored);
                }
                Err(reason) => {
                    tracing::warn!(
                        file = disk.display_path(name),
                        reason,
                        "can't read the report of a drill"
                    );
                }
            }
        }
        Self { disk, last: AtomicU64::new(last), drills: watch::Sender::new(drills) }
    }

    /// The drills, oldest first.
    pub(crate) fn all(&self) -> Vec<DrillStatus> {
        self.drills.borrow().values().map(|stored| stored.drill.clone()).collect()
    }

    /// Adds a drill that begins now, and returns its number and its name. The drill is not on disk yet.
    ///
    /// # Errors
    /// Another drill is under way on this node. Contains its name.
    pub(crate) fn begin(
        &self,
        me: &NodeName,
        started_ms: u64,
        actor: Actor,
    ) -> Result<(u64, String), String> {
        let mut begun = Err(String::new());
        self.drills.send_if_modified(|drills| {
            if let Some(other) = drills.values().find(|stored| stored.drill.state == DrillState::Running) {
                begun = Err(other.drill.id.clone());
                return false;
            }
            let number = self.last.fetch_add(1, Ordering::Relaxed) + 1;
            let drill = DrillStatus {
                id: format!("{me}-{number}"),
                started_ms,
                state: DrillState::Running,
                steps: Vec::new(),
                report: None,
                problem: None,
                actor: Some(actor),
            };
            begun = Ok((number, drill.id.clone()));
            drills.insert(number, StoredDrill { version: VERSION, has_table: true, drill });
            while drills.len() > MAX_DRILLS {
                drills.pop_first();
            }
            true
        });
        begun
    }

    /// Changes a drill in memory.
    pub(crate) fn update(&self, number: u64, change: impl FnOnce(&mut StoredDrill)) {
        self.drills.send_modify(|drills| {
            if let Some(stored) = drills.get_mut(&number) {
                change(stored);
            }
        });
    }

    /// A drill that is over, but whose table may still exist.
    pub(crate) fn left_behind(&self) -> Option<(u64, DrillStatus)> {
        let drills = self.drills.borrow();
        let left = drills.iter().find(|(_, s)| s.has_table && s.drill.state != DrillState::Running);
        left.map(|(number, stored)| (*number, stored.drill.clone()))
    }

    /// Writes the file of a drill, and removes the files of drills that are no longer kept.
    pub(crate) async fn save(&self, number: u64) -> Result<(), DiskError> {
        let (stored, oldest) = {
            let drills = self.drills.borrow();
            (drills.get(&number).cloned(), drills.keys().next().copied().unwrap_or(number))
        };
        let Some(stored) = stored else { return Ok(()) };
        let content = serde_json::to_vec(&stored).unwrap_or_default();
        let disk = self.disk.clone();
        self.on_disk(number, move || write(&*disk, number, &content, oldest)).await
    }

    /// Writes the file of a drill after each change, until the drill has ended.
    pub(crate) async fn save_changes(&self, number: u64) {
        let mut changes = self.drills.subscribe();
        loop {
            let is_running = changes
                .borrow_and_update()
                .get(&number)
                .is_some_and(|stored| stored.drill.state == DrillState::Running);
            if let Err(error) = self.save(number).await {
                tracing::warn!(%error, "the report of a drill is not on disk");
            }
            if !is_running || changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Removes a drill that could not begin.
    pub(crate) async fn discard(&self, number: u64) {
        self.drills.send_modify(|drills| {
            drills.remove(&number);
        });
        let disk = self.disk.clone();
        if let Err(error) = self.on_disk(number, move || disk.remove(&file_name(number))).await {
            tracing::warn!(%error, "the file of a drill that did not begin is left");
        }
    }

    async fn on_disk(
        &self,
        number: u64,
        work: impl FnOnce() -> Result<(), DiskError> + Send + 'static,
    ) -> Result<(), DiskError> {
        let blocking = self.disk.blocking();
        timeout(SAVE_TIMEOUT, blocking.run(work)).await.unwrap_or_else(|_| {
            let path = PathBuf::from(self.disk.display_path(&file_name(number)));
            Err(DiskError { action: "write", path, source: io::ErrorKind::TimedOut.into() })
        })
    }
}

fn file_name(number: u64) -> String {
    format!("drill-{number:06}.json")
}

fn number_of(name: &str) -> Option<u64> {
    name.strip_prefix("drill-")?.strip_suffix(".json")?.parse().ok()
}

fn read(disk: &dyn Disk, name: &str) -> Result<StoredDrill, String> {
    let content = disk.read(name).map_err(|e| e.to_string())?.unwrap_or_default();
    let stored: StoredDrill = serde_json::from_slice(&content).map_err(|e| e.to_string())?;
    if stored.version > VERSION {
        return Err(format!(
            "the file has version {}, and this agent knows version {VERSION}",
            stored.version
        ));
    }
    Ok(stored)
}

fn write(disk: &dyn Disk, number: u64, content: &[u8], oldest: u64) -> Result<(), DiskError> {
    disk.write(&file_name(number), content)?;
    for name in disk.list()?.iter().filter(|name| number_of(name).is_some_and(|n| n < oldest)) {
        disk.remove(name)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use trine_platform::FileDisk;
    use trine_protocol::ActorRole;

    use super::*;

    fn open(dir: &std::path::Path) -> DrillStore {
        DrillStore::open(Arc::new(FileDisk::open(dir).unwrap()))
    }

    fn begin(store: &DrillStore) -> Result<(u64, String), String> {
        let from = IpAddr::V4(Ipv4Addr::LOCALHOST);
        let actor = Actor { name: "test".to_owned(), role: ActorRole::Operator, from };
        store.begin(&"n1".parse().unwrap(), 7, actor)
    }

    #[tokio::test]
    async fn the_newest_twenty_drills_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path());
        for number in 1..=25 {
            assert_eq!(begin(&store), Ok((number, format!("n1-{number}"))));
            assert_eq!(begin(&store), Err(format!("n1-{number}")), "two drills at once");
            store.update(number, |stored| stored.end(None));
            store.save(number).await.unwrap();
        }
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 20);
        let again = open(dir.path());
        assert_eq!(again.all(), store.all());
        assert_eq!((again.all().len(), again.all()[0].id.as_str()), (20, "n1-6"));
        let (number, _) = begin(&again).unwrap();
        again.save(number).await.unwrap();
        again.discard(number).await;
        assert_eq!(open(dir.path()).all().last().unwrap().id, "n1-25");
    }

    #[tokio::test]
    async fn a_drill_that_was_under_way_has_failed() {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path());
        let (number, id) = begin(&store).unwrap();
        assert!(store.left_behind().is_none());
        store.save(number).await.unwrap();
        // Neither of these two files is read, but their numbers are taken.
        std::fs::write(dir.path().join("drill-000002.json"), "{").unwrap();
        let newer = std::fs::read_to_string(dir.path().join("drill-000001.json")).unwrap();
        let newer = newer.replace("\"version\":1", "\"version\":2");
        std::fs::write(dir.path().join("drill-000003.json"), newer).unwrap();
        let again = open(dir.path());
        let (left, drill) = again.left_behind().unwrap();
        assert_eq!((left, &drill.id, drill.state), (number, &id, DrillState::Failed));
        assert!(drill.problem.unwrap().contains("agent ended"));
        assert_eq!((again.all().len(), begin(&again).unwrap().0), (1, 4));
    }
}
