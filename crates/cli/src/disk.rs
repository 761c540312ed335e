//! `trine disk`, which works on the files of a node on this machine.

use std::path::Path;

use serde_json::json;
use trine_agent::disks::{DiskLayout, DiskProblem, NodeDisk, is_mount_or_link};
use trine_config::{CONFIG_FILE, Config, ConfigError};
use trine_platform::{DiskRole, FreeSpace};
use trine_replica::ReplicaFolder;
use trine_solo::SoloFolder;

use crate::args::{AcceptDiskArgs, DiskCommand, DiskNodeArgs};
use crate::create::{io_failure, list_entries};
use crate::failure::{CliResult, Failure};
use crate::local::LocalCluster;
use crate::print;

/// A replica has no `trine.toml`. This file in its folder says whose disks it has.
pub(crate) const REPLICA_FILE: &str = "disks.toml";

pub(crate) fn run(command: &DiskCommand) -> CliResult {
    match command {
        DiskCommand::List(args) => list(args),
        DiskCommand::Accept(args) => accept(args),
    }
}

impl From<DiskProblem> for Failure {
    fn from(problem: DiskProblem) -> Self {
        Self::failed(problem.to_string())
    }
}

/// The configuration without anything from the node's state.
pub(crate) fn file_config(path: &Path) -> CliResult<Config> {
    let text = trine_config::typed::read_text(path);
    let text = text.map_err(|source| ConfigError::Read { path: path.to_owned(), source })?;
    let mut config = Config::parse(path, &text)?;
    config.incarnation = config.read_incarnation()?;
    Ok(config)
}

/// Like [`Config::load`], but reads nothing from a state disk that fails, or that is not this node's.
pub(crate) fn load_config(path: &Path) -> CliResult<Config> {
    let config = file_config(path)?;
    let has_state = NodeDisk::of(&config, DiskRole::State).check().is_ok();
    Ok(if has_state { config.with_stored_specification()? } else { config })
}

fn node_config(args: &DiskNodeArgs) -> CliResult<Config> {
    file_config(&match (&args.dir, &args.node) {
        (None, _) => args.config.clone(),
        (Some(dir), Some(node)) => LocalCluster::open(dir)?.node(node)?.dir.join(CONFIG_FILE),
        (Some(dir), None) if SoloFolder::is_at(dir) => SoloFolder::node_dir(dir).join(CONFIG_FILE),
        (Some(dir), None) if ReplicaFolder::is_at(dir) => ReplicaFolder::path_in(dir).join(REPLICA_FILE),
        (Some(_), None) => return Err(Failure::wrong_use("name the node of the local cluster with --node")),
    })
}

fn list(args: &DiskNodeArgs) -> CliResult {
    let (config, mut rows, mut first_problem) = (node_config(args)?, Vec::new(), None);
    for role in DiskRole::ALL {
        let disk = NodeDisk::of(&config, role);
        let (path, layout) = (disk.path(), disk.layout());
        let state = match &layout {
            Err(_) => "missing",
            Ok(_) if is_read_only(&path) => "read-only",
            Ok(DiskLayout::New) => "new",
            Ok(DiskLayout::Plain) if config.disk(role).is_none() => "unused",
            Ok(DiskLayout::Plain) if !is_mount_or_link(&path) => "plain",
            Ok(_) => "own",
        };
        let free = FreeSpace::at(&path).ok().filter(|_| layout.is_ok()).map(|room| room.free);
        if !args.json {
            let free = free.map(|free| format!(" ({} free)", print::bytes(free))).unwrap_or_default();
            print::line(format!("{role:<6} {state:<8} {}{free}", path.display()));
        }
        rows.push(json!({
            "role": role.name(), "state": state, "path": path.display().to_string(), "free_bytes": free,
            "problem": layout.as_ref().err().map(ToString::to_string),
        }));
        first_problem = first_problem.or(layout.err());
    }
    if args.json {
        print::json(&json!({"node": config.node, "disks": rows}));
    }
    first_problem.map_or(Ok(()), |problem| Err(problem.into()))
}

fn is_read_only(path: &Path) -> bool {
    rustix::fs::statvfs(path).is_ok_and(|found| found.f_flag.contains(rustix::fs::StatVfsMountFlags::RDONLY))
}

fn accept(args: &AcceptDiskArgs) -> CliResult {
    let role = args.role;
    if role == DiskRole::Temp {
        return Err(Failure::wrong_use("any disk will do for temporary files: there is nothing to accept"));
    }
    if role == DiskRole::State && args.at.is_some() {
        return Err(Failure::wrong_use(
            "--at is for data and log: mount or link the disk at the state/ directory",
        ));
    }
    let config = node_config(&args.target)?;
    let (disk, node) = (NodeDisk::of(&config, role), &config.node);
    let root = match &args.at {
        Some(at) => std::path::absolute(at).map_err(|e| io_failure("use", at, &e))?,
        None if args.plain => disk.usual_path(),
        None => disk.path(),
    };
    if args.plain && is_mount_or_link(&root) {
        return Err(Failure::wrong_use(format!("{} is a mount point or a link: remove it", root.display())));
    }
    let works = disk.check().is_ok();
    let changes = !works || root != disk.path();
    let (shown, mut next) = (root.display(), String::new());
    if changes {
        let has_files =
            if args.plain { !list_entries(&root)?.is_empty() } else { disk.check_acceptable(&root)? };
        check_safe(args, &config, &root, works && !is_read_only(&disk.path()), has_files)?;
        if role == DiskRole::State && !has_files && config.members.len() > 1 {
            next = format!("; its vote was on the old disk, so run `trine node replace {node}` next");
        } else if !has_files && !args.plain {
            next = "; its agent makes a new copy by itself".to_owned();
        }
    }
    if changes && !args.dry_run {
        (if args.plain { disk.forget() } else { disk.accept(&root) })?;
    }
    if args.target.json {
        let (path, changed) = (shown.to_string(), changes && !args.dry_run);
        print::json(&json!({"node": node, "role": role.name(), "path": path, "changed": changed}));
    } else if !changes {
        print::line(format!("{node} does not miss its {role} disk: nothing was changed"));
    } else if args.dry_run {
        print::line(format!("{node} would give up its old {role} disk, and use {shown}"));
    } else {
        print::line(format!("{node} has given up its old {role} disk, and uses {shown}{next}"));
    }
    Ok(())
}

/// `works`: the old disk is still there.
fn check_safe(
    args: &AcceptDiskArgs,
    config: &Config,
    root: &Path,
    works: bool,
    has_files: bool,
) -> CliResult {
    let shown = root.display();
    let device = |path: &Path| rustix::fs::stat(path).ok().map(|found| found.st_dev);
    let resolved = root.canonicalize().unwrap_or_default();
    let is_unmounted = !is_mount_or_link(&resolved) && device(root) == device(&config.dir);
    let doubt = if has_files {
        format!("{shown} has files: if they are older than those of the old disk, commits can be lost")
    } else if works {
        format!("the present {} disk can still be read, and the node would give it up", args.role)
    } else if is_unmounted && !args.plain && args.at.is_none() {
        format!("no disk is mounted at {shown}, so the files would be on the disk of the node directory")
    } else {
        return Ok(());
    };
    if args.yes {
        Ok(())
    } else {
        Err(Failure::not_safe(doubt).hint("nothing was changed; --yes does it anyway"))
    }
}
