//! The inspection of a simulated PostgreSQL database.

use std::time::Duration;

use trine_engine_core::{Inspection, Role, StandbyStatus};
use trine_protocol::NodeName;

use crate::cluster::receiver::Receiver;
use crate::cluster::world::World;

/// Inspects the database of `i`.
pub(in crate::cluster) fn inspect_database(w: &mut World, i: usize) -> Inspection {
    let alarm = w.end_foreign_receiver(i);
    let now = w.now;
    let names: Vec<NodeName> = w.machines.iter().map(|m| m.name.clone()).collect();
    let db = &mut w.machine(i).db;
    let mut seen = db.inspect(now);
    if seen.role.is_none() {
        return seen;
    }
    let name = |i: usize| names.get(i).cloned();
    seen.timeline = Some(db.timeline());
    seen.position = Some(db.position(db.flushed));
    match db.role {
        Role::Primary => {
            seen.rewind_ready = true;
            seen.alarm = alarm;
            let standby = |(i, flushed): (&usize, &usize)| {
                let flushed = Some(*flushed as u64);
                Some((
                    name(*i)?,
                    StandbyStatus { streaming: true, flushed, replayed: flushed, replay_lag: None },
                ))
            };
            seen.standbys = db.confirmed.iter().filter_map(standby).collect();
        }
        Role::Standby => {
            seen.received = Some(db.flushed as u64);
            seen.replayed = Some(db.replayed as u64);
            seen.following = db.receiver.as_ref().and_then(|r| name(r.upstream));
            seen.streaming = db.receiver.as_ref().is_some_and(Receiver::is_streaming);
            seen.receiver_error = db.receiver.as_ref().and_then(|r| r.error.clone());
            seen.lag = seen.streaming.then_some(Duration::ZERO);
        }
    }
    seen
}
