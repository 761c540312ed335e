//! On the primary: keeps this node's rules for clients in the store, for the read replicas.

use std::time::Duration;

use tokio::time::sleep;
use trine_config::ClientTls;
use trine_platform::error_chain;
use trine_protocol::Epoch;
use trine_store::AccessRules;

use super::Context;
use crate::node::StoreTask;

/// The time between two comparisons. A former primary may write its rules late.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// The pause after a failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// This many failures in a row are a problem.
const MAX_FAILURES: u32 = 5;

/// Runs until it is dropped.
pub(super) async fn publish_rules(cx: &Context, epoch: Epoch) {
    let (config, state) = (&cx.node.config, &cx.node.store);
    let requires_tls = config.endpoint.tls == ClientTls::Require;
    let rules = AccessRules { hba: config.engine.hba.clone(), requires_tls };
    let (mut opened, mut failures) = (state.open.subscribe(), 0_u32);
    loop {
        let open = opened.borrow_and_update().clone();
        let error = match open {
            Some(open) => open.store.publish_access_rules(epoch, &rules).await.err(),
            None => None,
        };
        failures = if error.is_some() { failures.saturating_add(1) } else { 0 };
        let problem = error.filter(|_| failures >= MAX_FAILURES).map(|error| {
            format!("read replicas can't learn engine.hba and endpoint.tls: {}", error_chain(&error))
        });
        state.set_problem(StoreTask::AccessRules, problem);
        tokio::select! {
            () = sleep(if failures > 0 { RETRY_INTERVAL } else { CHECK_INTERVAL }) => {}
            Ok(()) = opened.changed() => {}
        }
    }
}
