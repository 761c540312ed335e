//! `trine restore`: makes the first copy of a new cluster from the store, or sets a cluster back.

mod clone;
mod display;
mod event;
mod explain;
mod in_place;
pub(super) mod inherit;
mod machines;
mod nodes;
mod reach;
mod replace;

use std::path::Path;

use serde_json::{Map, Value};
use trine_config::Config;
use trine_restore::{RESTORE_FOLDER, RestoreJob};

pub(crate) use self::clone::clone;
pub(super) use self::display::{describe_flaw, log_bar, observer};
use super::open::{node_config, open};
use super::volume;
use crate::args::{RestoreArgs, StoreArgs};
use crate::failure::{CliResult, Failure};
use crate::{daemon, local, print};

/// `trine restore`.
pub(crate) async fn restore(args: &RestoreArgs) -> CliResult {
    if args.in_place {
        return in_place::restore_in_place(args).await;
    }
    let is_for_node = args.dir.is_none() && args.out.is_none() && !args.dry_run;
    let node = is_for_node.then(|| nodes::one(args)).transpose()?;
    if let Some(old) = args.delta.as_ref().filter(|old| !old.is_dir()) {
        return Err(Failure::wrong_use(format!("--delta {}: this is not a directory", old.display())));
    }
    let source = StoreArgs {
        dir: None,
        config: args.config.clone(),
        from: args.from.clone(),
        key_file: args.key_file.clone(),
        cluster: args.cluster.clone(),
        json: false,
    };
    let store = open(&source).await?;
    // The node's events may be those of another series.
    let own = node_config(&source)?.filter(|_| args.cluster.is_none());
    let events_in = args.events_in.clone().or(own.map(|node| node.dir));
    let target = args.to.as_ref().map(|to| event::resolve(to, events_in.as_slice())).transpose()?;
    let job = reach::plan_new(&store, target).await?;
    if args.dry_run {
        display::preview(job, args.json).await;
        return Ok(());
    }
    print::note(display::describe(&job));
    if let Some(dir) = &args.dir {
        let set = volume::new_settings(store.descriptor(), &args.set, args.password_file.as_deref())?;
        let (set, values) = inherit::with_original((&job.store, job.plan.log.to), &set, Some(dir)).await?;
        let fill = async |config: &Config| {
            match &args.password_file {
                Some(file) => volume::set_password(config, file)?,
                None => volume::note_password(store.descriptor()),
            }
            // The folders of the nodes are removed after a failure.
            let folder = config.dir.with_file_name(RESTORE_FOLDER);
            restore_into(args, config, job, (values, config.dir.parent()), Some(&folder)).await.map(drop)
        };
        return local::up_with_data(
            dir,
            (store.descriptor().engine.clone(), local::NODES),
            &set,
            args.json,
            fill,
        )
        .await;
    }
    let mut summary = Map::new();
    if let Some(out) = &args.out {
        summary = machines::restore_for_machines(args, out, job).await?;
    } else if let Some(config) = node {
        volume::check_table(store.descriptor(), &config)?;
        let values = inherit::compare(&job, &config).await?;
        summary = restore_into(args, &config, job, (values, None), None).await?;
        volume::note_password(store.descriptor());
        print::note("restored; start the agents now: the other nodes clone this copy");
    }
    if args.json {
        print::json(&summary);
    }
    Ok(())
}

/// Makes the restored data the first copy of the seed node of a new cluster. The restore works in `folder`,
/// or else on the node's data disk. Returns the summary of what was restored.
async fn restore_into(
    args: &RestoreArgs,
    config: &Config,
    mut job: RestoreJob,
    (values, others): (inherit::InheritedValues, Option<&Path>),
    folder: Option<&Path>,
) -> CliResult<Map<String, Value>> {
    if config.copy_dir().exists() && !trine_agent::disks::is_empty_disk(&config.copy_dir()) {
        let message = format!("{} exists, and a restore overwrites nothing", config.copy_dir().display());
        return Err(Failure::not_safe(message).hint("use the first node of a new cluster, or add --in-place"));
    }
    daemon::check_new_seed(config)?;
    check_engine(&job, config)?;
    replace::check(args.replace.as_deref(), &job.store, config).await?;
    trine_agent::disks::settle_for_new_copy(config)?;
    let on_data_disk = config.restore_dir();
    let folder = folder.filter(|_| config.data_home() == config.dir).unwrap_or(&on_data_disk);
    let config = values.give_to(config, others)?;
    if args.replace.is_some() {
        job = replace::fence(job, &config, &config.cluster_id).await?;
    }
    let summary = display::summary(&job);
    job.make_first_copy(&config, folder, args.delta.as_slice(), &observer()).await?;
    Ok(summary)
}

/// Checks that the node runs the database of the backups.
fn check_engine(job: &RestoreJob, config: &Config) -> CliResult {
    let (found, wanted) = (&job.store.descriptor().engine, config.engine.kind.as_str());
    if found != wanted {
        return Err(Failure::wrong_use(format!("the backups are of {found}, but this node runs {wanted}")));
    }
    volume::check_database(job.store.descriptor(), config)
}
