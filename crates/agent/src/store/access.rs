//! On the primary: keeps this node's rules for clients and its settings in the store, for read replicas and
//! restores.

use std::time::Duration;

use tokio::time::sleep;
use trine_config::ClientTls;
use trine_platform::error_chain;
use trine_protocol::Epoch;
use trine_store::PrimarySettings;

use super::Context;
use crate::node::StoreTask;

/// The time between two comparisons. A former primary may write its rules late.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// The pause after a failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// The time between two looks at the database's own settings, and at a database that does not answer yet.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);
/// This many failures in a row are a problem.
const MAX_FAILURES: u32 = 5;

/// Runs until it is dropped.
pub(super) async fn publish_rules(cx: &Context, epoch: Epoch) {
    let (config, state) = (&cx.node.config(), &cx.node.store);
    let mut settings = PrimarySettings {
        hba: config.engine.hba.clone(),
        requires_tls: config.endpoint.tls == ClientTls::Require,
        bin_dir: config.engine.bin_dir.as_ref().map(|dir| dir.display().to_string()),
        parameters: config.engine.parameters.clone(),
        ..PrimarySettings::default()
    };
    let mut seen_at = None;
    wait_for_change(cx, &mut settings, &mut seen_at).await;
    let (mut opened, mut failures) = (state.open.subscribe(), 0_u32);
    loop {
        let open = opened.borrow_and_update().clone();
        let error = match open {
            Some(open) => open.store.publish_settings(epoch, &settings).await.err(),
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
            () = wait_for_change(cx, &mut settings, &mut seen_at) => {}
        }
    }
}

/// Returns when it has updated `settings`. `seen_at` is the end of the log before the last look. A change
/// counts from there, so that no log that depends on it is replayed without it.
async fn wait_for_change(cx: &Context, settings: &mut PrimarySettings, seen_at: &mut Option<u64>) {
    loop {
        if let (Ok(end), Ok(altered)) = (cx.source.log_end().await, cx.source.altered_settings().await) {
            let before = seen_at.replace(end.offset);
            if before.is_none() || altered != settings.altered {
                (settings.since, settings.altered) = (before.or(*seen_at), altered);
                return;
            }
        }
        sleep(WATCH_INTERVAL).await;
    }
}
