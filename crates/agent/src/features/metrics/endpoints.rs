//! The metrics of the endpoints, from the counters that their sessions update.

use trine_endpoint::Unmovable;

use super::Context;

/// Copies the counters of the endpoints that are open.
pub(super) fn update(node: &Context) {
    let metrics = &node.metrics;
    let endpoints = [
        ("writer", &node.endpoints.ports.writer),
        ("reader", &node.endpoints.ports.reader),
        ("instance", &node.endpoints.ports.instance),
    ];
    for (name, endpoint) in endpoints {
        let Some(endpoint) = endpoint.get() else { continue };
        let (counters, moves) = (endpoint.counters(), endpoint.moves());
        let now = counters.snapshot();
        metrics.sessions.set([name], now.open as f64);
        metrics.sessions_held.set([name], now.held as f64);
        metrics.sessions_starting.set([name], now.starting as f64);
        metrics.sessions_max.set([name], node.config().endpoint.max_connections as f64);
        for (result, total) in [
            ("accepted", now.accepted),
            ("refused", now.refused),
            ("invalid", now.bad_startups),
            ("expired", now.hold_expired),
        ] {
            metrics.connections.with([name, result]).set_total(total as f64);
        }
        for (reason, total) in [
            ("route", now.ended_by_route),
            ("lease", now.ended_by_permit),
            ("sync", now.ended_by_sync_cancel),
        ] {
            metrics.sessions_ended.with([name, reason]).set_total(total as f64);
        }
        metrics.sessions_moved.with([name]).set_total(moves.moved as f64);
        for why in Unmovable::ALL {
            let total = moves.ended.get(why).copied().unwrap_or(0);
            metrics.sessions_not_moved.with([name, why.name()]).set_total(total as f64);
        }
        metrics.dial_errors.with([name]).set_total(now.failed_dials as f64);
        metrics.endpoint_bytes.with([name, "in"]).set_total(now.bytes_in as f64);
        metrics.endpoint_bytes.with([name, "out"]).set_total(now.bytes_out as f64);
        metrics.hold_seconds.attach([name], counters.hold_times.clone());
    }
}
