//! The state of the engine, read without waiting for anything.

use std::time::Duration;

use trine_engine_core::{CopyId, CopyState, Inspection, ProcessState, Role, StandbyStatus};
use trine_protocol::NodeName;
use trine_volume::{InodeKind, MountBackend, Volume, VolumeStandby, points_outside};

use super::log_receiver::{DISK_FULL, ReplicationState};
use super::mounted_database::DatabaseStatus;
use super::state::EngineState;

impl EngineState {
    pub(super) fn inspect(&self) -> Inspection {
        let open = self.open.lock();
        let process = *self.process.borrow();
        let copy = match &open.volume {
            Some(volume) if volume.is_corrupt() => CopyState::Incomplete,
            _ => open.copy,
        };
        let mut seen = Inspection::of(copy, process);
        if let Some((guard, database)) = self.instance.pids() {
            (seen.guard_pid, seen.database_pid) = (Some(guard), Some(database));
        }
        if let Some(since) = open.hung_since {
            seen.silent = self.clock.now().since(since);
            seen.process = ProcessState::Hung;
        }
        seen.unwell.clone_from(&open.problem);
        seen.alarm = unreplicated_data(&open.written_files);
        if open.database.as_ref().is_some_and(|s| *s.status().borrow() == DatabaseStatus::Starting) {
            seen.not_ready = self.instance.not_ready();
        }
        let Some(volume) = &open.volume else { return seen };
        let now = *volume.progress().borrow();
        let position = volume.position();
        seen.identity = Some(CopyId(volume.identity()));
        seen.timeline = Some(position.epoch.0);
        seen.position = Some(position);
        if volume.primary_epoch().is_some() {
            seen.role = Some(Role::Primary);
            seen.rewind_ready = true;
            seen.committed = Some(now.commit);
            if volume.waits_for_space() {
                seen.alarm =
                    Some("the database's writes wait for disk space: free some, or grow the disks".into());
            }
            // A standby that is far behind is left out. It would not help in a sync rule, and an election
            // that needs its report might have to wait for it.
            let followers = volume.usable_standbys().into_iter();
            let standby = |(name, follower): (NodeName, VolumeStandby)| {
                let acked = follower.acked;
                let seen = StandbyStatus {
                    streaming: true,
                    flushed: Some(acked.durable),
                    replayed: Some(acked.durable),
                    replay_lag: None,
                };
                (name, seen)
            };
            seen.standbys = followers.map(standby).collect();
            return seen;
        }
        seen.role = Some(Role::Standby);
        if volume.is_disk_full() {
            let room = volume.disk_space();
            let left = match room.files {
                files @ ..1000 => format!("only {files} more files can be created (inodes)"),
                _ => format!("{} MiB are free", room.free >> 20),
            };
            seen.unwell = Some(format!("{DISK_FULL} ({left})"));
        }
        seen.received = Some(now.end);
        // Only the log of a standby counts. Entries that are not in the files yet are applied when the node
        // becomes the primary.
        seen.replayed = Some(now.end);
        if let Some((node, flow)) = &open.replication {
            seen.following = Some(node.clone());
            match &*flow.borrow() {
                ReplicationState::Streaming => {
                    seen.streaming = true;
                    seen.lag = Some(Duration::ZERO);
                }
                ReplicationState::Connecting(why) => seen.receiver_error.clone_from(why),
                ReplicationState::Parted | ReplicationState::TooFar(_) | ReplicationState::Smaller => {}
            }
        }
        seen
    }
}

/// Says so if the database keeps its data outside the volume.
pub(super) fn unreplicated_data(files: &trine_description::WrittenFiles) -> Option<String> {
    let first = files.outside.first().filter(|_| !files.uses_volume)?;
    Some(format!(
        "the database writes {} and no file in its volume, so a failover loses all data: save these files, \
         and lead the database to {{data}} (in an image: set database.data_path)",
        first.display()
    ))
}

/// The symbolic links that lead out of the volume, each as `name -> target`.
pub(super) fn outside_links(volume: &Volume) -> Vec<String> {
    volume.with_tree(|tree| {
        let mut found = Vec::new();
        for (_, directory) in tree.iter() {
            let names = directory.directory().into_iter().flat_map(|d| d.entries.iter());
            for (name, ino) in names {
                if let Some(InodeKind::Symlink(target)) = tree.get(*ino).map(|inode| &inode.what)
                    && points_outside(target)
                {
                    found.push(format!(
                        "{} -> {}",
                        String::from_utf8_lossy(name),
                        String::from_utf8_lossy(target)
                    ));
                }
            }
        }
        found
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use trine_protocol::{Epoch, SyncSetting};
    use trine_volume::{DirectoryStorage, FileKind, FileTime, Ino, Op, Tree, VolumeSettings};

    use super::*;

    #[test]
    fn links_that_lead_out_of_the_volume_are_named() {
        let folder = tempfile::tempdir().unwrap();
        let disk = DirectoryStorage::open(folder.path()).unwrap();
        Volume::create(&disk, 1, Epoch(1), Tree::default()).unwrap();
        let volume = Volume::open(Arc::new(disk), VolumeSettings::default()).unwrap();
        volume.promote(Epoch(2)).unwrap();
        volume.set_sync(&SyncSetting::Alone);
        // A link into the volume is stored without the volume's own path.
        for (name, target) in [("out", "/mnt/fast"), ("in", "//trine-volume/fast"), ("near", "../fast")] {
            let make = |tree: &Tree| {
                let (parent, name, ino) = (Ino::ROOT, name.as_bytes().into(), tree.next());
                let (kind, at) = (FileKind::Symlink(target.as_bytes().into()), FileTime::default());
                Ok((Op::Make { parent, name, ino, kind, mode: 0o777, uid: 0, gid: 0, at }, ()))
            };
            volume.change(make).unwrap();
        }
        assert_eq!(outside_links(&volume), ["out -> /mnt/fast"]);
    }
}
