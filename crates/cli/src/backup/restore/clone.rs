//! `trine clone`: a restore into a cluster of one node that does not wait for the base backup.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::process::{Resource, getrlimit};
use serde_json::json;
use tokio_util::sync::CancellationToken;
use trine_agent::{NodeLock, install_copy};
use trine_clone::{CloneFolder, CloneSource, CloneStage};
use trine_config::{Config, SECRETS_FILE, Secrets, load_store_keys};
use trine_engine::EngineError;
use trine_platform::{BootClock, Clock};
use trine_store::{HoldScope, NewHold, RestoreTarget, StoreError};

use super::job::RestoreJob;
use super::{check_space, event, log_bar, log_bytes};
use crate::args::{CloneArgs, CloneCommand, CloneStatusArgs, StoreArgs};
use crate::backup::open::{StoreAddress, node_config, open_url};
use crate::backup::volume;
use crate::clone_files::CloneFiles;
use crate::create::{create_folder, io_failure};
use crate::failure::{CliResult, Failure, error_chain};
use crate::local::{self, LocalCluster};
use crate::{daemon, print};

/// The folder of the base backup's files, before an engine has adopted them.
const REPLAY: &str = "replay";
/// The server of the files keeps each of them open. This many descriptors stay for new files and connections.
const SPARE_DESCRIPTORS: u64 = 1000;

/// `trine clone` and its subcommand.
pub(crate) async fn clone(args: &CloneArgs) -> CliResult {
    if let Some(CloneCommand::Status(args)) = &args.command {
        return status(args);
    }
    let dir = args.dir.as_ref().ok_or_else(|| Failure::wrong_use("name the clone's folder with --dir"))?;
    let parent = parent_args(args);
    let address = StoreAddress::of(&parent)?;
    let store = open_url(&address.url, &address.key_file, address.cluster.as_deref()).await?;
    let parent_node = node_config(parent.config.as_deref(), parent.dir.as_deref())?.map(|node| node.dir);
    let events_in = args.events_in.clone().or(parent_node);
    let target = args.to.as_ref().map(|to| event::resolve(to, events_in.as_slice())).transpose()?;
    let job = RestoreJob::new(store.clone(), target.unwrap_or(RestoreTarget::Latest)).await?;
    let set = volume::new_settings(store.descriptor(), &args.set, args.password_file.as_deref())?;
    if !Path::new("/dev/fuse").exists() {
        return Err(Failure::failed("a clone needs /dev/fuse, which does not exist here")
            .hint("load the kernel module (modprobe fuse), or use `trine restore`"));
    }
    print::note(job.describe_as("clone"));
    let fill = async |config: &Config| {
        match &args.password_file {
            Some(file) => volume::set_password(config, file)?,
            None => volume::note_password(store.descriptor()),
        }
        let source = CloneSource {
            url: address.url.to_string(),
            series: store.descriptor().series.clone(),
            hold: (!args.without_hold).then(|| hold_name(config)),
            hydrate_mb_s: args.hydrate_mb_s,
        };
        make_copy(config, job, &source, &address.key_file).await
    };
    // A standby would have to fetch all data before the first commit.
    local::up_with_data(dir, (store.descriptor().engine.clone(), 1), &set, args.json, fill).await?;
    print::note(format!(
        "\nHow much of its data the clone has:\n  trine clone status --dir {}",
        dir.display()
    ));
    Ok(())
}

fn parent_args(args: &CloneArgs) -> StoreArgs {
    let is_file = |path: &PathBuf| path.is_file();
    StoreArgs {
        dir: args.of.clone().filter(|path| !is_file(path)),
        config: args.of.clone().filter(is_file),
        from: args.from.clone(),
        key_file: args.key_file.clone(),
        cluster: args.cluster.clone(),
        json: false,
    }
}

/// The name says which clone the hold belongs to.
fn hold_name(config: &Config) -> String {
    format!("clone-{:.40}-{:.8}", config.cluster, config.cluster_id)
}

/// Gives the node its folder `clone`, and an empty mount point in the place of its copy. After an error, the
/// caller removes the node's folder and the hold.
async fn make_copy(config: &Config, job: RestoreJob, source: &CloneSource, key_file: &Path) -> CliResult {
    job.check_engine(config)?;
    let _lock = NodeLock::for_restore(config)?;
    let base_bytes = if source.hydrate_mb_s > 0 { job.plan.backup.size } else { 0 };
    check_space(&config.dir, base_bytes.saturating_add(log_bytes(&job.plan).unwrap_or(0)))?;
    // The node's own engine lets the database's user pass through the node's folder.
    let secrets = Secrets::load(&config.dir.join(SECRETS_FILE))?;
    trine_engine::engine(config, &secrets, Arc::new(BootClock)).map_err(daemon::failure)?;
    let (folder, work) = (CloneFolder::of_node(&config.dir), config.restore_dir());
    folder.create(source, &load_store_keys(key_file)?)?;
    unless_interrupted(lay_out(&job, &folder, source.hold.clone())).await?;

    create_folder(&work, 0o700)?;
    let files = CloneFiles::start(&config.dir, CloneStage::Preparing, &work, CancellationToken::new())?;
    let replayed = unless_interrupted(replay(config, &secrets, job, &work)).await;
    // If a read has failed, the server knows the cause.
    let stopped = files.map_or(Ok(()), CloneFiles::stop);
    stopped.map_err(|failure| failure.hint("`trine restore` also tries the older base backups"))?;
    replayed?;

    let adopted = folder.scratch().join(config.copy_dir().file_name().unwrap_or_default());
    fs::rename(&adopted, folder.copy()).map_err(|e| io_failure("move", &adopted, &e))?;
    create_folder(&adopted, 0o700)?;
    install_copy(config, &folder.scratch())?;
    // Both are of no use any more, and do no harm.
    let _ = (fs::remove_dir_all(folder.scratch()), fs::remove_dir(&work));
    Ok(())
}

async fn unless_interrupted(work: impl Future<Output = CliResult>) -> CliResult {
    tokio::select! {
        done = work => done,
        _ = tokio::signal::ctrl_c() => Err(Failure::failed("interrupted")),
    }
}

/// Adds the hold, and creates the files of the base backup without their content.
async fn lay_out(job: &RestoreJob, folder: &CloneFolder, hold: Option<String>) -> CliResult {
    if let Some(name) = hold {
        // A clone may be stopped for any time, so its hold does not expire.
        let scope = HoldScope::of(&job.plan);
        let new = NewHold { name, created_ms: BootClock.wall_ms(), expires_ms: None, scope };
        job.store.add_hold(new).await.map_err(|error| {
            let hint = match error {
                StoreError::NoSuchBackup(_) => "the backup has expired: use `trine restore`, or another --to",
                _ => "without the right to write, add --without-hold",
            };
            Failure::with_cause("can't add a hold for the clone", &error).hint(hint)
        })?;
    }
    let layout = job.store.read_layout(&job.plan.backup).await?;
    let needed = layout.entries.len() as u64 + SPARE_DESCRIPTORS;
    if let Some(limit) = getrlimit(Resource::Nofile).maximum.filter(|limit| *limit < needed) {
        return Err(Failure::failed(format!(
            "the clone needs {needed} open files, but the limit is {limit}"
        ))
        .hint("raise the limit (ulimit -Hn), or use `trine restore`"));
    }
    Ok(folder.lay_out(&layout, REPLAY)?)
}

/// Does what a restore does with the files of a base backup, in the mounted folder `work`.
async fn replay(config: &Config, secrets: &Secrets, job: RestoreJob, work: &Path) -> CliResult {
    let engine =
        trine_engine::engine_in(work, config, secrets, Arc::new(BootClock)).map_err(daemon::failure)?;
    let source = engine.enable_backups();
    let source =
        source.ok_or_else(|| Failure::wrong_use(format!("this version can't clone {}", engine.kind())))?;
    let failed = |error: EngineError| Failure::with_cause("can't clone", &error);
    let (files, bar) = (work.join(REPLAY), log_bar(&job.plan));
    source.recover(&files, job.plan.log, &|count| bar.inc(count)).await.map_err(failed)?;
    engine.adopt(&files).await.map(drop).map_err(failed)
}

/// `trine clone status`.
fn status(args: &CloneStatusArgs) -> CliResult {
    let cluster = LocalCluster::open(&args.dir)?;
    let node = cluster.nodes.iter().find(|node| CloneFolder::of_node(&node.dir).exists());
    let Some((node, folder)) = node.map(|node| (node, CloneFolder::of_node(&node.dir))) else {
        if args.json {
            print::json(&json!({"state": "ordinary", "missing_bytes": 0}));
        } else {
            print::line(format!("{} has all of its data in an ordinary folder", cluster.record.cluster));
        }
        return Ok(());
    };
    let source = folder.source()?;
    let unknown = |error| Failure::failed(error_chain(&error)).hint("start the clone with `trine local up`");
    let mut progress = folder.progress().map_err(unknown)?;
    let (state, text) = if folder.is_hydrated() {
        (progress.missing_bytes, progress.problem) = (0, None);
        ("hydrated", "has all of its data, and runs without FUSE from its next start on")
    } else if node.agent().is_none() {
        ("stopped", "is stopped, and still needs its parent's store")
    } else if source.hydrate_mb_s == 0 {
        ("on_demand", "fetches only what is read, and always needs its parent's store")
    } else {
        ("hydrating", "fetches its data, and still needs its parent's store")
    };
    if args.json {
        print::json(&json!({
            "state": state,
            "missing_bytes": progress.missing_bytes,
            "total_bytes": progress.total_bytes,
            "problem": progress.problem,
            "store": source.url,
            "hold": source.hold,
        }));
        return Ok(());
    }
    print::line(format!("{} {text}", cluster.record.cluster));
    if !folder.is_hydrated() {
        let (missing, total) = (print::bytes(progress.missing_bytes), print::bytes(progress.total_bytes));
        print::line(format!("  missing  {missing} of {total}\n  store    {}", source.url));
        print::line(format!("  hold     {}", source.hold.as_deref().unwrap_or("none")));
        progress.problem.iter().for_each(|problem| print::line(format!("  problem  {problem}")));
    }
    Ok(())
}
