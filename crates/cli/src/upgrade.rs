//! `trine upgrade`.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use trine_api::{
    Client, ClientError, ErrorCode, NodeState, ProgramVersions, UPGRADE_STEPS, UpgradeAction, UpgradeOrder,
    UpgradePlan, UpgradeRequest, UpgradeStage,
};
use trine_platform::{BootClock, Clock};

use crate::args::UpgradeArgs;
use crate::confirm::confirm;
use crate::failure::{CliResult, Failure};
use crate::{connect, print};

const INTERVAL: Duration = Duration::from_millis(200);

/// How often a busy node is asked again.
const RETRIES: u32 = 5;

/// How long a node may take to restart, in seconds.
const RESTART_TIMEOUT: u64 = 600;

const CHANGELOG: &str = include_str!("../../../CHANGELOG.md");

/// In the changelog, each item below this heading begins with the engines that it concerns, in brackets.
const NEW_DEFAULTS: &str = "### New defaults that can stop an application\n";

pub(crate) async fn upgrade(args: &UpgradeArgs) -> CliResult {
    let client = connect::to_cluster(&args.target)?.client;
    let status = client.status().await?;
    if let Some(old) = status.nodes.iter().find(|node| node.is_unsupported()) {
        return Err(Failure::not_safe(format!("{} runs a release of trine before 0.3.0", old.name))
            .hint(UPGRADE_STEPS));
    }
    let latest = client.upgrade_status().await?.order;
    let is_watched = |order: &UpgradeOrder| {
        order.stage.is_active()
            && !matches!(order.stage, UpgradeStage::Scheduled | UpgradeStage::Rehearsing)
            && order.major.is_some() == args.major.is_some()
    };
    let plan = match latest.filter(is_watched) {
        _ if args.cancel => act(&client, args, UpgradeAction::Cancel).await?,
        Some(order) if !args.dry_run => {
            UpgradePlan { order: Some(follow(&client, args, order).await?), ..UpgradePlan::default() }
        }
        _ => begin(&client, args).await?,
    };
    if args.target.json {
        print::json(&plan);
    } else if let Some(order) = &plan.order {
        print::line(order);
        order
            .notes
            .iter()
            .filter(|_| order.failure.is_none())
            .for_each(|n| print::line(format!("afterwards, {n}")));
    } else if plan.refusal.is_none() && plan.steps.is_empty() {
        print::line("nothing to upgrade: every node runs what is installed on it");
    }
    plan.refusal.map_or(Ok(()), |why| Err(Failure::not_safe(why).hint("nothing was changed")))
}

/// Checks, rehearses, asks and starts, as far as the arguments and the answers allow.
async fn begin(client: &Client, args: &UpgradeArgs) -> CliResult<UpgradePlan> {
    let mut plan = request(client, args, UpgradeAction::Check).await?;
    let latest = plan.order.take();
    if !args.target.json {
        show(&plan);
    }
    if plan.refusal.is_some() || plan.steps.is_empty() {
        return Ok(plan);
    }
    let status = client.status().await?;
    let of_nodes =
        plan.nodes.values().map(|node| new_defaults(CHANGELOG, &node.trine.running, &status.engine));
    if let Some(steps) = of_nodes.max_by_key(Vec::len).filter(|steps| !steps.is_empty()) {
        print::note("\nNew defaults can stop an application. Take these steps first, where they apply:\n");
        steps.into_iter().for_each(print::note);
    }
    let changes_trine = plan.nodes.values().any(|node| node.trine.differs || node.has_command);
    if changes_trine && (!status.replicas.is_empty() || status.autoscaling.is_some()) {
        crate::replica_link::require_choice(client).await?;
    }
    if args.major.is_some() {
        let to = plan.nodes.values().next().and_then(|versions| versions.database.installed.parse().ok());
        plan.order = match latest.filter(|order| order.permits_start(to, BootClock.wall_ms())) {
            Some(order) if !args.dry_run => Some(order),
            _ => act(client, args, UpgradeAction::Rehearse).await?.order,
        };
    }
    if args.dry_run {
        return Ok(plan);
    }
    let pause = plan.order.map(|order| order.to_string());
    if args.yes {
        pause.into_iter().for_each(print::note);
    } else {
        let cost =
            if changes_trine { "nodes restart, and their sessions end" } else { "the databases restart" };
        confirm(&client.status().await?, pause.as_deref().unwrap_or(cost))?;
    }
    act(client, args, UpgradeAction::Start).await
}

/// The changelog's steps for an `engine` in all versions after `running`.
fn new_defaults(changelog: &str, running: &str, engine: &str) -> Vec<String> {
    let heading = format!("\n## {}", running.split(' ').next().unwrap_or_default());
    let newer = changelog.split_once(&heading).map_or("", |(newer, _)| newer);
    let lists = newer.split(NEW_DEFAULTS).skip(1).filter_map(|rest| rest.split("\n#").next());
    let items = lists.flat_map(|list| list.split("\n- (").skip(1)).filter_map(|item| item.split_once(") "));
    let concerned = items.filter(|(engines, _)| engines.split(", ").any(|one| one == "all" || one == engine));
    concerned.map(|(_, step)| format!("- {}\n", step.trim_end().replace("**", ""))).collect()
}

async fn request(client: &Client, args: &UpgradeArgs, action: UpgradeAction) -> CliResult<UpgradePlan> {
    let (major, to) = (args.major.is_some(), args.major.flatten());
    let request = UpgradeRequest { action, major, to, in_window: args.in_window };
    for _ in 0..RETRIES {
        match client.upgrade(&request).await {
            Err(ClientError::Refused(refusal)) if refusal.code == ErrorCode::NotYet => {}
            answer => return Ok(answer?),
        }
    }
    Ok(client.upgrade(&request).await?)
}

async fn act(client: &Client, args: &UpgradeArgs, action: UpgradeAction) -> CliResult<UpgradePlan> {
    let mut plan = request(client, args, action).await?;
    if let Some(order) = plan.order.take() {
        plan.order = Some(follow(client, args, order).await?);
    }
    Ok(plan)
}

fn show(plan: &UpgradePlan) {
    let width = plan.nodes.keys().map(|name| name.as_str().len()).max().unwrap_or(0);
    for (node, versions) in &plan.nodes {
        for (name, what, program) in
            [(node.as_str(), "trine", &versions.trine), ("", "database", &versions.database)]
        {
            let ProgramVersions { running, installed, differs } = program;
            let change = match (differs, running == installed) {
                (false, _) => String::new(),
                (true, true) => " -> another file of this version".to_owned(),
                (true, false) => format!(" -> {installed}"),
            };
            print::line(format!("{name:width$}  {what:8}  {running}{change}"));
        }
    }
    for (step, number) in plan.steps.iter().zip(1..).filter(|_| plan.refusal.is_none()) {
        print::line(format!("{number}. {step}"));
    }
}

/// Shows the progress until the cluster has nothing more to do now.
async fn follow(client: &Client, args: &UpgradeArgs, mut order: UpgradeOrder) -> CliResult<UpgradeOrder> {
    let patience = args.timeout.unwrap_or(if order.major.is_some() { u64::MAX } else { RESTART_TIMEOUT });
    let (began, mut shown, mut since) = (Instant::now(), Vec::new(), Instant::now());
    while let Some(step) = present_step(client, &order).await {
        if !shown.contains(&step) {
            print::note(format!("{:6.1} s  {step}", began.elapsed().as_secs_f64()));
            shown.push(step);
            since = Instant::now();
        } else if since.elapsed().as_secs() >= patience {
            return Err(Failure::failed(format!("the upgrade is not done: {step}")).hint(
                "the cluster goes on when it can: see `trine status`, or run `trine upgrade --cancel`",
            ));
        }
        sleep(INTERVAL).await;
        // The node that answers may be the one that restarts.
        order = client.upgrade_status().await.ok().and_then(|status| status.order).unwrap_or(order);
    }
    if order.stage != UpgradeStage::Stopped || args.cancel {
        return Ok(order);
    }
    Err(Failure::failed(order.to_string()).hint(match order.major {
        Some(_) => "the old version serves, with all its data",
        None => "no other node restarts. Remove the cause, and run `trine upgrade` again",
    }))
}

async fn present_step(client: &Client, order: &UpgradeOrder) -> Option<String> {
    match order.stage {
        UpgradeStage::Rolling => {
            let step = async || client.rollout(0).await.ok().and_then(|rollout| rollout.step);
            // Each report of a node's progress is a revision, which all nodes confirm within moments.
            let first = step().await;
            sleep(INTERVAL / 2).await;
            step().await.filter(|now| Some(now) == first.as_ref()).or_else(|| Some(order.to_string()))
        }
        UpgradeStage::Done if order.major.is_some() => {
            let is_busy =
                |state| !matches!(state, NodeState::Running | NodeState::Unreachable | NodeState::Failed);
            let busy = client.status().await.ok()?.nodes.into_iter().find(|node| is_busy(node.state))?;
            Some(format!("{} still makes its copy", busy.name))
        }
        UpgradeStage::Scheduled => None,
        stage => stage.is_active().then(|| order.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_steps_of_later_versions_and_of_this_engine_are_named() {
        let named = |running, engine| new_defaults(CHANGELOG, running, engine).concat();
        let of_postgres = named("0.3.0 (commit bc26509f)", "postgres");
        assert!(of_postgres.contains("endpoint.tls=offer") && of_postgres.contains("unlogged"));
        assert!(!of_postgres.contains("account_hosts") && named("0.2.0", "mysql").contains("account_hosts"));
        assert_eq!(named(env!("CARGO_PKG_VERSION"), "postgres") + &named("9.0.0", "postgres"), "");
    }
}
