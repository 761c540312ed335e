//! Watches the free space on each disk. A primary with too little space hands over to a node that has more.

use std::sync::Arc;
use std::time::Duration;

use trine_config::Config;
use trine_platform::{Disk, DiskRole, FreeSpace};
use trine_protocol::{CopyState, EventKind, Evidence};

use super::ballast;
use crate::shared::{Core, ProblemSource};

/// The time between two checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The time in which another node checks its disks and reports.
const REPORT_DELAY: Duration = Duration::from_millis(150);

/// With less free space than this, a database may fail at any moment. A volume refuses its database more
/// space at 96 MiB or 256 files.
const MIN_FREE: FreeSpace = FreeSpace { free: 128 << 20, files: 512 };

/// A node that was short of space counts as well again at this limit. It is higher, so that the node does not
/// change back and forth.
const RECOVERED_FREE: FreeSpace = FreeSpace { free: 2 * MIN_FREE.free, files: 2 * MIN_FREE.files };

/// The disk for temporary files counts as full below this many bytes. It may be small on purpose.
const MIN_FREE_TEMP: u64 = 4 << 20;

/// Checks the free space again and again.
pub(crate) async fn run_disk_space_monitor(node: Arc<Core>, disk: Arc<dyn Disk>) {
    loop {
        tokio::select! {
            () = node.ticks.wait(CHECK_INTERVAL) => {}
            () = node.disks.check_now.notified() => {}
        }
        let (config, there) = (node.config(), disk.clone());
        let before = node.disks.low_space.borrow().is_some();
        let has_copy =
            node.disks.started_with.is_some() && node.inspection.borrow().copy == CopyState::Complete;
        let check = move || {
            if has_copy {
                ballast::keep(&config);
            }
            (shortage(&config, &*there, before), full_temp(&config))
        };
        let (shortage, temp) = disk.blocking().run(check).await;
        let consumers = Some(node.disks.consumers.lock().clone()).filter(|text| !text.is_empty());
        let shortage =
            shortage.map(|text| consumers.iter().fold(text, |text, more| format!("{text}. {more}")));
        node.problems.set(ProblemSource::TempDisk, temp);
        let short = shortage.is_some();
        if short && !before && node.serving.epoch().is_some() {
            warn_standbys(&node).await;
        }
        node.disks.low_space.send_replace(shortage.clone());
        if short != before {
            node.report_now.notify_one();
        }
        if let Some(shortage) = shortage.filter(|_| !before) {
            let text = format!("{}: {shortage}. Another node leads if it has more space", node.me());
            tracing::error!(shortage, "the disk has little free space");
            node.spawn_record_event(EventKind::Failure, text, Evidence::new());
        }
    }
}

/// Disks fill together. The standbys must report theirs first, or the primary would hand over to a full one.
async fn warn_standbys(node: &Core) {
    let config = node.config();
    let warn = |member| node.peers.call::<_, ()>(member, "disk/check", &(), REPORT_DELAY);
    futures::future::join_all(config.other_members().map(|member| warn(&member.name))).await;
    tokio::time::sleep(REPORT_DELAY).await;
}

/// Describes the lack of space on the disks that commits need. Names the disk if it is one of its own.
fn shortage(config: &Config, state: &dyn Disk, before: bool) -> Option<String> {
    let mut folders = vec![config.dir.clone(), config.data_home(), config.copy_dir(), config.state_dir()];
    folders.extend(config.disk(DiskRole::Log));
    let least = state.free_space(&folders).filter(|room| is_low(*room, before))?;
    let mut rooms = folders.iter().filter_map(|folder| Some((folder, FreeSpace::at(folder).ok()?)));
    let text = match rooms.find(|(_, room)| is_low(*room, before)) {
        Some((folder, room)) if *folder != config.dir => {
            format!("{} at {}", describe(room), folder.display())
        }
        _ => describe(least),
    };
    let ballast = ballast::path(config);
    let helps = FreeSpace::at(&config.data_home()).is_ok_and(|room| is_low(room, before)) && ballast.exists();
    Some(if helps { format!("{text}. For room to clean up, delete {}", ballast.display()) } else { text })
}

/// This moves no primary: the query that has filled the disk would fill that of the next one, too.
fn full_temp(config: &Config) -> Option<String> {
    let folder = config.disk(DiskRole::Temp)?;
    let is_full = FreeSpace::at(&folder).is_ok_and(|room| room.free < MIN_FREE_TEMP || room.files == 0);
    is_full.then(|| format!("its disk for temporary files at {} is full", folder.display()))
}

/// Says so if a database may fail at any moment with this much room.
pub(crate) fn lack_of_space(room: FreeSpace) -> Option<String> {
    is_low(room, false).then(|| describe(room))
}

fn is_low(room: FreeSpace, before: bool) -> bool {
    let least = if before { RECOVERED_FREE } else { MIN_FREE };
    room.free < least.free || room.files < least.files
}

fn describe(room: FreeSpace) -> String {
    if room.files < RECOVERED_FREE.files {
        return format!("only {} more files can be created on its disk (inodes)", room.files);
    }
    format!("its disk is nearly full: {} MiB are free", room.free >> 20)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_short_has_to_get_more_than_a_little() {
        let room = |mib: u64, files| FreeSpace { free: mib << 20, files };
        assert!(!is_low(room(200, 600), false) && is_low(room(200, 600), true));
        assert!(is_low(room(100, u64::MAX), false) && is_low(room(5000, 100), false));
        assert!(!is_low(room(300, 2000), true));
        assert!(describe(room(5000, 100)).contains("100 more files"));
        assert!(describe(room(100, u64::MAX)).contains("100 MiB"));
    }
}
