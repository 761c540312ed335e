//! The problem of a writer endpoint that does not serve.

use std::time::Duration;

use trine_protocol::{AlarmKind, Problem};

use super::Context;
use super::state::ProbeFailures;

/// After this time, failed probes of the writer endpoint are a problem. A failover is much shorter.
const MAX_PROBE_FAILURES: Duration = Duration::from_secs(15);

pub(crate) fn problem(node: &Context) -> Option<Problem> {
    let failures = node.probes.failures.borrow();
    let ProbeFailures { since, error, .. } = failures.as_ref()?;
    (node.clock.now().since(*since) > node.clock.patient(MAX_PROBE_FAILURES)).then(|| {
        let text = format!(
            "the writer endpoint has served none of {}'s probes for more than {} s: {error}",
            node.me(),
            MAX_PROBE_FAILURES.as_secs()
        );
        Problem::new(AlarmKind::WriterEndpoint, text)
    })
}
