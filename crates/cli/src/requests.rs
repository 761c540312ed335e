//! The commands for operator requests: failover, pause, resume, rebuild, replace.

use std::sync::OnceLock;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use trine_api::{
    Accepted, Client, ClientError, ErrorCode, LossEstimate, NodeState, Request, Restraint, RestraintRequest,
    Status,
};
use trine_protocol::NodeName;

use crate::args::{FailoverArgs, NodeArgs, PauseArgs, RequestArgs};
use crate::confirm::confirm;
use crate::connect;
use crate::failure::{CliResult, Failure};
use crate::local;
use crate::local_time;
use crate::print;
use crate::wait::{self, DonePredicate};

/// How long writes may take to succeed after an election with accepted data loss.
const WRITES_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the cluster may take to notice that a killed node is silent.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(10);

/// `trine failover`.
pub(crate) async fn failover(args: &FailoverArgs) -> CliResult {
    let client = connect::to_cluster(&args.options.target)?.client;
    let before = client.status().await?;
    args.to.as_ref().map_or(Ok(()), |to| check_node(&before, to))?;
    let timeout = Duration::from_secs(args.options.timeout);
    if !args.accept_data_loss {
        let request = Request::Failover { to: args.to.clone() };
        let accepted = wait::until_accepted(&client, &request, None, timeout).await?;
        let status = next_primary(&client, &accepted, &before, args.to.as_ref(), timeout).await?;
        return print_primary(&args.options, &status);
    }
    if args.write_alone
        && is_survivor(&before)
        && args.to.iter().all(|to| before.primary.as_ref() == Some(to))
    {
        if !args.yes {
            confirm(&before, "New commits will be on one machine only")?;
        }
        return write_alone(&client, &args.options).await;
    }
    let (mut estimate, read_positions) = first_estimate(&client, args, &before).await?;
    // Confirm exactly the node that the estimate is about, and ask this node itself if possible. Without a
    // majority, only this node can continue, and it may know more of the other nodes' positions than the node
    // that answered first.
    let node = estimate.estimate.as_ref().map(|e| e.node.clone()).or_else(|| args.to.clone());
    let url = node.as_ref().and_then(|n| before.api_url(n));
    let itself = url.map(|url| client.for_url(url)).transpose()?;
    let store_end = |accepted: &Accepted| accepted.estimate.as_ref()?.store_position.clone();
    let can_catch_up = |accepted: &Accepted| accepted.estimate.as_ref().is_some_and(|e| e.can_catch_up);
    let (mut in_store, mut from_store) = (store_end(&estimate), can_catch_up(&estimate));
    if let Some(itself) = &itself
        && let Ok(own) =
            wait::until_accepted(itself, &estimate_request(node.clone(), read_positions), None, timeout).await
    {
        in_store = store_end(&own).or(in_store);
        from_store |= can_catch_up(&own);
        if known_loss(&own) > known_loss(&estimate) {
            estimate = own;
        }
    }
    // A later restore in place is refused in any case.
    from_store &= !args.ignore_store && in_store.as_ref().is_some_and(|end| !end.ends_with('/'));
    match &estimate.estimate {
        Some(estimate) => show_loss(estimate, in_store.as_deref().filter(|_| from_store)),
        None => print::note(format!("The possible data loss is not known. {}", estimate.message)),
    }
    if let Some(end) = in_store.filter(|_| !args.ignore_store && !from_store) {
        return Err(store_has_more(&end));
    }
    let request =
        Request::AcceptDataLoss { node: node.clone(), confirm: true, read_positions: false, from_store };
    if let Some(consequence) = request.consequence(&before).filter(|_| !args.yes) {
        confirm(&before, consequence)?;
    }
    // A catch-up takes as long as a restore, and shows its progress.
    let (limit, shown) = if from_store { (Duration::MAX, node.as_ref()) } else { (timeout, None) };
    let accepted = wait::until_accepted(itself.as_ref().unwrap_or(&client), &request, shown, limit).await?;
    if !args.options.target.json {
        print::note(&accepted.message);
    }
    // Whether commits succeed depends on the remaining nodes. It is enough that a node leads; wait only a
    // while for writes.
    let led_since = OnceLock::new();
    let is_done: DonePredicate<'_> = &|s: &Status| {
        let leads = s.epoch > before.epoch && s.primary.is_some();
        let is_final = s.has_open_primary() || args.write_alone && is_survivor(s);
        leads && (is_final || led_since.get_or_init(Instant::now).elapsed() >= WRITES_TIMEOUT)
    };
    let client = itself.as_ref().unwrap_or(&client);
    let status = wait::until_done(client, &accepted, is_done, None, timeout).await?;
    if args.write_alone && !status.has_open_primary() {
        return write_alone(client, &args.options).await;
    }
    print_primary(&args.options, &status)
}

/// Whether a primary runs that may be told to write alone.
pub(crate) fn is_survivor(status: &Status) -> bool {
    let runs = status.primary.as_ref().is_some_and(|primary| wait::runs(status, primary));
    runs && status.has(trine_protocol::AlarmKind::LastSurvivor)
}

async fn write_alone(client: &Client, options: &RequestArgs) -> CliResult {
    let accepted = client.write_alone().await?;
    let timeout = Duration::from_secs(options.timeout);
    print_primary(
        options,
        &wait::until_done(client, &accepted, &Status::has_open_primary, None, timeout).await?,
    )
}

fn estimate_request(node: Option<NodeName>, read_positions: bool) -> Request {
    Request::AcceptDataLoss { node, confirm: false, read_positions, from_store: false }
}

/// Asks for the possible data loss. Also returns whether the person has let the nodes read their positions.
async fn first_estimate(
    client: &Client,
    args: &FailoverArgs,
    status: &Status,
) -> CliResult<(Accepted, bool)> {
    let timeout = Duration::from_secs(args.options.timeout);
    match wait::until_accepted(client, &estimate_request(args.to.clone(), false), None, timeout).await {
        Err(ClientError::Refused(r)) if r.code == ErrorCode::NoMajority => print::note(&r.message),
        answer => return Ok((answer?, false)),
    }
    if !args.yes {
        confirm(status, "The remaining databases are started as standbys, to estimate the loss")?;
    }
    Ok((wait::until_accepted(client, &estimate_request(args.to.clone(), true), None, timeout).await?, true))
}

/// The refusal of a failover with data loss. `end` is the end of the store's log, or the folder of a later
/// incarnation, with `/` at its end.
fn store_has_more(end: &str) -> Failure {
    if end.ends_with('/') {
        return Failure::not_safe(format!(
            "the cluster was restored in place without this node, and has written to {end} in the store"
        ))
        .hint("nothing was changed; let this node reach the restored nodes, and it joins them by itself")
        .add_hint(format!("if they are lost for ever, restore in place with --to latest --cluster {end}"))
        .add_hint("--ignore-store goes on with the old data: if they still run, there are two primaries");
    }
    Failure::not_safe(format!("the store has transaction log up to {end}, which this failover would lose"))
        .hint("nothing was changed; a restore in place keeps it, but needs a second node")
        .add_hint("to see the plan, run: trine restore --in-place --to latest --dry-run")
        .add_hint("to continue without it, add --ignore-store")
}

/// The size of the known loss in an estimate. Of two estimates, the one with the larger loss is based on more
/// information.
fn known_loss(accepted: &Accepted) -> Option<(u64, f64)> {
    let e = accepted.estimate.as_ref()?;
    Some((e.lost_bytes.or(e.lost_transactions)?, e.lost_seconds.unwrap_or_default()))
}

/// Waits until the primary that was requested is open. A database that refuses writes would do so anywhere.
pub(crate) async fn next_primary(
    client: &Client,
    accepted: &Accepted,
    before: &Status,
    to: Option<&NodeName>,
    timeout: Duration,
) -> CliResult<Status> {
    let is_done: DonePredicate<'_> = &|s: &Status| {
        s.epoch > before.epoch && s.has_open_primary() && to.is_none_or(|n| s.primary.as_ref() == Some(n))
    };
    let any: DonePredicate<'_> = &|s: &Status| s.epoch > before.epoch && s.has_open_primary();
    // If the request has a number, the cluster itself reports whether the right node leads.
    let is_done = if accepted.request.is_some() { any } else { is_done };
    wait::until_done(client, accepted, is_done, None, timeout).await
}

fn print_primary(options: &RequestArgs, status: &Status) -> CliResult {
    print_result(options, status, &primary_text(status))
}

pub(crate) fn primary_text(status: &Status) -> String {
    let primary = status.primary.as_ref().map_or("none", NodeName::as_str);
    let yet = match (status.writable, is_survivor(status)) {
        // The alarm lasts for a moment after a standby has come back.
        (true, true) if status.sync.acks == 0 => "; it writes alone until a standby is back",
        (true, _) => "",
        (false, true) => "; it takes no writes yet: bring a standby back, or repeat this with --write-alone",
        (false, false) => "; it takes no writes yet, see `trine status`",
    };
    format!("{primary} is the primary of epoch {}{yet}", status.epoch)
}

pub(crate) fn result_json(status: &Status, text: &str) -> serde_json::Value {
    serde_json::json!({
        "done": true,
        "message": text,
        "epoch": status.epoch,
        "primary": status.primary,
        "health": status.health,
        "paused": status.paused,
    })
}

pub(crate) fn print_result(options: &RequestArgs, status: &Status, text: &str) -> CliResult {
    if options.target.json {
        print::json(&result_json(status, text));
    } else {
        print::line(print::inline(text));
    }
    Ok(())
}

/// `taken` is the end of the store's log, if the node takes this log first.
fn show_loss(e: &LossEstimate, taken: Option<&str>) {
    print::note(&e.text);
    if !e.text.contains(&e.position) {
        print::note(format!("  {} would become the primary; its data reaches {}", e.node, e.position));
    }
    if let Some(furthest) = &e.furthest_known {
        print::note(format!("  the furthest position ever reported is {furthest}"));
    }
    if let Some(end) = taken {
        print::note(format!("  {} first takes the data from the store, up to {end}", e.node));
        print::note("  this takes as long as a restore; --ignore-store skips it");
        print::note("  lost: nothing that the store has");
        return;
    }
    let mut lost = Vec::new();
    if let Some(bytes) = e.lost_bytes.filter(|b| *b > 0) {
        lost.push(format!("at least {} of transaction log", print::bytes(bytes)));
    }
    if let Some(count) = e.lost_transactions.filter(|n| *n > 0) {
        lost.push(format!("at least {count} transactions"));
    }
    if let Some(seconds) = e.lost_seconds {
        lost.push(format!("up to {seconds:.0} s of commits"));
    }
    if !lost.is_empty() {
        print::note(format!("  lost: {}", lost.join(", ")));
    }
}

/// `trine pause`.
pub(crate) async fn pause(args: &PauseArgs) -> CliResult {
    let reason = args.reason.clone().unwrap_or_else(|| "no reason was given".to_owned());
    let request = Request::Pause { reason: reason.clone() };
    if let Some(flaw) = request.flaw() {
        return Err(
            Failure::wrong_use(flaw).hint("the reason is shown to other operators: --reason \"new disks\"")
        );
    }
    let client = connect::to_cluster(&args.options.target)?.client;
    let before = client.status().await?.last_event;
    let accepted = match args.seconds {
        Some(seconds) => {
            let change = Restraint::Pause { reason, seconds };
            client.restrain(&RestraintRequest { change, dry_run: false }).await?
        }
        None => client.request(&request).await?,
    };
    let timeout = Duration::from_secs(args.options.timeout);
    let is_done = |s: &Status| match args.seconds {
        // A short pause may be over already.
        Some(_) => s.last_event > before,
        None => s.paused.is_some() && s.paused_until_ms.is_none(),
    };
    let status = wait::until_done(&client, &accepted, &is_done, None, timeout).await?;
    if status.paused.is_none() {
        return print_result(&args.options, &status, "the pause is accepted: see `trine events`");
    }
    let end = status.paused_until_ms.map_or_else(|| "`trine resume`".to_owned(), local_time::from_ms);
    let text = format!("paused: nothing is repaired until {end}, not even a copy that writes wait for");
    print_result(&args.options, &status, &text)
}

/// `trine resume`.
pub(crate) async fn resume(options: &RequestArgs) -> CliResult {
    let client = connect::to_cluster(&options.target)?.client;
    let accepted = client.request(&Request::Resume).await?;
    let timeout = Duration::from_secs(options.timeout);
    let is_done = |s: &Status| s.paused.is_none() && s.caution.is_none();
    let status = wait::until_done(&client, &accepted, &is_done, None, timeout).await?;
    print_result(options, &status, "resumed")
}

/// `trine cancel`.
pub(crate) async fn cancel(options: &RequestArgs) -> CliResult {
    let client = connect::to_cluster(&options.target)?.client;
    let accepted = client.cancel().await?;
    print_result(options, &client.status().await?, &accepted.message)
}

/// `trine node rebuild`.
pub(crate) async fn rebuild(args: &NodeArgs, force: bool) -> CliResult {
    let client = connect::to_cluster(&args.target)?.client;
    check_node(&client.status().await?, &args.node)?;
    let (node, timeout) = (args.node.clone(), Duration::from_secs(args.timeout));
    let accepted = match force {
        true => client.rebuild(&trine_api::RebuildRequest::new(node, true)).await?,
        false => wait::until_accepted(&client, &Request::Rebuild { node }, None, timeout).await?,
    };
    print_warning(&accepted);
    let seen = std::sync::atomic::AtomicBool::new(accepted.request.is_some());
    let is_done = |s: &Status| {
        // If the request has no number, the rebuild counts as begun once the node's status shows it.
        let at_it = s.node(&args.node).is_some_and(|n| n.progress.is_some() || n.state != NodeState::Running);
        seen.fetch_or(at_it, std::sync::atomic::Ordering::Relaxed);
        seen.load(std::sync::atomic::Ordering::Relaxed) && !at_it && wait::runs(s, &args.node)
    };
    let status = wait::until_done(&client, &accepted, &is_done, Some(&args.node), timeout).await?;
    print_node_result(args, &status, &format!("{} has a fresh copy", args.node))
}

/// Shows what an accepted switchover or rebuild costs, if it is more than usual.
pub(crate) fn print_warning(accepted: &Accepted) {
    if accepted.message != Accepted::PLAIN {
        print::note(format!("warning: {}", accepted.message));
    }
}

/// `trine node replace`.
pub(crate) async fn replace(args: &NodeArgs) -> CliResult {
    let connection = connect::to_cluster(&args.target)?;
    let client = &connection.client;
    let before = client.status().await?;
    check_node(&before, &args.node)?;
    if before.primary.as_ref() == Some(&args.node) {
        let message = format!("{} is the primary", args.node);
        return Err(Failure::not_safe(message).hint("run `trine switchover` first"));
    }
    let request = Request::Replace { node: args.node.clone() };
    let Some(cluster) = &connection.local else {
        let accepted = client.request(&request).await?;
        return print_node_result(args, &client.status().await?, &accepted.message);
    };
    // The cluster removes a node only when the node is silent, and needs a moment to notice that.
    let node = cluster.node(&args.node)?;
    local::kill(node).await?;
    let deadline = Instant::now() + SILENCE_TIMEOUT;
    let refused = loop {
        match client.request(&request).await {
            Err(ClientError::Refused(r)) if r.code == ErrorCode::Unsafe && Instant::now() < deadline => {
                sleep(Duration::from_millis(200)).await;
            }
            done => break done.err(),
        }
    };
    if let Some(refused) = refused {
        // The node was running before this command, so start it again.
        local::start(cluster, node).await?;
        return Err(refused.into());
    }
    local::replace_state(cluster, node).await?;
    wait::until_running(client, &args.node, Duration::from_secs(args.timeout)).await?;
    print_node_result(args, &client.status().await?, &format!("{} has joined again", args.node))
}

pub(crate) fn check_node(status: &Status, node: &NodeName) -> CliResult {
    if status.node(node).is_some() {
        return Ok(());
    }
    let names: Vec<&str> = status.nodes.iter().map(|n| n.name.as_str()).collect();
    Err(Failure::wrong_use(format!(
        "there is no node {node} in {}; use one of {}",
        status.cluster,
        names.join(", ")
    )))
}

fn print_node_result(args: &NodeArgs, status: &Status, text: &str) -> CliResult {
    print_result(&RequestArgs { target: args.target.clone(), timeout: args.timeout }, status, text)
}
