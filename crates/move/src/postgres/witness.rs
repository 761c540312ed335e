//! What a node has seen of the source of its stream. A checkpoint of a shutdown proves the end of the writes
//! only if the source has not run since.

use std::io::ErrorKind;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;
use tokio::time::timeout;
use trine_engine_core::common::safe_fs;

use crate::error::{MoveInError, MoveResult};
use crate::state::Move;

const FILE: &str = "state/source-seen.json";
/// A source that was out of sight for longer may have run at another address, or while this node was down.
const MAX_UNSEEN_MS: u64 = 600_000;
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Witness {
    /// The [order](trine_protocol::MoveOrders::copies) that the copy answers.
    pub(super) copies: u64,
    /// The furthest end of the source's log, and when the source has last shown its end.
    pub(super) end: u64,
    pub(super) seen_ms: u64,
    /// Whether it has run since then, while it gave this node neither a login nor its log.
    pub(super) has_run_unseen: bool,
}

impl Witness {
    pub(super) fn load(work: &Move) -> MoveResult<Self> {
        match safe_fs::read(&work.config.dir.join(FILE)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Self::default()),
            bytes => Ok(serde_json::from_slice(&bytes?)?),
        }
    }

    pub(super) fn save(self, work: &Move) -> MoveResult {
        Ok(safe_fs::write(&work.config.dir.join(FILE), &serde_json::to_vec(&self)?, 0o600, None, true)?)
    }

    /// Why the shutdown at `checkpoint` may not be the last.
    pub(super) fn doubt(self, checkpoint: u64, now_ms: u64) -> Option<&'static str> {
        if self.end > checkpoint || self.has_run_unseen {
            return Some("the source has run after the last shutdown that the nodes have");
        }
        (now_ms.abs_diff(self.seen_ms) > MAX_UNSEEN_MS).then_some("the source was unreachable for too long")
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Liveness {
    /// Nothing listens, or only standbys do.
    Down,
    /// It starts or shuts down.
    Changing,
    Silent,
    Running,
}

impl Liveness {
    /// Of the host that is the most alive.
    pub(super) async fn of_source(work: &Move, unseen_ms: u64) -> Self {
        let hosts = work.source.hosts(None);
        let all = hosts.iter().map(async |host| {
            let address =
                Some(host.get("hostaddr")).filter(|given| !given.is_empty()).unwrap_or(host.get("host"));
            let probe = TcpStream::connect((address, host.get("port").parse().unwrap_or(0)));
            match timeout(PROBE_TIMEOUT, probe).await {
                _ if address.starts_with('/')
                    && std::fs::exists(format!("{address}/.s.PGSQL.{}", host.get("port")))
                        .unwrap_or(true) => {}
                Ok(Ok(_)) => {}
                Ok(Err(error))
                    if error.kind() == ErrorKind::ConnectionRefused || address.starts_with('/') =>
                {
                    return Self::Down;
                }
                // The name and the address of a container end with it.
                Ok(Err(_)) if hosts.len() == 1 && unseen_ms < MAX_UNSEEN_MS / 10 => return Self::Down,
                _ => return Self::Silent,
            }
            let is_standby = async {
                Ok::<bool, MoveInError>(
                    host.connect()
                        .await?
                        .query_one("select pg_catalog.pg_is_in_recovery()", &[])
                        .await?
                        .try_get(0)?,
                )
            };
            match is_standby.await {
                Ok(true) => Self::Down,
                Err(error) if !error.is_refusal() && !error.has_code("53300") => Self::Changing,
                _ => Self::Running,
            }
        });
        futures::future::join_all(all).await.into_iter().max().unwrap_or(Self::Silent)
    }

    pub(super) fn obstacle(self) -> Option<&'static str> {
        match self {
            Self::Down => None,
            Self::Changing => Some("something still listens at the source's address"),
            Self::Silent => Some("the source's machine does not answer, so it may still take writes"),
            Self::Running => {
                Some("the source still runs as a primary: stop its writers, and shut it down cleanly")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_recent_shutdown_after_all_that_was_seen_is_the_last() {
        let seen = Witness { end: 100, seen_ms: 5, ..Witness::default() };
        assert_eq!(seen.doubt(100, 6), None);
        assert!(seen.doubt(99, 6).is_some());
        assert!(seen.doubt(100, 6 + MAX_UNSEEN_MS).is_some());
        assert!(Witness { has_run_unseen: true, ..seen }.doubt(100, 6).is_some());
    }
}
