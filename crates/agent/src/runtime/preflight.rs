//! What a start and `trine doctor` would say about a node's files, without a start.

use trine_config::Config;
use trine_engine_core::Finding;
use trine_platform::{FreeSpace, error_chain};

use super::api::{check_disks, missing_addresses};
use crate::features::dns;
use crate::features::space::lack_of_space;

/// Returns what keeps the node from working, and what it can live with. Blocks, and changes nothing.
#[must_use]
pub fn preflight(config: &Config) -> (Vec<String>, Vec<Finding>) {
    let (mut errors, mut findings) = (Vec::new(), Vec::new());
    match super::start::identity(config) {
        Ok(own) => {
            findings.extend(missing_addresses(&config.node, &config.certified_addresses(), own.addresses()))
        }
        Err(error) => errors.push(error_chain(&error)),
    }
    let update = config.dns.as_ref().and_then(|dns| dns.update.as_ref());
    errors.extend(update.and_then(|update| dns::read_key(update).err()).map(|e| error_chain(&e)));
    errors.extend(crate::disks::check_all(config).err().map(|problem| problem.to_string()));
    let mut folders = vec![config.dir.clone(), config.copy_dir()];
    folders.extend(crate::disks::DURABLE.into_iter().filter_map(|role| config.disk(role)));
    errors.extend(folders.iter().find_map(|folder| {
        Some(format!("{}: {}", folder.display(), lack_of_space(FreeSpace::at(folder).ok()?)?))
    }));
    findings.extend(check_disks(folders, config.me.address.is_loopback()));
    (errors, findings)
}
