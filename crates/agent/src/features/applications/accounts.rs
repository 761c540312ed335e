//! Watches what guards the logins: accounts that were meant for one machine, and the team's certificates.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use trine_engine_core::MisplacedAccounts;
use trine_platform::Blocking;
use trine_protocol::AlarmKind;
use trine_transport::check_client_tls;

use super::Context;
use crate::shared::ProblemSource;

const INTERVAL: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(2);

/// Only the primary looks, because all nodes have the same accounts. `None`: its database does not say.
pub(crate) async fn misplaced_accounts(node: &Context) -> Option<MisplacedAccounts> {
    let (Some(accounts), Some(_)) = (&node.accounts, node.serving.epoch()) else {
        return Some(MisplacedAccounts::default());
    };
    timeout(TIMEOUT, accounts.misplaced_accounts(node.config().keeps_account_hosts())).await.ok()?.ok()
}

/// Never returns.
pub(crate) async fn run_account_check(node: Arc<Context>) {
    let mut configs = node.configs.subscribe();
    loop {
        let found = if node.config().keeps_account_hosts() {
            Some(MisplacedAccounts::default())
        } else {
            misplaced_accounts(&node).await
        };
        if let Some(found) = found {
            let text =
                found.exposed.map(|finding| format!("{}: {}", finding.what, finding.places.join(", ")));
            node.problems.set(AlarmKind::ExposedAccounts, text);
        }
        let files = node.config().client_tls_files();
        if files.iter().any(Option::is_some) {
            let checked =
                Blocking::Threads.run(move || check_client_tls(&files).err().map(|e| e.to_string()));
            node.problems.set(ProblemSource::ClientTls, checked.await);
        }
        tokio::select! {
            () = sleep(INTERVAL) => {}
            Ok(()) = configs.changed() => {}
        }
    }
}
