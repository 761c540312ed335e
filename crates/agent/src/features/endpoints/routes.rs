//! Chooses where this node's endpoints lead.

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::watch;
use trine_config::Setting;
use trine_endpoint::{Destination, EndpointLimits, MoveCounts, Route, Target, WireProtocol};
use trine_protocol::{ClusterState, Epoch, Moment, NodeName, SiteStage};

use super::Context;
use crate::shared::{Core, RouteTable, is_readable, lag_seconds};

/// How long the controller's last reports are used when it no longer answers.
const MAX_VIEW_AGE: Duration = Duration::from_secs(30);

/// The time after which the routes are chosen again although nothing has changed.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long readers may take to leave the primary when a standby serves again.
const RETURN_TIMEOUT: Duration = Duration::from_secs(5);

const WAIT_MS: Setting<u64> = Setting::number("endpoint.reader_wait_ms");

/// Updates the endpoints' routes and limits whenever something changes that they depend on.
pub(crate) async fn run_router(node: Arc<Context>) {
    let mut state = node.consensus.state();
    let mut serving = node.serving.changes();
    let mut reconciler = node.reconciler.subscribe();
    let mut cluster_view = node.cluster_view.subscribe();
    let mut promises = node.voter.promises();
    let mut configs = node.configs.subscribe();
    let mut notices = node.routes.notices.subscribe();
    let mut readers_on_primary = None;
    let mut paths = node.paths.changes();
    let mut limits = None;
    let mut behind = node.routes.strong.behind.subscribe();
    loop {
        update_limits(&node, &mut limits);
        follow_hand_over(&node);
        let mut writer = writer_route(&node);
        if let (Destination::Hold { why }, true) = (&mut writer.destination, node.paths.is_cut_off()) {
            *why = format!("{} is cut off from the primary or the majority: use another node", node.me());
        }
        // A switchover waits until the writer endpoint is paused. By then, the instance endpoint must be
        // paused, too.
        update_route(&node.routes.instance, instance_route(&node, &writer));
        update_route(&node.routes.writer, writer);
        route_readers(&node, &mut readers_on_primary);
        if !node.routes.writer.borrow().drain {
            for sessions in node.routes.forwarded.borrow().values() {
                sessions.drain.send_if_modified(std::mem::take);
            }
        }
        tokio::select! {
            _ = notices.changed() => {}
            _ = state.changed() => {}
            _ = serving.changed() => {}
            _ = reconciler.changed() => {}
            _ = cluster_view.changed() => {}
            _ = promises.changed() => {}
            _ = paths.changed() => {}
            _ = configs.changed() => {}
            _ = behind.changed() => {}
            // A node that is cut off hears of no change: its copy only grows old.
            () = node.ticks.wait(RECHECK_INTERVAL) => {}
        }
    }
}

/// Gives the endpoints their limits, unless these are still `last`.
fn update_limits(node: &Context, last: &mut Option<EndpointLimits>) {
    let config = node.config();
    let wait_ms = if node.reads_strongly() { config.get(WAIT_MS) } else { 0 };
    node.routes.strong.wait_ms.store(wait_ms, Ordering::SeqCst);
    let mut limits = config.endpoint.limits();
    let stays_closed =
        node.site().is_some_and(|site| !site.admits_writers() && site.stage != SiteStage::Promoting);
    if stays_closed || node.paths.is_cut_off() || is_about_to_be_shut_out(&node.state(), node.me()) {
        // No route will come, so clients should try their next host at once.
        limits.hold_timeout = Duration::ZERO;
    }
    if last.as_ref() == Some(&limits) {
        return;
    }
    for endpoint in
        [&node.ports.writer, &node.ports.reader, &node.ports.instance].into_iter().filter_map(OnceLock::get)
    {
        endpoint.set_limits(limits.clone());
    }
    *last = Some(limits);
    // Those who wait already read the new limit when they wake.
    node.routes.writer.send_modify(|_| ());
    node.routes.reader.send_modify(|_| ());
}

/// The wire protocol of the database's sessions.
pub(crate) fn wire(node: &Core) -> WireProtocol {
    match node.engine.kind() {
        "postgres" => WireProtocol::Postgres,
        "mariadb" | "mysql" => WireProtocol::MySql,
        _ => WireProtocol::Raw,
    }
}

/// Whether the primary says when the sessions pause. If not, they pause as soon as a switchover begins.
pub(super) fn coordinates_moves(node: &Context) -> bool {
    wire(node) != WireProtocol::Raw
}

/// The counts of all endpoints of this node.
pub(super) fn own_moves(node: &Context) -> MoveCounts {
    let mut sum = MoveCounts::default();
    for endpoint in
        [&node.ports.writer, &node.ports.reader, &node.ports.instance].into_iter().filter_map(OnceLock::get)
    {
        sum.add(&endpoint.moves());
    }
    sum
}

/// Notes the beginning of a hand-over, and forgets one that is over or called off.
fn follow_hand_over(node: &Context) {
    let (routes, now) = (&node.routes, node.clock.now());
    let has_successor = |state: &ClusterState| state.leadership().is_some_and(|led| led.successor.is_some());
    routes.notices.send_if_modified(|notices| {
        // Read under the lock, the state is no older than the notice.
        let state = node.state();
        let over = notices.hand_over.take_if(|notice| match notice.until {
            _ if state.epoch > notice.epoch && (state.is_open() || !notice.is_paused) => true,
            Some(until) => until < now,
            None if state.epoch > notice.epoch => {
                notice.until = Some(now + RETURN_TIMEOUT);
                false
            }
            None => !has_successor(&state),
        });
        let is_under_way =
            has_successor(&state) || notices.hand_over.as_ref().is_some_and(|n| n.epoch == state.epoch);
        let is_noted = routes.moves_before.borrow().as_ref().is_some_and(|(epoch, _)| *epoch == state.epoch);
        if is_under_way != is_noted {
            routes.moves_before.send_replace(is_under_way.then(|| (state.epoch, own_moves(node))));
        }
        if over.is_some_and(|notice| notice.epoch == state.epoch) {
            routes.awaited_listeners.send_replace(None);
            node.ports.writer.get().into_iter().for_each(trine_endpoint::Endpoint::call_off);
        }
        false
    });
}

/// Sets the readers' route, and the databases that they leave. `on_primary`: when they last needed the
/// primary.
fn route_readers(node: &Context, on_primary: &mut Option<(Epoch, Moment)>) {
    let (state, now, notices) = (node.state(), node.clock.now(), node.routes.notices.borrow().clone());
    let ending = notices.hand_over.iter().flat_map(|of| of.nodes.iter().skip(usize::from(!of.is_near)));
    let names = notices.stopping.keys().chain(ending);
    let mut leaving: Vec<Target> = names.map(|name| target(node, name)).collect();
    let mut route = reader_route(node, &leaving);
    if let Destination::To(targets) = &mut route.destination
        && let Some(primary) = state.primary().map(|name| target(node, name))
    {
        // A second of lag brings strong readers here, and must not end their transactions later.
        let may_stay = |at| now.since(at) < RETURN_TIMEOUT || node.reads_strongly();
        if targets.contains(&primary) {
            *on_primary = Some((state.epoch, now));
        } else if on_primary.is_some_and(|(epoch, at)| epoch == state.epoch && may_stay(at))
            && node.ports.reader.get().is_some_and(|reader| reader.sessions_of(&primary) > 0)
        {
            for list in [targets, &mut route.spare, &mut leaving] {
                list.push(primary.clone());
            }
        }
    }
    let is_listed = |name: &NodeName| match &route.destination {
        Destination::To(all) => all.contains(&target(node, name)),
        Destination::Hold { .. } => false,
    };
    node.routes.notices.send_if_modified(|notices| {
        let before = notices.stopping.len();
        notices.stopping.retain(|name, until| now < *until && is_listed(name));
        notices.stopping.len() < before
    });
    update_route(&node.routes.reader, route);
    if let Some(reader) = node.ports.reader.get() {
        reader.leave(leaving);
    }
}

fn is_about_to_be_shut_out(state: &ClusterState, me: &NodeName) -> bool {
    let is_leaving = state.is_leaving(me) || state.specification.machines.vacant.contains(me);
    is_leaving && state.leadership().is_some_and(|led| led.opened && led.successor.is_none())
}

fn update_route(route: &watch::Sender<Route>, new: Route) {
    route.send_if_modified(|old| {
        // Another task keeps the read replicas up to date.
        let replicas = std::mem::take(&mut old.replicas);
        let news = *old != new;
        *old = Route { replicas, ..new };
        news
    });
}

fn writer_route(node: &Context) -> Route {
    let state = node.state();
    let epoch = state.epoch.max(node.voter.promised());
    if let Some(site) = node.site().filter(|site| !site.admits_writers()) {
        return Route::hold(epoch, site.text());
    }
    if epoch > state.epoch {
        return Route::hold(epoch, format!("epoch {epoch} has no primary yet"));
    }
    let Some(led) = state.leadership() else {
        return Route::hold(epoch, format!("epoch {epoch} has no primary yet"));
    };
    if !state.is_open() {
        return Route::hold(epoch, format!("{} is not open in epoch {epoch} yet", led.primary));
    }
    if !node.serving.admits_clients() {
        return Route::hold(epoch, "this instance is starting or stopping");
    }
    let is_told =
        node.routes.notices.borrow().hand_over.as_ref().is_some_and(|n| n.epoch == epoch && n.is_paused);
    let drain = is_told || (led.successor.is_some() && !coordinates_moves(node));
    if node.paths.has_lost(&led.primary) {
        // This ends the sessions, whose clients would wait for TCP to give up.
        return Route::hold(epoch, format!("{} does not answer", led.primary));
    }
    if led.primary != *node.me() {
        return Route::remote(epoch, led.primary.clone()).draining(drain);
    }
    let leads = node.reconciler.borrow().leading == Some(epoch) && node.serving.epoch() == Some(epoch);
    if !leads {
        return Route::hold(epoch, "this node has stopped leading");
    }
    Route::local(epoch).draining(drain)
}

fn reader_route(node: &Context, leaving: &[Target]) -> Route {
    let state = node.state();
    let cluster_view = node.cluster_view.borrow().clone();
    let is_recent = cluster_view.at.is_some_and(|at| node.clock.now().since(at) < MAX_VIEW_AGE);
    let (mut targets, mut spare) = (Vec::new(), Vec::new());
    for name in state.members.keys().filter(|name| state.primary() != Some(*name)) {
        let (is_readable, lag) = if name == node.me() {
            let seen = node.inspection.borrow().clone();
            (is_readable(node), lag_seconds(node, &seen))
        } else if let Some(full_report) = cluster_view.reports.get(name).filter(|_| is_recent) {
            (full_report.readable, full_report.status.lag_seconds)
        } else {
            continue;
        };
        if is_readable && !node.paths.has_lost(name) {
            let target = target(node, name);
            if exceeds_max_lag(node.config().endpoint.reader_max_lag, lag)
                || is_avoided(&state, name)
                || !node.paths.takes_sessions(name)
                || leaving.contains(&target)
                || node.routes.strong.behind.borrow().contains_key(name)
            {
                spare.push(target.clone());
            }
            targets.push(target);
        }
    }
    if targets.len() == spare.len()
        && node.config().endpoint.reader_uses_primary
        && state.is_open()
        && node.admits_writers()
        && node.serving.admits_clients()
        && let Some(primary) = state.primary().filter(|primary| !node.paths.has_lost(primary))
        && (targets.is_empty() || state.handicap(primary).is_none())
    {
        targets.push(target(node, primary));
    }
    if targets.is_empty() {
        let why = match &node.config().volume {
            None => "no standby can serve reads now",
            Some(_) if node.config().endpoint.reader_uses_primary => "no primary is open for reads",
            Some(_) => "the standbys of a volume run no database, and endpoint.reader_uses_primary is false",
        };
        return Route::hold(state.epoch, why);
    }
    Route::to(state.epoch, targets).with_spare(spare)
}

/// Whether DNS and load balancers should keep readers off the standby `name`, because a better one exists.
pub(crate) fn is_relieved_of_readers(
    node: &Core,
    routes: &RouteTable,
    name: &trine_protocol::NodeName,
) -> bool {
    let (state, route) = (node.state(), routes.reader.borrow());
    let Destination::To(targets) = &route.destination else { return false };
    let primary = state.primary().map(|primary| target(node, primary));
    is_avoided(&state, name)
        && targets.iter().any(|other| !route.spare.contains(other) && Some(other) != primary.as_ref())
}

/// Whether readers use this standby only if there is no other.
fn is_avoided(state: &ClusterState, name: &NodeName) -> bool {
    state.handicap(name).is_some() || trine_protocol::differing_copies(state).contains_key(name)
}

/// The route to this node's own database: as the primary if `writer` leads there, as a standby if readers may
/// use it.
fn instance_route(node: &Context, writer: &Route) -> Route {
    if writer.destination == Destination::To(vec![Target::Local]) {
        return writer.clone().with_generation(writer.epoch.0);
    }
    let epoch = node.state().epoch;
    if crate::shared::is_readable(node) {
        return Route::local(epoch);
    }
    Route::hold(epoch, "this node is neither the open primary nor a standby that can serve reads")
}

/// Whether a standby lags more than readers accept.
fn exceeds_max_lag(most: Option<Duration>, lag_seconds: Option<f64>) -> bool {
    most.zip(lag_seconds).is_some_and(|(most, lag)| lag > most.as_secs_f64())
}

/// The database of a node, as the endpoints of this node name it.
pub(crate) fn target(node: &Core, name: &NodeName) -> Target {
    if name == node.me() { Target::Local } else { Target::Remote(name.clone()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_standby_is_late_beyond_the_bound() {
        let most = Some(Duration::from_secs(60));
        assert!(exceeds_max_lag(most, Some(60.1)) && !exceeds_max_lag(most, Some(60.0)));
        assert!(!exceeds_max_lag(most, None) && !exceeds_max_lag(None, Some(1e9)));
    }
}
