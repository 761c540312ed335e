//! The metrics of the database.

use std::time::Duration;

use trine_engine_core::{Measurements, ProcessState};
use trine_metrics::{Family, Gauge, MeasuredCounter};

use super::Context;
use super::cluster::flag;

/// Updates the gauges from the latest measurement of the database.
pub(super) fn update(node: &Context, measured: &Measurements) {
    let metrics = &node.metrics;
    metrics.database_up.set([], flag(node.inspection.borrow().process == ProcessState::Running));
    metrics.flow_control_delay_seconds.set([], node.inspection.borrow().flow_delay.as_secs_f64());
    let seconds = |duration: Option<Duration>| duration.map(|duration| duration.as_secs_f64());
    let number = |number: Option<u64>| number.map(|number| number as f64);
    for (gauge, value) in [
        (&metrics.database_start_time_seconds, seconds(measured.started_at)),
        (&metrics.database_connections_max, number(measured.max_connections)),
        (&metrics.database_size_bytes, number(measured.size)),
        (&metrics.database_log_bytes, number(measured.log_size)),
        (&metrics.database_transaction_age_ids, number(measured.transaction_ids)),
        (&metrics.database_oldest_transaction_seconds, seconds(measured.oldest_transaction)),
        (&metrics.database_checkpoint_age_seconds, seconds(measured.checkpoint_age)),
        (&metrics.slot_retained_max_bytes, number(measured.max_slot_log)),
    ] {
        show(gauge, value);
    }
    if let Some(connections) = measured.connections {
        for (state, count) in [
            ("active", connections.active),
            ("idle", connections.idle),
            ("idle_in_transaction", connections.idle_in_transaction),
        ] {
            metrics.database_connections.set([state], count as f64);
        }
    }
    let slots = measured.slots.iter().flatten();
    metrics.slot_retained_bytes.replace(slots.map(|(slot, kept)| ([slot.clone()], *kept as f64)));
}

/// Updates the counters from a new measurement of the database. The measurement began at `at_ms`, in
/// milliseconds since the Unix epoch. Call this once for each measurement: the rates are computed between two
/// calls.
pub(super) fn update_counters(node: &Context, measured: &Measurements, at_ms: u64) {
    let metrics = &node.metrics;
    count(&metrics.database_log_generated_bytes, [], measured.log_written, at_ms);
    count(&metrics.database_transactions, ["commit"], measured.commits, at_ms);
    count(&metrics.database_transactions, ["rollback"], measured.rollbacks, at_ms);
    count(&metrics.database_deadlocks, [], measured.deadlocks, at_ms);
    count(&metrics.database_cache, ["hit"], measured.cache_hits, at_ms);
    count(&metrics.database_cache, ["miss"], measured.cache_misses, at_ms);
}

fn show(gauge: &Family<Gauge, 0>, value: Option<f64>) {
    gauge.replace(value.map(|value| ([], value)));
}

fn count<const N: usize>(
    counter: &Family<MeasuredCounter, N>,
    labels: [&str; N],
    total: Option<u64>,
    at_ms: u64,
) {
    if let Some(total) = total {
        counter.with(labels).set_total(total as f64, at_ms);
    }
}
