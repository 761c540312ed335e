//! The figures by which a slow node is found.

use trine_protocol::SlowPart;

use super::Context;
use super::cluster::flag;

pub(super) fn update(node: &Context) {
    let (metrics, slow) = (&node.metrics, node.state().slow_part(node.me()));
    for part in SlowPart::ALL {
        metrics.slow.set([part.as_str()], flag(slow == Some(part)));
    }
    let speed = node.latencies.speed.borrow().clone().unwrap_or_default();
    let parts = speed.parts_ms.iter().map(|(part, ms)| ([part.as_str().to_owned()], ms / 1e3));
    metrics.part_latency_seconds.replace(parts);
    let links = || speed.links.iter().map(|(peer, link)| ([peer.to_string()], link));
    metrics.link_round_trip_seconds.replace(links().map(|(peer, link)| (peer, link.round_trip_ms / 1e3)));
    metrics.link_loss_ratio.replace(links().map(|(peer, link)| (peer, link.loss)));
}
