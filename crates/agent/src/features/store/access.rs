//! On the primary: keeps this node's rules for clients and its settings in the store, for read replicas and
//! restores.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use trine_config::{ACCOUNT_HOSTS, ClientTls};
use trine_platform::{Clock, error_chain};
use trine_protocol::{Epoch, Moment, NodeSpecification};
use trine_store::PrimarySettings;

use super::Context;
use crate::shared::{StoreState, StoreTask};

/// The time between two comparisons. A former primary may write its rules late.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// The pause after a failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// The time between two looks at the database's own settings, and at a database that does not answer yet.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);
/// This many failures in a row are a problem.
const MAX_FAILURES: u32 = 5;
/// How long a primary that stops waits until the store has its settings.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs until it is dropped.
pub(super) async fn publish_rules(cx: &Context, epoch: Epoch) {
    let (state, clock) = (&cx.node.store, &cx.node.clock);
    let (mut settings, mut seen_at) = (PrimarySettings::default(), None);
    let (mut opened, mut failures) = (state.open.subscribe(), 0_u32);
    let mut states = cx.node.consensus.state();
    // When the store is asked again about unchanged settings.
    let mut due: Option<Moment> = None;
    loop {
        let (began, open) = (clock.now(), opened.borrow_and_update().clone());
        if let Some(found) = look(cx).await {
            // A change counts from the look before, so that no log that depends on it is replayed without it.
            let since = std::mem::replace(&mut seen_at, found.since).or(found.since);
            if found != (PrimarySettings { since: settings.since.and(found.since), ..settings.clone() }) {
                (settings, due) = (PrimarySettings { since, ..found }, None);
            }
            if let Some(open) = open.filter(|_| due <= Some(began)) {
                let error = open.store.publish_settings(epoch, &settings).await.err();
                failures = if error.is_some() { failures.saturating_add(1) } else { 0 };
                due = Some(clock.now() + if failures > 0 { RETRY_INTERVAL } else { CHECK_INTERVAL });
                let problem = error.filter(|_| failures >= MAX_FAILURES).map(|error| {
                    format!("read replicas and restores can't learn the settings: {}", error_chain(&error))
                });
                cx.node.problems.set(StoreTask::AccessRules, problem);
            }
            if due.is_some() && failures == 0 {
                state.settings_as_of.send_replace(Some(began));
            }
        }
        tokio::select! {
            () = sleep(WATCH_INTERVAL) => {}
            () = state.publish_now.notified() => {}
            Ok(()) = states.changed() => {}
            Ok(()) = opened.changed() => due = None,
        }
    }
}

/// The present settings, with the end of the log before them. `None`: they are not known now.
async fn look(cx: &Context) -> Option<PrimarySettings> {
    let end = cx.source.log_end().await.ok()?;
    let altered = cx.source.altered_settings().await.ok()?;
    let (config, state) = (cx.node.config(), cx.node.state());
    let wanted = &state.specification;
    // A new consensus group may be about to inherit the specification that the store has.
    if wanted.is_unused() && cx.node.claim.is_some() && config.seed_marker().exists() {
        return None;
    }
    let specification = (!wanted.is_unused()).then(|| NodeSpecification {
        version: (0, 0),
        revision: wanted.settled,
        values: wanted.values_at(wanted.settled),
        ..state.specification_for(cx.node.me())
    });
    Some(PrimarySettings {
        hba: if config.keeps_account_hosts() {
            vec![ACCOUNT_HOSTS.to_owned()]
        } else {
            config.engine.hba.clone()
        },
        requires_tls: config.endpoint.tls == ClientTls::Require,
        since: Some(end.offset),
        bin_dir: config.engine.bin_dir.as_ref().map(|dir| dir.display().to_string()),
        parameters: config.engine.parameters.clone(),
        altered,
        specification,
    })
}

/// On a primary that stops: waits until the store has the present settings. They are not in the log.
pub(crate) async fn publish_last_settings(state: &StoreState, clock: &dyn Clock) {
    if state.shipping.borrow().is_none() || state.open.borrow().is_none() {
        return;
    }
    let (now, mut as_of) = (Some(clock.now()), state.settings_as_of.subscribe());
    let mut shipping = state.shipping.subscribe();
    state.publish_now.notify_one();
    let published = async {
        tokio::select! {
            _ = as_of.wait_for(|as_of| *as_of >= now) => true,
            _ = shipping.wait_for(Option::is_none) => false,
        }
    };
    if timeout(STOP_TIMEOUT, published).await != Ok(true) {
        tracing::warn!("the store may lack the latest changes of settings: check them after a restore");
    }
}
