//! `trine restore --out`: creates the folders of a new cluster, and restores into the one of this machine.
//!
//! The agent does not restore by itself at its first start. A folder that says "restore" may be used again
//! for a replaced machine, which would then bring a second, different copy into the running cluster.

use std::fs;
use std::path::Path;

use serde_json::{Map, Value};
use trine_config::{CONFIG_FILE, Config, SECRETS_FILE, Secrets};
use trine_restore::RestoreJob;

use super::{check_engine, inherit, replace, restore_into};
use crate::args::{NodeSpec, RestoreArgs};
use crate::backup::volume;
use crate::create::{self, ClusterPlan, ClusterSpec, io_failure};
use crate::failure::{CliResult, Failure};
use crate::{local, print, settings};

/// This file is in `--out` until the restore is complete, and has the id of the new cluster. Other folders
/// may belong to a cluster that has run.
const UNFINISHED: &str = "restore.unfinished";

/// The new cluster has the name and the database of the old one. A second run with the same arguments goes on
/// with the folders of the first.
pub(super) async fn restore_for_machines(
    args: &RestoreArgs,
    out: &Path,
    job: RestoreJob,
) -> CliResult<Map<String, Value>> {
    let out = std::path::absolute(out).map_err(|e| io_failure("use", out, &e))?;
    let old = job.store.descriptor().clone();
    let set = volume::new_settings(&old, &args.set, args.password_file.as_deref())?;
    let (set, values) = inherit::with_original((&job.store, job.plan.log.to), &set, None).await?;
    let password = args.password_file.as_deref().map(volume::read_password).transpose()?;
    let overrides = settings::overrides(None, &set)?;
    let wanted = ClusterSpec {
        cluster: &old.cluster,
        engine: &old.engine,
        nodes: &args.nodes,
        overrides: &overrides,
        file: None,
        is_local: false,
    };
    let dir_of = |node: &NodeSpec| args.node_dir.clone().unwrap_or_else(|| out.join(node.name.as_str()));
    let mut plan = ClusterPlan::new(&wanted, dir_of)?;
    let seed = plan.seed_config()?.0.clone();
    let path = seed.dir.join(CONFIG_FILE);
    let marker = out.join(UNFINISHED);
    let unfinished = fs::read_to_string(&marker).ok().filter(|id| {
        seed.seed_marker().exists() && Config::load(&path).is_ok_and(|found| found.cluster_id == *id)
    });
    if let Some(id) = unfinished {
        plan = ClusterPlan::with_id(&wanted, id, dir_of)?;
        check_same_arguments(&plan, &out, password.as_deref())?;
    } else {
        check_engine(&job, &seed)?;
        replace::check(args.replace.as_deref(), &job.store, &seed).await?;
        if let Some(password) = password {
            plan.secrets.app_password = password;
        }
        create_folders(&plan, &seed, &out)?;
        create::create_file(&marker, &plan.cluster_id, 0o644)?;
    }
    print::note(format!("This machine is {} ({}), in {}.", seed.node, seed.me.address, seed.dir.display()));
    let seed = Config::load(&path)?;
    let summary = restore_into(args, &seed, job, (values, Some(&out)), None).await?;
    fs::remove_file(&marker).map_err(|e| io_failure("remove", &marker, &e))?;
    if args.password_file.is_none() {
        volume::note_password(&old);
    }
    next_steps(&plan, &seed, &out).into_iter().for_each(print::note);
    Ok(summary)
}

/// The folder of `seed` is created in its final place, and all others in `out`.
fn create_folders(plan: &ClusterPlan, seed: &Config, out: &Path) -> CliResult {
    if out.starts_with(&seed.dir) {
        return Err(Failure::wrong_use(format!("{} is in the node's own directory", out.display())).hint(
            "--out gets the key of the CA and the other nodes' directories: choose another directory",
        ));
    }
    plan.check_unused(out)?;
    if let Some(entry) = create::list_entries(&seed.dir)?.first() {
        return Err(create::already_contains(&seed.dir, entry));
    }
    local::check_access(seed, &seed.dir)?;
    plan.write_to(
        out,
        |node| if node.node == seed.node { seed.dir.clone() } else { out.join(node.node.as_str()) },
    )
}

/// Refuses the folders of an earlier run that had other nodes, settings or another password.
fn check_same_arguments(plan: &ClusterPlan, out: &Path, password: Option<&str>) -> CliResult {
    let (seed, text) = plan.seed_config()?;
    let path = seed.dir.join(CONFIG_FILE);
    let found = fs::read_to_string(&path).map_err(|e| io_failure("read", &path, &e))?;
    let secrets = Secrets::load(&seed.dir.join(SECRETS_FILE))?;
    if found == text && password.is_none_or(|password| password == secrets.app_password) {
        return Ok(());
    }
    Err(Failure::wrong_use(format!("{} was created with other arguments", seed.dir.display()))
        .hint(format!("to keep its settings, restore with --config {}", path.display()))
        .add_hint(format!("to start over, remove this directory and {}", out.display())))
}

fn next_steps(plan: &ClusterPlan, seed: &Config, out: &Path) -> Vec<String> {
    let mut lines = vec!["\nRestored. Next:".to_owned()];
    for node in plan.configs().filter(|node| node.node != seed.node) {
        let (here, there) = (out.join(node.node.as_str()), node.dir.display());
        lines.push(format!(
            "  copy {}/ to {there} on {}, and keep the modes",
            here.display(),
            node.me.address
        ));
    }
    lines.extend(create::last_steps(plan, out));
    if seed.volume.is_none() {
        lines.push("! the new cluster runs the old one's events, jobs and subscriptions".to_owned());
    }
    if seed.store.is_none() {
        lines.push("! the new cluster has no backups before you set store.url".to_owned());
    }
    lines
}
