//! A large write that holds up all other commits.
//!
//! A standby receives the log in order, so a commit waits for all log before it. A row or a transaction of
//! some hundred megabytes can hold up all commits behind it for many seconds.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tokio_postgres::Client;
use trine_engine_core::{StandbyStatus, SyncSetting};
use trine_protocol::{Moment, NodeName};

use crate::Postgres;

/// How long log must have waited for its acknowledgement before this is reported. The same as for MariaDB.
const STALL_TIMEOUT: Duration = Duration::from_secs(3);

/// If fewer bytes wait, the amount of log is not the reason: a standby or the network has failed.
const MIN_BACKLOG: u64 = 4 << 20;

/// Has a row if a commit waits for the standbys. The row names the oldest transaction that is writing, if
/// there is one: PostgreSQL does not tell how much log a transaction has written. The statement is not read,
/// because it may contain a password, and the alarm goes to the events and to notifications.
const OLDEST_WRITER: &str = "select w.pid, w.usename::text, w.datname::text from (select 1) x left join (\
    select pid, usename, datname from pg_stat_activity where backend_xid is not null \
    and application_name not in ('trine_agent', 'trine_probe') and wait_event_type is distinct from 'Lock' \
    and (state = 'active' or state_change > clock_timestamp() - $1::float8 * interval '1 second') \
    order by xact_start limit 1) w on true \
    where exists (select from pg_stat_activity where wait_event = 'SyncRep')";

/// The part of a primary's log that the standbys have not acknowledged, over several inspections.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    /// Where the log ended at earlier inspections, the oldest first. None of these offsets is acknowledged.
    ends: VecDeque<(u64, Moment)>,
    /// The alarm. Its text stays the same while the stall lasts, so that the stall becomes one event.
    alarm: Option<String>,
}

impl Backlog {
    /// Returns whether some log has waited for [`STALL_TIMEOUT`]. If none has, the alarm ends.
    fn update(&mut self, written: u64, acknowledged: u64, now: Moment) -> bool {
        let is_old = |(_, at): &(u64, Moment)| now.since(*at) >= STALL_TIMEOUT;
        self.ends.push_back((written, now));
        // A rewind can make the log shorter.
        self.ends.retain(|(end, _)| acknowledged < *end && *end <= written);
        // Of the old offsets, the last one is acknowledged last.
        while self.ends.get(1).is_some_and(is_old) {
            self.ends.pop_front();
        }
        let is_stalled = self.ends.front().is_some_and(is_old);
        if !is_stalled && self.alarm.is_some() {
            // A delay close to the limit must not cause an event at every other inspection.
            *self = Self::default();
        }
        is_stalled
    }
}

impl Postgres {
    /// On a primary whose log ends at `written`: returns the alarm if commits wait behind much log.
    pub(crate) async fn stalled_commit(
        &self,
        client: &Client,
        written: u64,
        standbys: &BTreeMap<NodeName, StandbyStatus>,
    ) -> Option<String> {
        // Without enough standbys, the reason why commits wait is known already.
        let acknowledged = acknowledged(&self.live().sync, standbys).unwrap_or(written);
        let is_stalled = self.backlog.lock().update(written, acknowledged, self.clock.now());
        let known = self.backlog.lock().alarm.clone();
        if !is_stalled || known.is_some() || written.saturating_sub(acknowledged) < MIN_BACKLOG {
            return known;
        }
        // The database has answered the inspection. A failure here must not make it count as hung.
        let asked = client.query_opt(OLDEST_WRITER, &[&STALL_TIMEOUT.as_secs_f64()]).await;
        let row =
            asked.inspect_err(|error| tracing::debug!(%error, "can't look for large writes")).ok()??;
        let mut alarm = "all commits wait until a standby has received a large amount of WAL".to_owned();
        if let (Ok(pid), Ok(role), Ok(database)) =
            (row.try_get::<_, i32>(0), row.try_get::<_, &str>(1), row.try_get::<_, &str>(2))
        {
            alarm = format!(
                "{alarm}: the oldest transaction that writes is that of process {pid} (role {role:?}, \
                 database {database:?}, see pg_stat_activity)"
            );
        }
        Some(self.backlog.lock().alarm.insert(alarm).clone())
    }
}

/// The offset up to which the standbys have acknowledged the log under this rule. `None`: the rule names no
/// standbys, or too few of them stream.
fn acknowledged(rule: &SyncSetting, standbys: &BTreeMap<NodeName, StandbyStatus>) -> Option<u64> {
    let SyncSetting::Any { acks, standbys: counted } = rule else { return None };
    let streaming = counted.iter().filter_map(|node| standbys.get(node)).filter(|standby| standby.streaming);
    let mut flushed: Vec<u64> = streaming.filter_map(|standby| standby.flushed).collect();
    flushed.sort_unstable();
    flushed.into_iter().nth_back(acks.checked_sub(1)?)
}
