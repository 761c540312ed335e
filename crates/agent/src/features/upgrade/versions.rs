//! Compares what this node runs with what is installed on it.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::Ordering;

use trine_api::{NodeVersions, ProgramVersions};
use trine_clone::CloneFolder;
use trine_config::EngineKind;
use trine_engine_core::guard::own_program;
use trine_engine_core::measurements::short_version;
use trine_engine_core::version_numbers;

use super::Context;

/// This node's versions, for a restart or else for a major upgrade. The error says why it can't take part.
pub(crate) async fn own_versions(
    node: &Context,
    (is_major, to): (bool, Option<u32>),
) -> Result<NodeVersions, String> {
    let (config, agent) = (node.config(), node.host.running_version().await?);
    let running = running_database(node).await;
    let compare = |running: String, installed: String, is_replaced: bool| ProgramVersions {
        differs: is_replaced || running != installed,
        running,
        installed,
    };
    if is_major {
        let engine =
            node.upgrades.major.as_ref().ok_or("--major is only for the engine postgres: leave it out")?;
        if CloneFolder::of_node(&config.dir).exists() {
            return Err("a clone can't replace its mounted data: try the upgrade on a restore".to_owned());
        }
        if node.disks.started_with.iter().flatten().flatten().any(|disk| disk.id.is_none()) {
            return Err("its files are at the root of its data disk: restart its agent first".to_owned());
        }
        let to = engine.check(to).await.map_err(|error| error.chain())?;
        let (trine, database) =
            (compare(agent.clone(), agent, false), compare(running, to.to_string(), true));
        return Ok(NodeVersions { trine, database, has_command: false });
    }
    let found = node.host.installed(node.state().level).await?;
    if !running.is_empty() && running != found.database {
        node.diagnostics.check_version(&found.database).await.map_err(|error| error.chain())?;
    }
    let inode = |path: &Path| fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
    let is_new_agent = inode(Path::new(own_program::PATH)) != inode(&own_program::installed());
    // A package sets the time of the last modification back, but not this one.
    let changed_ms =
        |file: fs::Metadata| (file.ctime() * 1000 + file.ctime_nsec() / 1_000_000).cast_unsigned();
    let server = found.server.and_then(|server| fs::metadata(server).ok());
    let is_new_server = server.map(changed_ms) > Some(node.upgrades.started_ms.load(Ordering::Relaxed));
    Ok(NodeVersions {
        trine: compare(agent, found.trine, is_new_agent),
        database: compare(running, found.database, is_new_server || found.bin_dir != config.engine.bin_dir),
        has_command: found.command.is_some(),
    })
}

/// Empty: the database does not answer.
pub(super) async fn running_database(node: &Context) -> String {
    if let Some(program) = node.upgrades.volume_program.get() {
        return program.clone();
    }
    let version = node.engine.versions().await.database.unwrap_or_default();
    if node.config().volume.is_some() { version } else { short_version(&version).to_owned() }
}

/// Whether a restart converts the data, so that the running version can't read it any more.
pub(super) fn is_new_series(kind: EngineKind, running: &str, installed: &str) -> bool {
    let (old, new) = (version_numbers(running), version_numbers(installed));
    matches!(kind, EngineKind::MySql | EngineKind::MariaDb) && !old.is_empty() && new.get(..2) > old.get(..2)
}

/// The installed version of the database, if it [is a new series](is_new_series).
pub(crate) async fn installed_series(node: &Context) -> Option<String> {
    let kind = node.config().engine.kind;
    if !matches!(kind, EngineKind::MySql | EngineKind::MariaDb) {
        return None;
    }
    let installed = node.host.installed(node.state().level).await.ok()?.database;
    is_new_series(kind, &running_database(node).await, &installed).then_some(installed)
}

/// What must be the same on all nodes.
pub(super) fn installed(versions: &NodeVersions) -> String {
    format!("trine {} and the database {}", versions.trine.installed, versions.database.installed)
}

/// Refuses a version of the database that a restart can't bring.
pub(super) fn check_restart(kind: EngineKind, database: &ProgramVersions) -> Result<(), String> {
    let ProgramVersions { running, installed, .. } = database;
    let (old, new) = (version_numbers(running), version_numbers(installed));
    let major = if kind == EngineKind::Postgres { ..1 } else { ..2 };
    let is_major = old.get(major) != new.get(major);
    let why = match kind {
        EngineKind::Volume if installed.is_empty() => return Err("the image is missing: pull it".to_owned()),
        EngineKind::Volume => return Ok(()),
        _ if old.is_empty() => return Ok(()),
        _ if is_major && new < old => "an older major version can't read the data",
        EngineKind::Postgres if is_major => "that is a major version, so run `trine upgrade --major`",
        EngineKind::MySql if new.first() > old.first() && old.get(..2) < Some(&[8, 4]) => {
            "MySQL has to run 8.4 in between"
        }
        EngineKind::MySql if new < old => "a replica of MySQL must not be older than its source",
        _ => return Ok(()),
    };
    Err(format!("{running} runs, and {installed} is installed: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_brings_only_what_can_read_and_follow_the_old_version() {
        for (kind, running, installed, refusal) in [
            (EngineKind::Postgres, "17.9", "17.10", None),
            (EngineKind::Postgres, "17.9", "17.8", None),
            (EngineKind::Postgres, "17.9", "18beta1", Some("--major")),
            (EngineKind::Postgres, "18.1", "17.9", Some("can't read")),
            (EngineKind::MySql, "8.4.9", "8.4.10", None),
            (EngineKind::MySql, "8.4.10", "8.4.9", Some("older than its source")),
            (EngineKind::MySql, "8.0.40", "8.4.9", None),
            (EngineKind::MySql, "8.0.40", "9.7.0", Some("8.4 in between")),
            (EngineKind::MySql, "8.4.9", "9.7.0", None),
            (EngineKind::MariaDb, "10.11.9", "11.8.3", None),
            (EngineKind::MariaDb, "11.8.3", "10.11.9", Some("can't read")),
            (EngineKind::MariaDb, "10.11.9", "10.11.8", None),
            (EngineKind::Volume, "sha256:2", "sha256:1", None),
            (EngineKind::Volume, "sha256:2", "", Some("pull")),
        ] {
            let versions =
                ProgramVersions { running: running.into(), installed: installed.into(), differs: true };
            match (check_restart(kind, &versions), refusal) {
                (Err(why), Some(words)) => assert!(why.contains(words), "{why}"),
                (found, _) => assert_eq!(found.err().as_deref(), refusal, "{versions:?}"),
            }
        }
    }
}
