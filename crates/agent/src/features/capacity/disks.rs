//! The space and the inodes of a node's disks, and what takes the space.

use std::cmp::Reverse;

use rustix::fs::{stat, statvfs};
use trine_config::Config;
use trine_platform::DiskRole;
use trine_protocol::{Resource, Supply, format_bytes};

/// The number of consumers that are named.
const MAX_CONSUMERS: usize = 3;

/// Measures each file system once. `space` is [`trine_engine_core::Measurements::space`]. Blocks.
///
/// A disk for temporary files is left out: it may be small on purpose, and only queries fail when it is full.
pub(super) fn supplies(config: &Config, space: &[(DiskRole, String, u64)]) -> Vec<Supply> {
    let device = |role| Some(stat(config.disk(role).unwrap_or_else(|| config.data_home())).ok()?.st_dev);
    let (mut seen, mut all) = (Vec::new(), Vec::new());
    for role in crate::disks::DURABLE {
        let Some(folder) = config.disk(role).filter(|_| !seen.contains(&device(role))) else { continue };
        let Ok(room) = statvfs(&folder) else { continue };
        seen.push(device(role));
        // The blocks that are reserved for root are of no use to the database.
        let used = room.f_blocks.saturating_sub(room.f_bfree).saturating_mul(room.f_frsize);
        let limit = used.saturating_add(room.f_bavail.saturating_mul(room.f_frsize));
        let here = space.iter().filter(|(of, ..)| device(*of) == device(role));
        let consumer = consumers(here.map(|(_, what, bytes)| (what.as_str(), *bytes)).collect(), used);
        let name = format!("the {} disk", role.name());
        all.push(Supply { consumer, ..Supply::new(Resource::DiskSpace, &name, used, limit) });
        let files = room.f_files.saturating_sub(room.f_favail);
        all.push(Supply::new(Resource::Inodes, format!("inodes on {name}"), files, room.f_files));
    }
    all
}

fn consumers(mut parts: Vec<(&str, u64)>, used: u64) -> String {
    let rest =
        if parts.iter().any(|(what, _)| *what == "data") { "other files" } else { "data and other files" };
    parts.push((rest, used.saturating_sub(parts.iter().map(|(_, bytes)| bytes).sum())));
    parts.sort_by_key(|(_, bytes)| Reverse(*bytes));
    let large = parts.iter().take(MAX_CONSUMERS).filter(|(_, bytes)| *bytes > used / 100);
    let named: Vec<String> =
        large.map(|(what, bytes)| format!("{} of {what}", format_bytes(*bytes))).collect();
    format!("It holds {}", named.join("; "))
}
