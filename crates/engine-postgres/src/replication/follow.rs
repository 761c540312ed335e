//! Follows a primary.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use trine_engine_core::common::files::write_readable;
use trine_engine_core::guard::{blocking, tail};
use trine_engine_core::history::DivergedLog;
use trine_engine_core::{EngineError, EpochHistory, FollowOutcome, Role, Upstream};

use crate::config::{LiveSettings, UpstreamConnection};
use crate::control_data::lsn;
use crate::session::PgSession;
use crate::{Postgres, standby_names};

/// How long the engine waits for the first bytes of the log before it returns `Connecting`.
const STREAM_TIMEOUT: Duration = Duration::from_millis(300);
const POLL_INTERVAL: Duration = Duration::from_millis(3);
/// How many bytes at the end of the database's log are searched for the last error of the WAL receiver.
const LOG_TAIL_BYTES: u64 = 32 << 10;

/// Whether the primary has agreed to send the log. The WAL receiver already has the status `streaming` when
/// it has only connected. After the primary has agreed, the receiver waits in its main loop, or gets a
/// message. Until then both message times are equal to its start time.
const IS_STREAMING: &str = "select exists (select from pg_stat_wal_receiver r left join pg_stat_activity a \
    using (pid) where r.status = 'streaming' and (r.last_msg_send_time is distinct from \
    r.last_msg_receipt_time or a.wait_event = 'WalReceiverMain'))";

/// Puts the engine's own live settings back in force when it is dropped.
struct RestoreLive<'a>(&'a Postgres);

impl Drop for RestoreLive<'_> {
    fn drop(&mut self) {
        if let Err(error) = self.0.write_live(&self.0.live()).and_then(|()| self.0.reload()) {
            tracing::warn!(error = error.chain(), "can't restore wal_init_zero");
        }
    }
}

impl Postgres {
    pub(crate) async fn follow(
        &self,
        upstream: &Upstream,
        history: &EpochHistory,
    ) -> Result<FollowOutcome, EngineError> {
        let _lock = self.operation_lock.lock().await;
        let session = self.session_unless_closed().await?;
        let found = self.follow_with(session.as_ref(), upstream, history).await?;
        session.into_iter().for_each(|session| self.return_session(session));
        Ok(found)
    }

    async fn follow_with(
        &self,
        session: Option<&PgSession>,
        upstream: &Upstream,
        history: &EpochHistory,
    ) -> Result<FollowOutcome, EngineError> {
        if let Some(session) = session
            && self.primary_state(session).await?.is_some()
        {
            let (found, needed) = (Role::Primary, Role::Standby);
            return Err(EngineError::WrongRole { operation: "follow", found, needed });
        }
        let name = standby_names::name(&self.config.me, history.standby_names.as_deref());
        if !self.live().link.is_some_and(|l| l.upstream == *upstream && l.name == name) {
            // No log may arrive while the two histories are compared.
            if self.cut_or_receive_early(session, upstream, history).await? {
                return Ok(FollowOutcome::Streaming);
            }
            let (end, own) = self.own_history(session).await?;
            if let Some(why) = self.diverged(&own, upstream, history)? {
                return Ok(FollowOutcome::Diverged(why));
            }
            if let Some(why) = missing_log(end, upstream, history) {
                return Ok(FollowOutcome::TooFarBehind(why));
            }
            let live = self.settings_to_follow(upstream, history)?;
            self.log_mark.store(self.log_length(), std::sync::atomic::Ordering::Relaxed);
            self.write_live(&live)?;
            match session {
                Some(session) => self.connect_receiver(session, end, history).await?,
                None => self.reload()?,
            }
        }
        let streams = async {
            while !self.is_streaming(session).await? {
                sleep(POLL_INTERVAL).await;
            }
            Ok::<_, EngineError>(FollowOutcome::Streaming)
        };
        match timeout(STREAM_TIMEOUT, streams).await {
            Ok(done) => done,
            Err(_) => {
                let end = match session {
                    Some(session) => {
                        self.check_received_log(session).await?;
                        self.log_end(session).await?
                    }
                    None => self.closed_log().await?.end,
                };
                if let Some(why) = missing_log(end, upstream, history) {
                    return Ok(FollowOutcome::TooFarBehind(why));
                }
                let error = self.receiver_error().await;
                Ok(error.map_or(FollowOutcome::Connecting, |e| classify_error(e, history.log_start)))
            }
        }
    }

    /// Makes the database read its new upstream. Its log ends at `end`.
    ///
    /// A new timeline begins with a new file. The receiver would first fill it with zeros and flush them,
    /// while the epoch's first commit waits. The zeros only make later flushes cheaper.
    async fn connect_receiver(
        &self,
        session: &PgSession,
        end: u64,
        history: &EpochHistory,
    ) -> Result<(), EngineError> {
        let Some(fork) = history.forks.last().filter(|fork| end <= fork.end) else { return self.reload() };
        self.hand_on_spare_files(session, fork.end, history.epoch).await?;
        let _restore = RestoreLive(self);
        let usual = self.live().render(&self.config, &self.paths, &self.name_suffix);
        write_readable(&self.paths.conf.join("live.conf"), &format!("{usual}wal_init_zero = off\n"))?;
        self.reload()?;
        let failed = || EngineError::sql("report how much WAL it has");
        let has_file = format!("select where pg_last_wal_receive_lsn() > '{}'", lsn(fork.end));
        let has_file = session.client.prepare(&has_file).await.map_err(failed())?;
        let began = self.clock.now();
        while session.client.execute(&has_file, &[]).await.map_err(failed())? == 0
            && self.clock.now().since(began) < STREAM_TIMEOUT
        {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    fn diverged(
        &self,
        own: &EpochHistory,
        upstream: &Upstream,
        history: &EpochHistory,
    ) -> Result<Option<String>, EngineError> {
        if own.identity != history.identity {
            return Err(EngineError::OtherCluster {
                what: upstream.node.to_string(),
                found: history.identity,
                expected: own.identity,
            });
        }
        self.paths.identity.remember(own.identity);
        self.set_diverged_log(DivergedLog::find(own, history));
        Ok(divergence(own, history, upstream))
    }

    /// The settings for following `upstream`, with credentials for this connection only: see
    /// [`Postgres::cut_replication`].
    pub(crate) fn settings_to_follow(
        &self,
        upstream: &Upstream,
        history: &EpochHistory,
    ) -> Result<LiveSettings, EngineError> {
        self.lock_tablespaces_for(history)?;
        self.tuning.lock().followed_at = Some(history.end);
        let folder = format!("link-{}", self.clock.wall().as_nanos());
        let path = self.paths.sockets.join(&folder);
        self.account.make_dir(&path)?;
        self.copy_certificates(&path)?;
        let name = standby_names::name(&self.config.me, history.standby_names.as_deref());
        Ok(LiveSettings {
            link: Some(UpstreamConnection { upstream: upstream.clone(), name, folder }),
            ..self.live()
        })
    }

    async fn is_streaming(&self, session: Option<&PgSession>) -> Result<bool, EngineError> {
        let Some(session) = session else { return Ok(self.received_by_title().is_some()) };
        let row = session
            .client
            .query_one(IS_STREAMING, &[])
            .await
            .map_err(EngineError::sql("report whether it streams"))?;
        Ok(row.get(0))
    }

    /// The last error of the WAL receiver since the upstream was set.
    pub(crate) async fn receiver_error(&self) -> Option<String> {
        let mark = self.log_mark.load(std::sync::atomic::Ordering::Relaxed);
        let log = self.paths.log.clone();
        let length = blocking(move || std::fs::metadata(log).map_or(0, |m| m.len())).await;
        let new = trine_platform::bytes_added(length, mark).min(LOG_TAIL_BYTES);
        if new == 0 {
            return None;
        }
        // The text before the first line end may be the middle of any message.
        let text = tail(&self.paths.log, new + 1).await;
        last_receiver_error(text.split_once('\n')?.1)
    }
}

/// The last error of the WAL receiver in the complete lines of the database's log, with its detail.
fn last_receiver_error(log: &str) -> Option<String> {
    let mut lines = log.lines();
    let mut last = None;
    while let Some(line) = lines.next() {
        let Some(text) = receiver_error_in(line) else { continue };
        let detail = lines.clone().next().and_then(|l| l.trim().strip_prefix("DETAIL:")).map(str::trim);
        last = Some(detail.map_or_else(|| text.to_owned(), |d| format!("{text} {d}")));
    }
    last
}

/// The message of a log line in which the WAL receiver or the startup process says why it can't continue.
fn receiver_error_in(line: &str) -> Option<&str> {
    let rest = without_prefix(line)?;
    let replay =
        || rest.strip_prefix("startup LOG:  ").filter(|t| t.contains("before current recovery point"));
    rest.strip_prefix("walreceiver FATAL:  ")
        .or_else(|| rest.strip_prefix("walreceiver ERROR:  "))
        .or_else(replay)
}

/// The part of a log line that says which process logged what, such as `startup LOG:  …`.
///
/// The same log contains statements and names from clients. Only the beginning of a line (`log_line_prefix`,
/// then the severity) says who logged it. Text from a client is never there, because PostgreSQL puts a tab
/// before each further line of a message.
pub(crate) fn without_prefix(line: &str) -> Option<&str> {
    let (time, rest) = line.split_once(" [")?;
    let (pid, rest) = rest.split_once("] ")?;
    let is_time = line.starts_with(|c: char| c.is_ascii_digit()) && time.split(' ').count() == 3;
    (is_time && pid.bytes().all(|b| b.is_ascii_digit())).then_some(rest)
}

/// Why a copy whose log ends at `end` can't follow, although its log is a part of the upstream's log. `None`:
/// the upstream still has what comes next.
fn missing_log(end: u64, upstream: &Upstream, history: &EpochHistory) -> Option<String> {
    let start = history.log_start.filter(|start| end < *start)?;
    Some(format!(
        "its WAL ends at {}, but {} only has the WAL from {} on",
        lsn(end),
        upstream.node,
        lsn(start)
    ))
}

/// Whether an error of the WAL receiver means that this copy has log that the upstream does not have.
#[must_use]
pub fn has_diverged(error: &str) -> bool {
    let texts = [
        "is not in this server's history",
        "before current recovery point",
        "is ahead of the WAL flush position",
        "is behind recovery timeline",
    ];
    texts.iter().any(|text| error.contains(text))
}

/// Whether an error of the WAL receiver means that the upstream no longer has the log that this copy needs.
/// The text may change with PostgreSQL's versions, so this is only for callers that know no offsets.
#[must_use]
pub fn is_log_missing(error: &str) -> bool {
    // From PostgreSQL 18 on, no standby can connect to a slot that has lost its log.
    error.contains("has already been removed") || error.contains("can no longer access replication slot")
}

/// Decides what an error of the WAL receiver means. `log_start` is that of the upstream's [`EpochHistory`].
/// It is missing if the primary's files do not show it.
fn classify_error(error: String, log_start: Option<u64>) -> FollowOutcome {
    if has_diverged(&error) {
        FollowOutcome::Diverged(error)
    } else if log_start.is_none() && is_log_missing(&error) {
        FollowOutcome::TooFarBehind(error)
    } else {
        FollowOutcome::Connecting
    }
}

/// Why `own`, up to its end, is not a part of `other`. `None` when it is a part.
pub(crate) fn divergence(own: &EpochHistory, other: &EpochHistory, upstream: &Upstream) -> Option<String> {
    match own.common_prefix(other) {
        Some(fork) if own.end <= fork.end => None,
        Some(fork) => Some(format!(
            "its WAL ends at {} of epoch {}, but the WAL of {} diverged at {} of epoch {}",
            lsn(own.end),
            own.epoch,
            upstream.node,
            lsn(fork.end),
            fork.epoch
        )),
        None => Some(format!(
            "its WAL (epoch {}) has nothing in common with the WAL of {}",
            own.epoch, upstream.node
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_receivers_last_word() {
        let log = "2026-01-01 00:00:00.000 UTC [7] walreceiver FATAL:  could not connect to the primary \
            server: x\n\
            2026-01-01 00:00:01.000 UTC [1] startup LOG:  waiting\n\
            2026-01-01 00:00:02.000 UTC [8] walreceiver FATAL:  could not start WAL streaming: ERROR:  \
            requested starting point 0/4000000 on timeline 5 is not in this server's history\n\
            \tDETAIL:  This server's history forked from timeline 5 at 0/3000148.\n";
        let word = last_receiver_error(log).unwrap();
        assert!(word.starts_with("could not start WAL streaming"), "{word}");
        assert!(word.ends_with("at 0/3000148."), "{word}");
        assert!(has_diverged(&word));
        assert!(!has_diverged("could not connect"));
        assert_eq!(last_receiver_error("nothing\n"), None);
        let ahead = "2026-01-01 00:00:00.000 UTC [7] startup LOG:  new timeline 7 forked off current \
            database system timeline 5 before current recovery point 0/4000148\n";
        assert!(last_receiver_error(ahead).unwrap().starts_with("new timeline 7"));
    }

    #[test]
    fn a_standby_that_needs_removed_log_gets_a_new_copy_also_without_the_start_of_the_log() {
        for text in [
            "requested WAL segment 01 has already been removed",
            "could not start WAL streaming: ERROR:  can no longer access replication slot \"trine_n2\"",
        ] {
            let outcome = |log_start| classify_error(text.to_owned(), log_start);
            assert_eq!(outcome(None), FollowOutcome::TooFarBehind(text.to_owned()));
            assert_eq!(outcome(Some(7)), FollowOutcome::Connecting);
        }
        assert_eq!(classify_error("could not connect".to_owned(), None), FollowOutcome::Connecting);
    }

    #[test]
    fn what_a_client_writes_is_no_word_of_the_receiver() {
        let removed = "walreceiver FATAL:  x: ERROR:  requested WAL segment 01 has already been removed";
        let own = format!("2026-01-01 00:00:00.000 UTC [7] {removed}");
        assert!(last_receiver_error(&own).is_some());
        for line in [
            format!("2026-01-01 00:00:00.000 UTC [7] client backend ERROR:  column \"{own}\" does not exist"),
            format!("2026-01-01 00:00:00.000 UTC [7] client backend STATEMENT:  select 1 [7] {removed}"),
            format!("\t{own}"),
            removed.to_owned(),
            format!(
                "2026-01-01 00:00:00.000 UTC [7] client backend LOG:  {removed} before current recovery point"
            ),
        ] {
            assert_eq!(last_receiver_error(&line), None, "{line}");
        }
    }
}
