//! The problem of an open primary on which a new client can't commit.

use std::time::Duration;

use trine_protocol::{Epoch, Problem};

use super::Context;
use super::state::ProbeFailures;

/// After failures for this long, there is a problem.
const MAX_FAILURES: Duration = Duration::from_secs(5);

/// What one failed probe counts at least, and at most. So a single slow probe is no problem.
const MIN_WEIGHT: Duration = Duration::from_secs(1);
const MAX_WEIGHT: Duration = Duration::from_secs(3);

/// Only after successes for this long are the failures forgotten. A full database has room now and then.
const MEMORY: Duration = Duration::from_secs(10);

/// Notes the end of a probe of the primary of `epoch`.
pub(super) fn note_probe(node: &Context, epoch: Epoch, lasted: Duration, problem: Option<Problem>) {
    let (now, mut failures) = (node.clock.now(), node.probes.failures.lock());
    failures.take_if(|old| old.epoch != epoch || (problem.is_none() && now.since(old.last) > MEMORY));
    if problem.is_some() {
        let before = failures.as_ref().map_or(Duration::ZERO, |old| old.lasted);
        let lasted = before + lasted.clamp(MIN_WEIGHT, MAX_WEIGHT);
        *failures = Some(ProbeFailures { epoch, lasted, last: now, problem });
    } else if let Some(failures) = failures.as_mut() {
        failures.problem = None;
    }
}

pub(crate) fn problem(node: &Context) -> Option<Problem> {
    let (epoch, limit) = (node.state().epoch, node.clock.patient(MAX_FAILURES));
    let failures = node.probes.failures.lock();
    failures.as_ref().filter(|failures| failures.epoch == epoch && failures.lasted >= limit)?.problem.clone()
}
