//! `trine restore --in-place`: sets a cluster back, under its own name, addresses and secrets.

use serde_json::json;
use trine_agent::IncarnationSwitch;
use trine_config::StoreConfig;
use trine_protocol::{NodeSpecification, Record, Site, SiteSource, SiteStage};
use trine_restore::{CHECK_FACTOR, Nodes, RestoreError, RestoreJob, may_lead};
use trine_store::Descriptor;

use super::nodes::{load, stop};
use super::{check_engine, display, event, observer, reach, replace};
use crate::args::RestoreArgs;
use crate::backup::open::{describe, open_url};
use crate::failure::{CliResult, Failure};
use crate::local::LocalCluster;
use crate::{local, print};

/// The hint for a failure after the nodes were stopped.
const UNCHANGED_HINT: &str = "the old data is unchanged, and can be started again";

/// `trine restore --in-place`.
pub(super) async fn restore_in_place(args: &RestoreArgs) -> CliResult {
    let (mut nodes, mut local) = load(args)?;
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
        nodes.finish_pending(&observer())?;
        (nodes, local) = load(args)?;
    }
    if let Some(incarnation) = args.join {
        if args.yes.is_none() {
            return Err(unconfirmed(format!(
                "{} would put its data aside, and clone again",
                nodes.seed.node
            )));
        }
        return join(args, &nodes, local.as_ref(), incarnation).await;
    }
    let (job, newest) = plan(args, &nodes).await?;
    let mut turn = check_turn(&nodes.seed, &job.store).await?;
    if let Some(typed) = &args.replace {
        replace::check(Some(typed), &job.store, &nodes.seed).await?;
        // These are new machines.
        crate::backup::volume::check_table(job.store.descriptor(), &nodes.seed)?;
        if trine_agent::loaded_specification(&nodes.seed.dir)?
            .is_some_and(|own| trine_agent::site_in(&own, &nodes.seed).is_some())
        {
            return Err(Failure::wrong_use("--replace would stop this site itself: leave it out"));
        }
        turn = None;
    }
    if args.dry_run {
        display::preview(job, args.json).await;
        return Ok(());
    }
    print::note(display::describe(&job));
    if args.yes.is_none() {
        return Err(unconfirmed(format!(
            "{name} would stop, and go on without all commits after this state"
        )));
    }
    if let Some((key, Some(record))) = turn.map(|site| site.entry()) {
        let first = NodeSpecification { records: [(key, record)].into(), ..Default::default() };
        trine_agent::hand_down(&nodes.seed.dir, &first)?;
    }
    replace(args, &nodes, local.as_ref(), job, newest).await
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
    let cluster = args.cluster.clone().or(waiting).unwrap_or_else(|| crate::backup::open::own_series(seed));
    let mut all = Descriptor::list(&*url.bucket()?).await?;
    let chosen = cluster.trim_end_matches('/');
    let later = seed.later_series(seed.incarnation_of(chosen).unwrap_or(seed.incarnation), &all);
    if (args.cluster.is_none() || args.newest_only) && !later.is_empty() {
        // The new incarnation would be the highest, and would replace the later history on all nodes.
        return Err(Failure::not_safe(format!(
            "{} would restore {chosen}/, but the cluster was restored in place since then:{}",
            seed.node,
            describe(later)
        ))
        .hint("nothing was changed; if the restored cluster runs, start this node's agent, and it joins")
        .add_hint("to restore again, choose the history with --cluster DIRECTORY/"));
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
    let job = reach::plan(store, target).await;
    let job = job.map_err(|failure| match all.as_slice() {
        [] => failure,
        others => {
            failure.add_hint(format!("for another history, add --cluster DIRECTORY/:{}", describe(others)))
        }
    })?;
    // The cluster must not go back further than the person expects.
    reach::check_time(&job.target, job.end_ms(), true)?;
    Ok((job, newest))
}

/// What a restore in place is called in a claim. The cluster that it replaces has the same id.
fn holder(seed: &trine_config::Config) -> String {
    format!("{}-restored", seed.cluster_id)
}

/// A restore makes a primary, so it is only for the site that leads. Returns the record of this site, if the
/// node has lost it with its state.
async fn check_turn(seed: &trine_config::Config, store: &trine_store::Store) -> CliResult<Option<Site>> {
    let own = trine_agent::loaded_specification(&seed.dir)?;
    let site = own.as_ref().and_then(|own| trine_agent::site_in(own, seed));
    let series = &store.descriptor().series;
    let is_shared = match &site {
        Some(site) => site.series.as_ref() == Some(series),
        None => seed.incarnation_of(series).is_some(),
    };
    let mut newest = if is_shared { store.newest_site_claim(None).await? } else { None };
    // A replacement is undone only in the series that is in use.
    if newest.as_ref().is_some_and(|newest| newest.claim.is_restore)
        && let Some(used) = trine_agent::used_series(seed)
    {
        newest = store.open_other(&used).await?.newest_site_claim(None).await?;
    }
    let newest = newest.filter(|newest| newest.claim.holder != holder(seed));
    let follows = site.is_some_and(|site| site.claims_series().is_some() && !site.admits_writers());
    if follows || newest.as_ref().is_some_and(|c| !c.claim.is_of(&seed.cluster_id) || c.claim.end.is_some()) {
        return Err(Failure::not_safe(
            "this site does not lead, or a restore has replaced it, so two clusters could take writes",
        )
        .hint("nothing was changed; promote this site first, or restore into a new cluster"));
    }
    Ok(newest.filter(|newest| own.is_none() && newest.has_sites()).map(|newest| {
        let mut site = Site::following(seed.incarnation_id(), SiteSource::Store, Some(series.clone()));
        site.term = newest.claim.term;
        site.in_stage(SiteStage::Leading)
    }))
}

/// Replaces the data of the nodes. `newest` is the highest known incarnation.
async fn replace(
    args: &RestoreArgs,
    nodes: &Nodes,
    local: Option<&LocalCluster>,
    mut job: RestoreJob,
    newest: u64,
) -> CliResult {
    let seed = &nodes.seed;
    check_engine(&job, seed)?;
    let folder = nodes.prepare(&job, newest)?;
    let locks = stop(nodes, local).await?;
    let unchanged = |error| match error {
        RestoreError::Switch(_) => Failure::from(error),
        _ => Failure::from(error).add_hint(UNCHANGED_HINT),
    };
    if args.replace.is_some() {
        job = replace::fence(job, seed, &holder(seed)).await?;
    }
    if local.is_some() {
        // The cluster has shipped its log until now.
        let planned = job.plan.point;
        job = RestoreJob::new(job.store, job.target, &observer()).await.map_err(unchanged)?;
        if job.plan.point != planned {
            print::note(display::describe(&job));
        }
    }
    let (mut summary, series) = (display::summary(&job), job.store.descriptor().series.clone());
    let incarnation = nodes.replace(locks, job, folder, newest, &observer()).await.map_err(unchanged)?;
    let aside = IncarnationSwitch::old_files(seed, trine_platform::DiskRole::Data, incarnation);
    summary.insert("incarnation".to_owned(), json!(incarnation));
    summary.insert("old_data".to_owned(), json!(aside));
    print::note(format!(
        "restored. Each node keeps its old data until you remove it; {} in\n  {}\n\
         If the state is wrong, restore again with another --to, and add\n  --cluster {series}/",
        seed.node,
        aside.display()
    ));
    if let Some(cluster) = local {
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
async fn join(
    args: &RestoreArgs,
    nodes: &Nodes,
    local: Option<&LocalCluster>,
    incarnation: u64,
) -> CliResult {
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
    if incarnation > node.incarnation {
        let _locks = stop(nodes, local).await?;
        IncarnationSwitch { incarnation, origin: None }.run(node)?;
    }
    let aside = IncarnationSwitch::old_files(node, trine_platform::DiskRole::Data, incarnation);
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
