//! Keeps the read replicas in the route of this node's reader endpoint.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use trine_api::ReplicaState;
use trine_endpoint::RoutedReplica;
use trine_protocol::{AlarmKind, EventKind, Evidence, NodeName};
use trine_transport::ReplicaLink;

use super::{Context, INTERVAL, replica_statuses};

/// After this time without a report, a node forgets a replica and ends its sessions.
const EXPIRY: Duration = Duration::from_secs(15);

/// Updates the route after each change, and once a second while there are replicas.
pub(super) async fn keep_route(node: &Arc<Context>) {
    let mut probes = FuturesUnordered::new();
    // The replicas that are being probed, and those that were probed since the last tick.
    let (mut probing, mut probed, mut lost) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    loop {
        expire(node, &mut lost);
        report_lost(node, &mut lost);
        let has_replicas = publish(node) || !lost.is_empty();
        for (name, link) in without_contact(node) {
            if !probed.contains(&name) && probing.insert(name.clone()) {
                probes.push(async move {
                    node.registry.probe(&name, &link).await;
                    name
                });
            }
        }
        tokio::select! {
            () = node.registry.changed.notified() => {}
            Some(name) = probes.next() => {
                probing.remove(&name);
                probed.insert(name);
            }
            () = node.ticks.wait(INTERVAL), if has_replicas => probed.clear(),
        }
    }
}

fn expire(node: &Arc<Context>, lost: &mut BTreeSet<NodeName>) {
    let now = node.clock.now();
    node.registry.registered.lock().retain(|name, registration| {
        if now.since(registration.heard_at) < EXPIRY {
            return true;
        }
        tracing::warn!(replica = %name, "a read replica has stopped reporting, and is forgotten");
        let was_expected = registration.report.state == ReplicaState::Draining || registration.is_obsolete;
        // The autoscaling replaces its own replicas.
        lost.extend((!was_expected && !trine_autoscaling::is_managed(name)).then(|| name.clone()));
        if node.consensus.is_leader() && !was_expected {
            let text = format!("the read replica {name} at {} is lost", registration.report.address);
            node.spawn_record_event(EventKind::Failure, text, Evidence::new());
        }
        false
    });
}

/// A replica stays lost until it reports again, or a person acknowledges that it is gone.
fn report_lost(node: &Context, lost: &mut BTreeSet<NodeName>) {
    let state = node.state();
    let trouble = state.troubles.get(AlarmKind::ReplicaLost.facts().id);
    let is_known = trouble.is_some_and(|trouble| trouble.acknowledged_by.is_some());
    lost.retain(|name| !is_known && !node.registry.registered.lock().contains_key(name));
    let names = lost.iter().map(ToString::to_string).reduce(|one, other| format!("{one}, {other}"));
    node.problems.set(
        AlarmKind::ReplicaLost,
        names.map(|names| format!("read replica {names}: it no longer reports")),
    );
}

/// Sets the route and this node's problem. Returns whether there are replicas.
fn publish(node: &Context) -> bool {
    let statuses = replica_statuses(node);
    // They get their log through the store, too late for strong readers.
    let serve = !node.reads_strongly();
    let routed =
        statuses.iter().map(|s| RoutedReplica { name: s.name.clone(), is_open: serve && s.weight > 0.0 });
    let routed: Vec<RoutedReplica> = routed.collect();
    node.routes.reader.send_if_modified(|route| {
        let is_news = route.replicas != routed;
        route.replicas = routed;
        is_news
    });
    let problem =
        statuses.iter().find_map(|s| Some(format!("read replica {}: {}", s.name, s.problem.as_ref()?)));
    node.problems.set(AlarmKind::Replicas, problem);
    !statuses.is_empty()
}

fn without_contact(node: &Context) -> Vec<(NodeName, ReplicaLink)> {
    let registered = node.registry.registered.lock();
    let unproven = registered.iter().filter(|(_, r)| r.contact != Some(Ok(())) && !r.is_obsolete);
    unproven.map(|(name, registration)| (name.clone(), registration.link.clone())).collect()
}
