//! `trine restore --in-place`: sets a cluster back, under its own name, addresses and secrets.
//!
//! The restored cluster is a new incarnation. The command first makes a complete copy beside the old data.
//! Only then does it move the old data and state aside. ADR 14 has the reasons.

use serde_json::json;
use trine_agent::{IncarnationSwitch, RestoreOrigin};
use trine_config::{Config, StoreConfig};
use trine_platform::{BootClock, Clock};
use trine_protocol::Position;
use trine_store::{Descriptor, RestoreTarget, Store};

use super::event;
use super::job::RestoreJob;
use super::nodes::{Nodes, may_lead};
use crate::args::RestoreArgs;
use crate::backup::open::{describe, open_url};
use crate::failure::{CliResult, Failure};
use crate::restore_folder::RestoreFolder;
use crate::{local, local_time, print};

/// Each incarnation is a multiple of this prime, so that `--join` notices a wrong digit.
const CHECK_FACTOR: u64 = 97;

/// How far a time may be after the end of the store, in milliseconds. The store is always a little behind.
const END_TOLERANCE_MS: u64 = 10_000;

/// The hint for a failure after the nodes were stopped.
const UNCHANGED_HINT: &str = "the old data is unchanged, and can be started again";

/// `trine restore --in-place`.
pub(super) async fn restore_in_place(args: &RestoreArgs) -> CliResult {
    let mut nodes = Nodes::load(args)?;
    let name = nodes.seed.cluster.clone();
    if let Some(typed) = args.yes.as_ref().filter(|typed| **typed != name) {
        return Err(Failure::not_safe(format!("this is the cluster {name}, not {typed}"))
            .hint("nothing was changed; check --dir or --config"));
    }
    let unconfirmed = |consequence: String| {
        Failure::not_safe(consequence).hint(format!("nothing was changed; confirm with --yes {name}"))
    };
    if args.yes.is_some() && !args.dry_run {
        nodes.check()?;
        nodes.finish_pending()?;
        nodes = Nodes::load(args)?;
    }
    if let Some(incarnation) = args.join {
        if args.yes.is_none() {
            return Err(unconfirmed(format!("{} would put its data aside, and clone anew", nodes.seed.node)));
        }
        return join(args, &nodes, incarnation).await;
    }
    let (job, newest) = plan(args, &nodes).await?;
    if args.dry_run {
        job.preview(args.json).await;
        return Ok(());
    }
    print::note(job.describe());
    if args.yes.is_none() {
        return Err(unconfirmed(format!(
            "{name} would stop, and go on without all commits after this state"
        )));
    }
    replace(args, &nodes, job, newest).await
}

/// Returns the restore, and the highest incarnation that the nodes or the store know.
async fn plan(args: &RestoreArgs, nodes: &Nodes) -> CliResult<(RestoreJob, u64)> {
    let seed = &nodes.seed;
    let to = args.to.as_ref().ok_or_else(|| {
        Failure::wrong_use("--in-place needs --to")
            .hint("name a time, or use --to latest for the store's end")
    })?;
    if !may_lead(seed) {
        return Err(Failure::wrong_use(format!(
            "{} must not lead, so it can't have the first copy",
            seed.node
        ))
        .hint("restore on a voter whose priority is not 0"));
    }
    let own = seed.store.clone().map(|StoreConfig { url, key_file, .. }| (url, key_file));
    let (url, key_file) = args.from.clone().zip(args.key_file.clone()).or(own).ok_or_else(|| {
        Failure::wrong_use("this cluster has no store").hint("name one with --from URL --key-file FILE")
    })?;
    // A restored cluster has no series before it is created.
    let waiting = IncarnationSwitch::waiting_origin(seed).map(|origin| format!("{}/", origin.series));
    let cluster = args.cluster.clone().or(waiting).unwrap_or_else(|| seed.incarnation_id());
    let mut all = Descriptor::list(&*url.bucket()?).await?;
    let chosen = cluster.trim_end_matches('/');
    let later = seed.later_series(seed.incarnation_of(chosen).unwrap_or(seed.incarnation), &all);
    if args.cluster.is_none() && !later.is_empty() {
        // The new incarnation would be the highest, and would replace the later history on all nodes.
        return Err(Failure::not_safe(format!(
            "{} would restore {chosen}/, but the cluster was restored in place since then:{}",
            seed.node,
            describe(later)
        ))
        .hint("nothing was changed; if the restored cluster runs, start this node's agent, and it joins")
        .add_hint("to restore again, choose the history with --cluster FOLDER/"));
    }
    let store = open_url(&url, &key_file, Some(&cluster)).await?;
    let events = match (&args.events_in, &args.cluster) {
        (Some(folder), _) => vec![folder.clone()],
        // The nodes' events may be those of another series.
        (None, Some(_)) => Vec::new(),
        (None, None) => nodes.event_folders(),
    };
    let target = event::resolve(to, &events)?;
    let in_store = all.iter().filter_map(|series| seed.incarnation_of(&series.series));
    let newest = in_store.chain(nodes.all().map(|node| node.incarnation)).max().unwrap_or(0);
    all.retain(|other| other != store.descriptor() && seed.incarnation_of(&other.series).is_some());
    let job = RestoreJob::new(store, target).await.map_err(|failure| match all.as_slice() {
        [] => failure,
        others => {
            failure.add_hint(format!("for another history, add --cluster FOLDER/:{}", describe(others)))
        }
    })?;
    check_time(&job.target, job.end_ms())?;
    Ok((job, newest))
}

/// Refuses a time well after the end of the store. The cluster would go back further than the person expects.
fn check_time(target: &RestoreTarget, end_ms: Option<u64>) -> CliResult {
    match (target, end_ms) {
        (RestoreTarget::Time(time_ms), Some(end_ms)) if time_ms.saturating_sub(end_ms) > END_TOLERANCE_MS => {
            let (end, time) = (local_time::with_zone(end_ms), local_time::with_zone(*time_ms));
            Err(Failure::not_safe(format!("the store ends at {end}, so it can't restore {time}"))
                .hint("nothing was changed; to go back to the end of the store, use --to latest"))
        }
        _ => Ok(()),
    }
}

/// Refuses a restore of the store's end if the log no longer ends at `restored`.
async fn check_end(store: Store, restored: Position) -> CliResult {
    if RestoreJob::new(store, RestoreTarget::Latest).await?.plan.point.position == restored {
        return Ok(());
    }
    Err(Failure::not_safe("the store has got more log during the restore, and its commits would be lost")
        .hint("stop the agents on all nodes, and run the command again: it goes on with what is fetched"))
}

/// Replaces the data of the nodes. `newest` is the highest known incarnation.
async fn replace(args: &RestoreArgs, nodes: &Nodes, mut job: RestoreJob, newest: u64) -> CliResult {
    let seed = &nodes.seed;
    job.check_engine(seed)?;
    let origin = |job: &RestoreJob| RestoreOrigin {
        series: job.store.descriptor().series.clone(),
        position: job.plan.point.position,
    };
    let is_restored = |job: &RestoreJob| {
        seed.incarnation == newest && IncarnationSwitch::waiting_origin(seed) == Some(origin(job))
    };
    let folder = RestoreFolder::open(&seed.restore_dir())?;
    if !is_restored(&job) {
        // The nodes of a local cluster share the disk.
        job.make_room(&folder, nodes.all().count() as u64)?;
    }
    let locks = nodes.stop().await?;
    let unchanged = |failure: Failure| failure.add_hint(UNCHANGED_HINT);
    if nodes.local.is_some() {
        // The cluster has shipped its log until now.
        let planned = job.plan.point;
        job = RestoreJob::new(job.store, job.target).await.map_err(unchanged)?;
        if job.plan.point != planned {
            print::note(job.describe());
        }
    }
    let (is_restored, origin) = (is_restored(&job), origin(&job));
    let incarnation = if is_restored { newest } else { next_incarnation(newest, BootClock.wall_ms()) };
    let aside = seed.before_restore_dir(incarnation);
    let summary = job.summary(json!({"incarnation": incarnation, "old_data": aside}));
    if is_restored {
        folder.remove();
        print::note(format!("{} has this state already", seed.node));
    } else {
        let restored = Config { incarnation, ..seed.clone() };
        let (store, is_latest) = (job.store.clone(), job.target == RestoreTarget::Latest);
        job.make_copy(&restored, &folder, &[seed.copy_dir()]).await.map_err(unchanged)?;
        if is_latest {
            // The agents of other machines may still run.
            check_end(store, origin.position).await.map_err(unchanged)?;
        }
        IncarnationSwitch { incarnation, origin: Some(origin.clone()) }.run(seed)?;
    }
    for node in nodes.others.iter().filter(|node| node.incarnation != incarnation) {
        IncarnationSwitch { incarnation, origin: None }.run(node)?;
    }
    drop(locks);
    print::note(format!(
        "restored. Each node keeps its old data until you remove it; {} in\n  {}\n\
         If the state is wrong, restore again with another --to, and add\n  --cluster {}/",
        seed.node,
        aside.display(),
        origin.series
    ));
    if let Some(cluster) = &nodes.local {
        return local::start_restored(&cluster.dir, args.json).await;
    }
    print::note(format!(
        "The other agents must be stopped by now: the restored cluster has none of their later commits.\n\
         Next, run this on each other node:\n  \
         trine restore --in-place --join {incarnation} --yes {} --config {}\n\
         Then start all agents. The cluster begins when a majority has joined.",
        seed.cluster,
        seed.file.display()
    ));
    if args.json {
        print::json(&summary);
    }
    Ok(())
}

/// `--join`: empties a node for the restore that another node has made.
async fn join(args: &RestoreArgs, nodes: &Nodes, incarnation: u64) -> CliResult {
    let node = &nodes.seed;
    if incarnation == 0 || !incarnation.is_multiple_of(CHECK_FACTOR) {
        return Err(Failure::wrong_use(format!("{incarnation} is not the number of a restore"))
            .hint("the restored node has the number in its file incarnation"));
    }
    if incarnation < node.incarnation {
        let message = format!("{} belongs to the later restore {}", node.node, node.incarnation);
        return Err(
            Failure::not_safe(message).hint("nothing was changed; join that one, or restore again here")
        );
    }
    let aside = node.before_restore_dir(incarnation);
    if incarnation > node.incarnation {
        let _locks = nodes.stop().await?;
        IncarnationSwitch { incarnation, origin: None }.run(node)?;
    }
    print::note(format!(
        "{} has joined: start its agent. It keeps its old data until you remove it, in\n  {}",
        node.node,
        aside.display()
    ));
    if args.json {
        print::json(&json!({"incarnation": incarnation, "old_data": aside}));
    }
    Ok(())
}

/// A number above `newest`. The time orders two restores that know nothing of each other, and the random step
/// keeps them apart if the clocks are behind.
fn next_incarnation(newest: u64, now_ms: u64) -> u64 {
    let least = now_ms.max(newest.saturating_add(rand::random_range(1..100_000)));
    least.checked_next_multiple_of(CHECK_FACTOR).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_well_after_the_end_of_the_store_is_refused() {
        let end = 1_800_000_000_000;
        for target in [RestoreTarget::Latest, RestoreTarget::Time(5), RestoreTarget::Time(end + 2000)] {
            assert!(check_time(&target, Some(end)).is_ok(), "{target:?}");
        }
        let refusal = check_time(&RestoreTarget::Time(end + 60_000), Some(end)).unwrap_err();
        assert!(refusal.hint.unwrap().contains("--to latest"));
    }

    #[test]
    fn incarnations_grow_whatever_the_clock_says() {
        let first = next_incarnation(0, 1_800_000_000_000);
        let second = next_incarnation(first, 5);
        assert!(first >= 1_800_000_000_000 && second > first);
        assert_eq!([first % CHECK_FACTOR, second % CHECK_FACTOR], [0, 0]);
    }
}
