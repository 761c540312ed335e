//! Watches what guards the logins: accounts that were meant for one machine, refusals, and the team's
//! certificates.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use tokio::time::{sleep, timeout};
use trine_engine_core::MisplacedAccounts;
use trine_engine_core::common::refused_logins;
use trine_platform::Blocking;
use trine_protocol::{AlarmKind, Problem};
use trine_transport::{check_client_tls, pem};

use super::Context;
use crate::shared::ProblemSource;

const INTERVAL: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(2);

/// The end of the team's certificate is announced at most this early.
const MAX_NOTICE_S: i64 = 28 * 86_400;

/// Only the primary looks, because all nodes have the same accounts. `None`: its database does not say.
pub(crate) async fn misplaced_accounts(node: &Context) -> Option<MisplacedAccounts> {
    let (Some(accounts), Some(_)) = (&node.accounts, node.serving.epoch()) else {
        return Some(MisplacedAccounts::default());
    };
    timeout(TIMEOUT, accounts.misplaced_accounts(node.config().keeps_account_hosts())).await.ok()?.ok()
}

/// Programs renew a certificate when a third of its life is left, which may be hours.
fn expiry((begin, end): (i64, i64), now: i64) -> Option<Problem> {
    let notice = ((end - begin) / 6).min(MAX_NOTICE_S);
    let kind = if end - now <= notice / 4 {
        AlarmKind::CertificateExpiryClose
    } else {
        AlarmKind::CertificateExpiry
    };
    let (verb, date) = (if end < now { "has expired" } else { "expires" }, Timestamp::from_second(end).ok()?);
    let text =
        format!("endpoint.cert_file {verb} on {date}: renew it, or clients that verify it can't log in");
    (end - now <= notice).then(|| Problem::new(kind, text))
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
        let refused = refused_logins::lasting()
            .map(|from| format!("the login rules keep refusing clients, the latest from {from}"));
        node.problems.set(AlarmKind::LoginsRefused, refused);
        let files = node.config().client_tls_files();
        if let [Some(file), ..] = files.clone() {
            let text = Blocking::Threads.run(move || std::fs::read_to_string(file)).await;
            // `check_client_tls` reports a file that can't be read.
            if let Some(validity) = text.ok().as_deref().and_then(pem::validity) {
                let problem = expiry(validity, node.clock.wall().as_secs().cast_signed());
                for kind in [AlarmKind::CertificateExpiry, AlarmKind::CertificateExpiryClose] {
                    let text = problem.clone().filter(|p| p.kind == kind).map(|p| p.text);
                    node.problems.set(ProblemSource::ClientCertificate(kind), text);
                }
            }
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_notice_fits_the_life_of_the_certificate() {
        let kind =
            |life_h: i64, left_h: i64| expiry((0, life_h * 3600), (life_h - left_h) * 3600).map(|p| p.kind);
        let (soon, close) = (Some(AlarmKind::CertificateExpiry), Some(AlarmKind::CertificateExpiryClose));
        assert_eq!([8, 4, 1, -1].map(|left| kind(24, left)), [None, soon, close, close]);
        assert_eq!([29, 28, 7].map(|days| kind(365 * 24, days * 24)), [None, soon, close]);
    }
}
