//! Watches the folder `kept/`. A rewind or a rebuild puts the log there that only this node's copy has, for a
//! person to look at. This task records an event about new data, and limits the size of the folder.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::time::sleep;
use trine_platform::{Disk, error_chain, if_found};
use trine_protocol::{Change, EventKind, Evidence};

use crate::shared::Core;

/// The pause between two checks of the folder.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The maximum size of the folder, in bytes. Above it, the oldest entries are removed.
const MAX_BYTES: u64 = 1 << 30;

/// The state file with the names of the entries for which an event was recorded.
const RECORDED_FILE: &str = "kept.json";

/// Entries that did not come from a rewind. They are small and must stay: the history files of PostgreSQL's
/// timelines, and the logs of an adopted data directory.
const NOT_FROM_REWIND: [&str; 2] = ["histories", "adopted"];

/// An entry of `kept/`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KeptEntry {
    pub(crate) path: PathBuf,
    name: String,
    pub(crate) bytes: u64,
    since: SystemTime,
}

/// Checks the folder again and again.
pub(crate) async fn run_kept_data_cleanup(node: Arc<Core>, disk: Arc<dyn Disk>) {
    loop {
        sleep(CHECK_INTERVAL).await;
        if let Err(error) = check_folder(&node, &disk, MAX_BYTES).await {
            tracing::warn!(error = error_chain(&*error), "can't check the directory kept/");
        }
    }
}

type BoxError = Box<dyn std::error::Error + Send + Sync>;

async fn check_folder(node: &Core, disk: &Arc<dyn Disk>, max_bytes: u64) -> Result<(), BoxError> {
    if node.disks.missing.borrow().is_some() {
        return Ok(());
    }
    let (folder, state, blocking) = (node.config().data_home().join("kept"), disk.clone(), disk.blocking());
    let read = move || -> Result<_, BoxError> {
        let recorded = state.read(RECORDED_FILE)?.and_then(|text| serde_json::from_slice(&text).ok());
        Ok((kept_entries(&folder)?, recorded.unwrap_or_default()))
    };
    let (kept, mut recorded): (Vec<KeptEntry>, BTreeSet<String>) = blocking.run(read).await?;
    let before = recorded.clone();
    recorded.retain(|name| kept.iter().any(|k| k.name == *name));
    for new in kept.iter().filter(|k| !before.contains(&k.name)) {
        let (path, size) = (new.path.display(), new.bytes.div_ceil(1 << 20));
        let text = format!(
            "{}'s copy had data that the primary may not have. This data is in {path} ({size} MiB): check \
             it, then delete it",
            node.me()
        );
        // Without an answer, the event may be missing: record it again at the next check.
        if node.propose(recovery_event(text)).await.is_some() {
            recorded.insert(new.name.clone());
        }
    }
    let goes = entries_to_remove(&kept, &recorded, max_bytes);
    if recorded != before {
        let (text, state) = (serde_json::to_vec(&recorded)?, disk.clone());
        blocking.run(move || state.write(RECORDED_FILE, &text)).await?;
    }
    for old in goes {
        let path = old.path.clone();
        blocking.run(move || remove(&path)).await?;
        let text = format!(
            "{} has deleted {}, the oldest data in kept/, because kept/ was larger than {} MiB",
            node.me(),
            old.path.display(),
            max_bytes >> 20
        );
        let _ = node.propose(recovery_event(text)).await;
    }
    Ok(())
}

fn recovery_event(text: String) -> Change {
    Change::RecordEvent { kind: EventKind::Recovery, text, evidence: Evidence::new() }
}

/// Returns the entries that must be removed to get below `max_bytes` bytes, oldest first. The newest entry
/// always stays, and so does an entry without an event.
fn entries_to_remove(kept: &[KeptEntry], recorded: &BTreeSet<String>, max_bytes: u64) -> Vec<KeptEntry> {
    let mut all: Vec<&KeptEntry> = kept.iter().collect();
    all.sort_by_key(|k| (k.since, &k.name));
    let mut total: u64 = all.iter().map(|k| k.bytes).sum();
    all.pop();
    let mut goes = Vec::new();
    for old in all.into_iter().filter(|k| recorded.contains(&k.name)) {
        if total <= max_bytes {
            break;
        }
        total -= old.bytes;
        goes.push(old.clone());
    }
    goes
}

/// Lists the entries of the folder. Blocks the thread.
pub(crate) fn kept_entries(folder: &Path) -> std::io::Result<Vec<KeptEntry>> {
    let mut found = Vec::new();
    let Some(listed) = if_found(std::fs::read_dir(folder))? else { return Ok(found) };
    for entry in listed {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if NOT_FROM_REWIND.contains(&name.as_str()) {
            continue;
        }
        let since = entry.metadata()?.modified()?;
        found.push(KeptEntry { bytes: size(&entry.path())?, path: entry.path(), name, since });
    }
    Ok(found)
}

/// The size in bytes of a file, or of all files in a folder. The holes of a file do not count.
fn size(path: &Path) -> std::io::Result<u64> {
    let about = std::fs::symlink_metadata(path)?;
    if !about.is_dir() {
        return Ok(about.len().min(about.blocks().saturating_mul(512)));
    }
    let mut all = 0;
    for entry in std::fs::read_dir(path)? {
        all += size(&entry?.path())?;
    }
    Ok(all)
}

fn remove(path: &Path) -> std::io::Result<()> {
    if std::fs::symlink_metadata(path)?.is_dir() {
        std::fs::remove_dir_all(path)
    } else {
        std::fs::remove_file(path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_goes_first_and_nothing_that_nobody_was_told_of() {
        let folder = tempfile::tempdir().unwrap();
        let kept = folder.path().join("kept");
        assert_eq!(kept_entries(&kept).unwrap(), []);
        for (age, name) in [(40, "a"), (30, "b"), (20, "c"), (10, "d"), (50, "histories")] {
            std::fs::create_dir_all(kept.join(name)).unwrap();
            std::fs::write(kept.join(name).join("log"), [0; 100]).unwrap();
            let then = SystemTime::UNIX_EPOCH + Duration::from_secs(1000 - age);
            std::fs::File::open(kept.join(name)).unwrap().set_modified(then).unwrap();
        }
        let found = kept_entries(&kept).unwrap();
        assert_eq!(found.len(), 4);
        let goes = |recorded: &[&str], max_bytes| {
            let recorded = recorded.iter().map(|n| (*n).to_owned()).collect();
            entries_to_remove(&found, &recorded, max_bytes).into_iter().map(|k| k.name).collect::<Vec<_>>()
        };
        assert_eq!(goes(&["a", "b", "c", "d"], 400), Vec::<String>::new());
        assert_eq!(goes(&["a", "b", "c", "d"], 250), ["a", "b"]);
        assert_eq!(goes(&["b", "c", "d"], 250), ["b", "c"]);
        assert_eq!(goes(&["a", "b", "c", "d"], 0), ["a", "b", "c"]);
        remove(&found.iter().find(|k| k.name == "a").unwrap().path).unwrap();
        assert_eq!(kept_entries(&kept).unwrap().len(), 3);
    }

    #[test]
    fn the_holes_of_a_file_do_not_count() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        std::fs::File::create(&path).unwrap().set_len(1 << 30).unwrap();
        assert!(size(&path).unwrap() < 1 << 20);
    }
}
