//! `trine clone`: a restore into a cluster of one node that does not wait for the base backup.

use std::path::{Path, PathBuf};

use serde_json::json;
use tokio_util::sync::CancellationToken;
use trine_clone::{CloneFolder, CloneSource, CloneStage};
use trine_config::Config;
use trine_restore::{CloneJob, RestoreJob};

use super::{check_engine, display, event, inherit, log_bar, reach};
use crate::args::{CloneArgs, CloneCommand, CloneStatusArgs, StoreArgs};
use crate::backup::open::{StoreAddress, node_config, open_url};
use crate::backup::volume;
use crate::clone_files::CloneFiles;
use crate::create::create_folder;
use crate::failure::{CliResult, Failure, error_chain};
use crate::local::LocalCluster;
use crate::{local, print};

/// `trine clone` and its subcommand.
pub(crate) async fn clone(args: &CloneArgs) -> CliResult {
    if let Some(CloneCommand::Status(args)) = &args.command {
        return status(args);
    }
    let dir = args.dir.as_ref().ok_or_else(|| Failure::wrong_use("name the clone's directory with --dir"))?;
    let parent = parent_args(args);
    let address = StoreAddress::of(&parent)?;
    let store = open_url(&address.url, &address.key_file, address.cluster.as_deref()).await?;
    let parent_node = node_config(&parent)?.map(|node| node.dir);
    let events_in = args.events_in.clone().or(parent_node);
    let target = args.to.as_ref().map(|to| event::resolve(to, events_in.as_slice())).transpose()?;
    let job = reach::plan_new(&store, target).await?;
    let set = volume::new_settings(store.descriptor(), &args.set, args.password_file.as_deref())?;
    if !Path::new("/dev/fuse").exists() {
        return Err(Failure::failed("a clone needs /dev/fuse, which does not exist here")
            .hint("load the kernel module (modprobe fuse), or use `trine restore`"));
    }
    print::note(display::describe_as(&job, "clone"));
    let (set, values) = inherit::with_original((&job.store, job.plan.log.to), &set, Some(dir)).await?;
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
        make_copy(&values.give_to(config, None)?, job, &source, &address.key_file).await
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
    check_engine(&job, config)?;
    trine_agent::disks::settle_for_new_copy(config)?;
    let work = config.restore_dir();
    let clone = CloneJob::lay_out(config, &job, source, key_file).await?;
    create_folder(&work, 0o700)?;
    let files = CloneFiles::start(&config.dir, CloneStage::Preparing, &work, CancellationToken::new())?;
    let bar = log_bar(&job.plan);
    let replayed = clone.replay(job, &work, &move |count| bar.inc(count)).await;
    // If a read has failed, the server knows the cause.
    let stopped = files.map_or(Ok(()), CloneFiles::stop);
    stopped.map_err(|failure| failure.hint("`trine restore` also tries the older base backups"))?;
    replayed?;
    Ok(clone.install(&work)?)
}

/// `trine clone status`.
fn status(args: &CloneStatusArgs) -> CliResult {
    let cluster = LocalCluster::open(&args.dir)?;
    let node = cluster.nodes.iter().find(|node| CloneFolder::of_node(&node.dir).exists());
    let Some((node, folder)) = node.map(|node| (node, CloneFolder::of_node(&node.dir))) else {
        if args.json {
            print::json(&json!({"state": "ordinary", "missing_bytes": 0}));
        } else {
            print::line(format!("{} has all of its data in an ordinary directory", cluster.record.cluster));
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
