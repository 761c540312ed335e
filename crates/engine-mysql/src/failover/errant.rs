//! Errant transactions: those that a standby has written itself.
//!
//! A standby is read-only, but a user with all privileges can still write to it. Then the standby's log is no
//! longer a prefix of the primary's log, whatever its numbers say. Such a standby must acknowledge nothing
//! more, and needs a new copy.
//!
//! The log says which server has written each transaction. The table `trine.epoch` says which server was the
//! primary of each epoch. Errant transactions are those that do not agree with this table.

use std::collections::BTreeSet;

use trine_engine_core::EngineError;

use crate::dialect::mysql::{EPOCH_UUID, GtidSet};
use crate::dialect::{Dialect, mariadb, mysql};
use crate::epoch_table::EpochRecord;
use crate::log_end::{self, OwnTransactions};
use crate::session::{MysqlSession, USER, column};
use crate::state::Mysql;

/// From MariaDB 12 on, `read_only` is an enum. As a number or a condition, each of its values would be 0.
pub(super) const IS_READ_ONLY: &str = "concat(@@global.read_only) not in ('0', 'OFF')";

impl Mysql {
    /// On a standby that follows a primary, or is about to: returns why its log is not a prefix of the
    /// primary's log. `None`: no reason was found.
    pub(crate) async fn divergence(&self, session: &mut MysqlSession) -> Result<Option<String>, EngineError> {
        let is_reset = match self.is_log_reset(session).await {
            Err(EngineError::NeedsRebuild(why)) => return Ok(Some(why)),
            other => other?,
        };
        if is_reset {
            self.mark_log_reset()?;
            return Ok(Some("somebody has reset this standby's binlog".into()));
        }
        self.errant_transactions(session).await
    }

    /// On a standby: returns which errant transactions it has. Everything received must be applied.
    pub(crate) async fn errant_transactions(
        &self,
        session: &mut MysqlSession,
    ) -> Result<Option<String>, EngineError> {
        if self.accepts_writes(session).await? {
            return Ok(Some(
                "somebody has switched read_only off: what clients write here is not logged".into(),
            ));
        }
        let own = self.own_transactions(session).await?;
        let epochs = self.epochs(session).await?;
        Ok(errant_transactions(&own, &epochs)
            .map(|what| format!("somebody has written to this standby: {what}")))
    }

    /// On a standby that has applied all that it has received: returns whether it has skipped one of its own
    /// transactions, as MySQL does without `replicate_same_server_id`. The primary would send it again, and
    /// it would overwrite later changes.
    pub(super) async fn has_skipped_own(&self, session: &mut MysqlSession) -> Result<bool, EngineError> {
        let OwnTransactions::Count { server, .. } = self.own_transactions(session).await? else {
            return Ok(false);
        };
        Ok(has_gap(&server, &mysql::executed(session).await?, &self.epochs(session).await?))
    }

    /// Returns the part of the log that this database has written itself.
    pub(crate) async fn own_transactions(
        &self,
        session: &mut MysqlSession,
    ) -> Result<OwnTransactions, EngineError> {
        match self.config.dialect {
            Dialect::MariaDb => mariadb::own_transactions(session, self.config.server_id).await,
            Dialect::MySql => mysql::own_transactions(session).await,
        }
    }

    /// Returns when a person has last set `read_only` or `super_read_only`, in microseconds. MariaDB does not
    /// record this, but there the user of `trine sql` lacks the privilege.
    pub(crate) async fn unguarded_at(&self, session: &mut MysqlSession) -> Result<Option<u64>, EngineError> {
        if self.config.dialect != Dialect::MySql {
            return Ok(None);
        }
        let asked = format!(
            "select cast(unix_timestamp(max(set_time)) * 1000000 as unsigned) \
             from performance_schema.variables_info \
             where variable_name in ('read_only', 'super_read_only') and set_user <> '{USER}'"
        );
        Ok(session.row("report who has set read_only", &asked).await?.and_then(|row| column(&row, 0)))
    }

    /// Returns whether the database takes clients' writes.
    pub(crate) async fn accepts_writes(&self, session: &mut MysqlSession) -> Result<bool, EngineError> {
        let asked = format!("select {IS_READ_ONLY}");
        Ok(session.value::<u8>("report whether it accepts writes", &asked).await? == 0)
    }
}

fn errant_transactions(own: &OwnTransactions, epochs: &[EpochRecord]) -> Option<String> {
    match own {
        OwnTransactions::Last { server, number } => {
            // A new transaction gets the number after the last one in the log. So the last transaction that
            // this server has written is from an epoch of which it was the primary, or it is errant.
            let epoch = log_end::epoch_of(*number).0;
            let at = epochs.iter().position(|l| l.epoch == epoch);
            let led_by_it = at.and_then(|at| epochs.get(at)).is_some_and(|l| l.server == *server);
            let left = at.and_then(|at| epochs.get(at + 1)).map_or(u64::MAX, |next| next.previous);
            // The last primary has written its epoch's first number. If its last number is lower, somebody
            // has reset its log, and the numbers have begun again.
            let is_reset = epochs.last().is_some_and(|l| l.server == *server && epoch < l.epoch);
            let fine = *number == 0 || is_reset || (led_by_it && *number <= left);
            (!fine).then(|| format!("transaction {number} of epoch {epoch} is not from a primary"))
        }
        OwnTransactions::Count { server, count } => {
            let written = written_by(server, epochs);
            // No other epoch has followed the last one yet, so it is unknown how many of its transactions
            // count.
            let open = epochs.last().is_some_and(|l| l.server == *server);
            (!open && *count > written)
                .then(|| format!("{} of its transactions are not from a primary", count - written))
        }
    }
}

/// MySQL: returns how many transactions the log got in the ended epochs of `server`.
fn written_by(server: &str, epochs: &[EpochRecord]) -> u64 {
    let ended = epochs.iter().zip(epochs.iter().skip(1)).filter(|(one, _)| one.server == server);
    ended.fold(0, |written, (one, next)| {
        let (from, to) = (log_end::count_of(one.previous), log_end::count_of(next.previous));
        // If the log was reset in this epoch, the count has begun again.
        if log_end::epoch_of(next.previous).0 < one.epoch {
            return to;
        }
        // Without the epoch's first transaction, whose GTID names the epoch and not the server.
        written.saturating_add(to.saturating_sub(from).saturating_sub(1))
    })
}

/// MySQL: returns whether `executed` lacks a transaction from an ended epoch of `server`.
fn has_gap(server: &str, executed: &GtidSet, epochs: &[EpochRecord]) -> bool {
    // A primary can also write with a GTID that names no primary, as in the import of a dump.
    let others: BTreeSet<_> = epochs.iter().map(|e| e.server.as_str()).filter(|s| *s != server).collect();
    let not_own = others.into_iter().chain([EPOCH_UUID]).map(|name| executed.count_of(name));
    not_own.fold(executed.count(), u64::saturating_sub) < written_by(server, epochs)
}

#[cfg(test)]
mod tests {
    use trine_protocol::Epoch;

    use super::*;
    use crate::log_end::first_of;

    fn epochs(all: &[(u64, u64, &str)]) -> Vec<EpochRecord> {
        all.iter()
            .map(|&(epoch, previous, server)| EpochRecord {
                epoch,
                previous,
                server: server.into(),
                node: String::new(),
            })
            .collect()
    }

    #[test]
    fn by_the_last_own_number() {
        let at = |epoch: u64, n: u64| first_of(Epoch(epoch)) + n;
        let all = epochs(&[(2, 0, "1"), (3, at(2, 9), "2"), (5, at(3, 4), "3")]);
        let of = |server: &str, number| {
            errant_transactions(&OwnTransactions::Last { server: server.into(), number }, &all).is_some()
        };
        assert!(!of("1", 0));
        assert!(!of("1", at(2, 9)));
        assert!(of("1", at(2, 10)), "after the log had left its epoch");
        assert!(of("1", at(5, 3)), "in another's epoch");
        assert!(!of("3", at(5, 77)), "the last epoch is its own");
        assert!(of("4", at(4, 0)), "an epoch that the log knows nothing of");
        assert!(!of("3", 4), "the last primary's log was reset");
        assert!(of("1", 4), "a standby");
    }

    #[test]
    fn by_the_count_of_own_names() {
        let at = |epoch: u64, n: u64| first_of(Epoch(epoch)) + n;
        // 10 transactions in epoch 2, 9 of them with GTIDs of its server; 5 in epoch 3.
        let all = epochs(&[(2, 0, "a"), (3, at(2, 10), "b"), (5, at(3, 15), "c")]);
        let of = |server: &str, count| {
            errant_transactions(&OwnTransactions::Count { server: server.into(), count }, &all).is_some()
        };
        assert!(!of("a", 9) && !of("a", 0));
        assert!(of("a", 10));
        assert!(!of("b", 4));
        assert!(of("b", 5));
        assert!(!of("c", 1000), "it may be a lost primary's");
        assert!(of("d", 1));

        // The log was reset in epoch 2, and got 3 transactions before the same server led epoch 4.
        let all = epochs(&[(2, 0, "a"), (4, 3, "a"), (5, at(4, 6), "b")]);
        let of = |count| {
            errant_transactions(&OwnTransactions::Count { server: "a".into(), count }, &all).is_some()
        };
        assert!(!of(5));
        assert!(of(6));
    }

    #[test]
    fn a_gap_is_a_missing_transaction_of_an_ended_epoch() {
        let at = |epoch: u64, n: u64| first_of(Epoch(epoch)) + n;
        let [a, b, dump] = ["a", "b", "d"].map(|x| format!("00000000-0000-0000-0000-00000000000{x}"));
        let gap = |set: String, all: &[(u64, u64, &str)]| {
            has_gap(&a, &GtidSet::parse(&format!("{EPOCH_UUID}:2-3,{set}")).unwrap(), &epochs(all))
        };
        let ended = [(2, 0, &*a), (3, at(2, 10), &*b)];
        assert!(!gap(format!("{a}:1-9,{b}:1-50"), &ended));
        assert!(gap(format!("{a}:1-8,{b}:1-50"), &ended));
        assert!(!gap(format!("{a}:1-8"), &ended[..1]), "the rest arrives in its order");
        assert!(!gap(format!("{a}:1-4,{dump}:1-5"), &ended));
        let reset = [(2, 0, &*a), (3, at(2, 10), &*a), (4, 3, &*b)];
        assert!(!gap(format!("{a}:1-3"), &reset));
    }
}
