//! Watches the free space on the disk. A primary with too little space hands over to a node that has more.

use std::sync::Arc;
use std::time::Duration;

use trine_platform::{Disk, FreeSpace};
use trine_protocol::{EventKind, Evidence};

use crate::node::Node;

/// The time between two checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// With less free space than this, a database may fail at any moment. A volume refuses its database more
/// space at 96 MiB or 256 files.
const MIN_FREE: FreeSpace = FreeSpace { free: 128 << 20, files: 512 };

/// A node that was short of space counts as well again at this limit. It is higher, so that the node does not
/// change back and forth.
const RECOVERED_FREE: FreeSpace = FreeSpace { free: 2 * MIN_FREE.free, files: 2 * MIN_FREE.files };

/// Checks the free space again and again.
pub(crate) async fn run_disk_space_monitor(node: Arc<Node>, disk: Arc<dyn Disk>) {
    loop {
        node.ticks.wait(CHECK_INTERVAL).await;
        let (data, there) = (node.config().data_dir(), disk.clone());
        // The data directory of a volume is a mount point. Its data is in the folder above.
        let others = if node.config().volume.is_none() { vec![data] } else { Vec::new() };
        let Some(room) = disk.blocking().run(move || there.free_space(&others)).await else { continue };
        let before = node.low_disk_space.borrow().is_some();
        let short = is_low(room, before);
        node.low_disk_space.send_replace(short.then(|| describe(room)));
        if short != before {
            node.report_now.notify_one();
        }
        if short && !before {
            let text = format!("{}: {}; another node leads if it has more space", node.me(), describe(room));
            tracing::error!(free = room.free, files = room.files, "the disk has little free space");
            node.spawn_record_event(EventKind::Failure, text, Evidence::new());
        }
    }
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
