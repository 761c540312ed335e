//! Following a primary.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};
use trine_engine_core::history::DivergedLog;
use trine_engine_core::{EngineError, EpochHistory, FollowOutcome, Upstream};

use crate::dialect::Dialect;
use crate::log_end;
use crate::receiver_proxy::ReceiverProxy;
use crate::replication::ReplicationStatus;
use crate::session::MysqlSession;
use crate::state::Mysql;

/// How long `follow` waits for replication to run before it returns `Connecting`.
const FOLLOW_TIMEOUT: Duration = Duration::from_millis(300);
const POLL_INTERVAL: Duration = Duration::from_millis(3);
/// Up to this many missing transactions, it is faster to acknowledge at once than to connect once more.
const MAX_FLUSHED_TRANSACTIONS: u64 = 100;
/// An applier that needs longer than this is not waited for: the open barrier may need this standby.
const APPLIER_WAIT: Duration = Duration::from_millis(50);

impl Mysql {
    pub(crate) async fn follow(
        this: &Arc<Self>,
        upstream: &Upstream,
        history: &EpochHistory,
    ) -> Result<FollowOutcome, EngineError> {
        let _lock = this.operation_lock.lock().await;
        this.must_be_standby("follow")?;
        let mut session = this.session().await?;
        let lacking = this.running().lacks_own.filter(|(epoch, _)| *epoch == history.epoch);
        if let Some((_, number)) = lacking
            && this.log_end(&mut session).await?.number < number
        {
            this.cut_replication(&mut session).await?;
            let why = "MariaDB does not replicate the commits from this server's own time as the primary";
            return Ok(FollowOutcome::TooFarBehind(why.to_owned()));
        }
        let wanted = Some((upstream.node.clone(), history.epoch));
        if this.running().following != wanted {
            let (end, early) = match this.end_before_replay(&mut session, history).await? {
                Some((end, port)) => (end, Some(port)),
                None => match this.compare_logs(&mut session, upstream.node.as_str(), history).await? {
                    Ok(end) => (end, None),
                    Err(why) => return Ok(FollowOutcome::Diverged(why)),
                },
            };
            Self::connect_to(this, &mut session, upstream, history, end, early).await?;
            this.running().following = wanted;
        } else if let Some(why) = this.check_following(&mut session).await? {
            this.cut_replication(&mut session).await?;
            return Ok(FollowOutcome::Diverged(why));
        }
        let settled = async {
            loop {
                let status = this.replication_status(&mut session).await?.unwrap_or_default();
                match classify_status(&status) {
                    FollowOutcome::Connecting => sleep(POLL_INTERVAL).await,
                    settled => return Ok::<_, EngineError>(settled),
                }
            }
        };
        let found = timeout(FOLLOW_TIMEOUT, settled).await.unwrap_or(Ok(FollowOutcome::Connecting))?;
        if matches!(found, FollowOutcome::Diverged(_) | FollowOutcome::TooFarBehind(_)) {
            // What it would still receive could never be applied: it must acknowledge nothing more.
            this.cut_replication(&mut session).await?;
            let status = this.replication_status(&mut session).await?.unwrap_or_default();
            this.note_applier_error(&mut session, &status).await?;
        }
        Self::start_refill(this);
        this.return_session(session);
        Ok(found)
    }

    /// Checks a standby that follows already, and restarts what somebody has stopped. If the standby's log is
    /// no longer a prefix of the primary's log, returns why.
    async fn check_following(&self, session: &mut MysqlSession) -> Result<Option<String>, EngineError> {
        let Some(status) = self.replication_status(session).await? else { return Ok(None) };
        if status.receiver == "Yes" && status.applies {
            return Ok(None);
        }
        if let Some(why) = self.divergence(session).await? {
            return Ok(Some(why));
        }
        // Somebody has stopped the receiver, the applier, or both.
        if status.receiver == "No"
            && !status.applies
            && status.receiver_error.is_none()
            && status.applier_error.is_none()
        {
            let applied = self.log_end(session).await?.number;
            if applied < status.received.number && self.config.dialect == Dialect::MariaDb {
                // If only the receiver and the applier were started again, they would delete the relay log.
                // When the database is started again, the agent keeps and applies it.
                tracing::warn!("somebody has stopped the receiver and the applier: the database restarts");
                self.guard.kill();
            }
            self.running().following = None;
            return Ok(None);
        }
        // The receiver can't go on with the relay log of the former primary, so it needs a new setup.
        if status.receiver == "No" && self.running().early_at == Some(status.received.number) {
            self.running().following = None;
            return Ok(None);
        }
        // A new password takes a new setup. Commits would wait for that, so a connected receiver stays.
        if status.applies && self.running().receiver_has_old_password {
            self.running().following = None;
            return Ok(None);
        }
        if status.receiver == "No" && status.receiver_error.is_none() && status.applies {
            session.run("start its receiver again", self.info().start_receiver).await?;
        }
        if status.receiver != "No" && status.applier_error.is_none() && !status.applies {
            self.start_applier(session, "start its applier again", self.info().start_applier).await?;
        }
        Ok(None)
    }

    /// If the receiver can go on at the primary of `history` while the applier is still busy: returns the end
    /// of the received log, and the port that the receiver is set up with. MariaDB would delete its relay log
    /// for another port.
    async fn end_before_replay(
        &self,
        session: &mut MysqlSession,
        history: &EpochHistory,
    ) -> Result<Option<(u64, TcpListener)>, EngineError> {
        // With an address, this run of the database has followed before, so no log is set aside.
        let Some(address) = self.running().receiver_address else { return Ok(None) };
        let Some(end) = self.unapplied_end(session, APPLIER_WAIT).await? else { return Ok(None) };
        let is_prefix = self.identity()? == Some(history.identity)
            && history.end_of(log_end::epoch_of(end)).is_some_and(|fork| end <= fork);
        let has_failed = self.running().early_at == Some(end);
        if !is_prefix || has_failed || self.running().receiver_has_old_password {
            return Ok(None);
        }
        Ok(TcpListener::bind(address).await.ok().map(|port| (end, port)))
    }

    /// Compares this copy's log with the primary's. Returns where this log ends, or why it is not a prefix of
    /// the primary's.
    pub(crate) async fn compare_logs(
        &self,
        session: &mut MysqlSession,
        primary: &str,
        history: &EpochHistory,
    ) -> Result<Result<u64, String>, EngineError> {
        if let Some(why) = self.recovery_damage().await? {
            // The rebuild is to keep what only this log has.
            let last = self.log_end(session).await?.number;
            let own = self.epoch_history(session, last, None).await.ok();
            self.set_diverged_log(own.and_then(|own| DivergedLog::find(&own, history)));
            return Ok(Err(why));
        }
        match self.complete_log_for(history).await {
            Err(EngineError::StartFailed { why, .. }) => return Ok(Err(why)),
            other => other?,
        }
        // Nothing may be received during the comparison.
        self.cut_replication(session).await?;
        let last = match self.apply_all(session).await {
            Err(EngineError::NeedsRebuild(why)) => return Ok(Err(why)),
            other => other?.number,
        };
        if let Some(why) = self.divergence(session).await? {
            return Ok(Err(why));
        }
        let own = self.epoch_history(session, last, None).await?;
        if own.identity != history.identity {
            let (found, expected) = (history.identity, own.identity);
            return Err(EngineError::OtherCluster { what: primary.to_owned(), found, expected });
        }
        self.paths.identity.remember(own.identity);
        self.set_diverged_log(DivergedLog::find(&own, history));
        let fork = own.common_prefix(history);
        Ok(match fork {
            _ if self.has_skipped_own(session).await? => {
                Err("it has skipped a commit from its own time as the primary".into())
            }
            Some(fork) if own.end <= fork.end => Ok(own.end),
            Some(fork) => Err(format!(
                "its binlog ends at {} of epoch {}, but it has diverged from the binlog of {} at {} of epoch \
                 {}",
                own.end, own.epoch, primary, fork.end, fork.epoch
            )),
            None => Err(format!(
                "its binlog (epoch {}) has nothing in common with the binlog of {}",
                own.epoch, primary
            )),
        })
    }

    /// `early` is from [`Self::end_before_replay`]. Without it, the log must be applied up to its `end`.
    async fn connect_to(
        this: &Arc<Self>,
        session: &mut MysqlSession,
        upstream: &Upstream,
        history: &EpochHistory,
        end: u64,
        early: Option<TcpListener>,
    ) -> Result<(), EngineError> {
        let (node, is_early) = (upstream.node.clone(), early.is_some());
        this.running().early_at = is_early.then_some(end);
        this.running().receiver_address = None;
        this.running().relay_flush.take_if(|_| !is_early);
        let port = match early {
            Some(port) => Ok(port),
            None => TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await,
        };
        let may_be_cut = is_early && this.config.dialect == Dialect::MariaDb && end < history.end;
        let applied = this.log_end(session).await?.number;
        let mut receiver_proxy =
            ReceiverProxy::open(this, port, node, history.epoch, applied, may_be_cut.then_some(end))?;
        let reply = receiver_proxy.first_reply().await;
        // A standby that lags catches up faster if it does not acknowledge. But on MariaDB it never
        // acknowledges later what it has received in this way. So there it does this only if no commit waits
        // for it: the epoch has no transactions yet, or another standby acknowledges. MySQL sends those
        // transactions again (`forward_mysql_receiver`).
        let begins = history.forks.last().is_some_and(|fork| fork.end == history.end);
        let others = this.config.dialect == Dialect::MySql || reply.is_some_and(|w| w.others);
        let far = history.end.saturating_sub(end) > MAX_FLUSHED_TRANSACTIONS;
        let behind = Some(history.end).filter(|there| (begins && end < *there) || (others && far));
        let acknowledges = reply.is_some_and(|w| w.counts) && behind.is_none();
        this.set_receiver_mode(session, acknowledges).await?;
        this.disable_session_logging(session).await?;
        receiver_proxy.set_acknowledges(acknowledges);
        if is_early {
            // If both are stopped, this start would delete the relay log.
            if !this.replication_status(session).await?.is_some_and(|status| status.applies) {
                return Err(EngineError::NotConfirmed("that its applier runs".into()));
            }
            session.run("follow the new primary", this.info().start_receiver).await?;
            tracing::info!(applied, received = end, "the receiver goes on ahead of the applier");
        } else {
            this.running().receiver_has_old_password = false;
            this.start_following(session, receiver_proxy.address).await?;
        }
        this.running().receiver_address = Some(receiver_proxy.address);
        receiver_proxy.start_reconciling(this, behind.unwrap_or(0));
        *this.receiver_proxy.lock().await = Some(receiver_proxy);
        Ok(())
    }
}

/// Decides what the errors of the receiver and the applier mean.
fn classify_status(status: &ReplicationStatus) -> FollowOutcome {
    if let Some(error) = &status.applier_error
        && !status.applies
    {
        return FollowOutcome::Diverged(format!("it can't apply the relay log: {error}"));
    }
    if status.receiver == "Yes" && status.applies {
        return FollowOutcome::Streaming;
    }
    let Some(error) = &status.receiver_error else { return FollowOutcome::Connecting };
    let any = |texts: &[&str]| texts.iter().any(|t| error.contains(t));
    if any(&[
        "which is not in the master's binlog",
        "has diverged",
        "alternate history",
        "more GTIDs than the source",
    ]) {
        FollowOutcome::Diverged(error.clone())
    } else if any(&[
        "slave state is too old",
        "Could not find GTID state",
        "Could not find first log file name",
        "purged required binary logs",
    ]) {
        FollowOutcome::TooFarBehind(error.clone())
    } else {
        FollowOutcome::Connecting
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(receiver: &str, error: &str) -> ReplicationStatus {
        ReplicationStatus {
            receiver: receiver.into(),
            applies: true,
            receiver_error: Some(error.into()),
            ..ReplicationStatus::default()
        }
    }

    #[test]
    fn complaints() {
        assert_eq!(classify_status(&status("Yes", "")), FollowOutcome::Streaming);
        assert_eq!(
            classify_status(&status("Connecting", "error connecting to master: Lost connection")),
            FollowOutcome::Connecting
        );
        let diverged = "Got fatal error 1236 from master when reading data from binary log: 'Error: \
            connecting slave requested to start from GTID 0-1-5, which is not in the master's binlog. Since \
            the master's binlog contains GTIDs with higher sequence numbers, it probably means that the \
            slave has diverged due to executing extra erroneous transactions'";
        assert!(matches!(classify_status(&status("No", diverged)), FollowOutcome::Diverged(_)));
        let old = "Got fatal error 1236 from master when reading data from binary log: 'Could not find GTID \
            state requested by slave in any binlog files. Probably the slave state is too old and required \
            binlog files have been purged.'";
        assert!(matches!(classify_status(&status("No", old)), FollowOutcome::TooFarBehind(_)));
        let errant = ReplicationStatus {
            receiver: "Yes".into(),
            applier_error: Some(
                "An attempt was made to binlog GTID 0-1-5 which would create an out-of-order".into(),
            ),
            ..ReplicationStatus::default()
        };
        assert!(matches!(classify_status(&errant), FollowOutcome::Diverged(_)));
    }
}
