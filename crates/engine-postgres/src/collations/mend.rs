//! On a primary: checks the indexes that may be in another order, rebuilds the wrong ones, and keeps the
//! record up to date.

use std::time::Duration;

use trine_engine_core::EngineError;

use super::record::{Collation, Record};
use super::state::{Collations, State};
use crate::Postgres;
use crate::session::PgSession;

const ACTION: &str = "check its indexes on text";

/// The time for standbys of the former order to send their readers away, before any index changes.
const READERS_LEAVE: Duration = Duration::from_secs(2);

/// No commit waits for a standby, so that a last survivor opens too. If one is lost with this primary, then
/// so is the later one that calls the indexes checked.
const SESSION: &str = "set synchronous_commit = local; set session_replication_role = replica";

/// amcheck's function, without a trace in the database.
const AMCHECK: &str = "create function pg_temp.check_order(regclass, bool) returns void strict \
    language c as '$libdir/amcheck', 'bt_index_check'";

/// A session from before the library was replaced would go on writing in the former order.
const END_SESSIONS: &str = "select pg_terminate_backend(pid) from pg_stat_activity \
    where datname = any ($1::text[]) and backend_type = 'client backend' \
    and usename not in ('trine', 'trine_admin')";

impl State {
    /// The record of this run's orders, in which all doubts are marked. It is written before any index
    /// changes, so a successor with the former order knows that it has to check them, too.
    fn next_record(&self, databases: &[String], major: u32) -> Record {
        let has_doubts = self.record.is_foreign || !self.closed().is_empty();
        let mut next = Record { folds_by_libc: major < 18, ..Record::default() };
        for name in databases {
            let doubtful: Vec<_> = self.doubtful(name).map(|used| used.name.clone()).collect();
            let is_unknown = !self.used.contains_key(name);
            if is_unknown {
                next.orders.clone_from(&self.record.orders);
                next.folds_by_libc |= self.record.folds_by_libc;
            }
            if !doubtful.is_empty() || is_unknown && (has_doubts || self.record.unchecked.contains_key(name))
            {
                next.unchecked.insert(name.clone(), doubtful);
            }
        }
        next.orders.extend(self.orders());
        next
    }
}

impl Postgres {
    pub(super) async fn mend(
        &self,
        run: &Collations,
        session: &PgSession,
        databases: &[String],
    ) -> Result<(), EngineError> {
        let (mut record, before, is_other) = {
            let (major, state) = (self.binaries()?.major, run.state());
            (state.next_record(databases, major), state.record.clone(), state.other_order().is_some())
        };
        let write = async |record: &Record| {
            session.run(ACTION, &format!("{SESSION}; {}", record.statement())).await?;
            self.read_orders(session).await.map(drop)
        };
        if record != before {
            write(&record).await?;
        }
        let closed = run.state().closed();
        if is_other {
            run.state().checked.clear();
            session.client.execute(END_SESSIONS, &[&closed]).await.map_err(EngineError::sql(ACTION))?;
            tokio::time::sleep(READERS_LEAVE).await;
        }
        let mut outcome = Ok(());
        for database in closed {
            match self.mend_database(run, &database).await {
                Ok(()) => {
                    record.unchecked.remove(&database);
                    write(&record).await?;
                }
                failed => outcome = outcome.and(failed),
            }
        }
        outcome
    }

    async fn mend_database(&self, run: &Collations, database: &str) -> Result<(), EngineError> {
        let doubtful: Vec<Collation> = run.state().doubtful(database).cloned().collect();
        let numbers: Vec<u32> = doubtful.iter().map(|used| used.oid).collect();
        let session = self.new_session_in(database).await?;
        session.run(ACTION, SESSION).await?;
        let indexes = session.client.query(include_str!("indexes.sql"), &[&numbers]).await;
        let indexes = indexes.map_err(EngineError::sql(ACTION))?;
        if !indexes.is_empty()
            && let Err(error) = session.run(ACTION, AMCHECK).await
        {
            tracing::warn!(error = error.chain(), "without amcheck, each index on text is rebuilt");
        }
        let (mut rebuilt, mut outcome) = (0, Ok(()));
        for (done, row) in indexes.iter().enumerate() {
            let (number, index, schema): (u32, &str, &str) = (row.get(0), row.get(1), row.get(2));
            let (is_checkable, with_rows): (bool, bool) = (row.get(3), row.get(4));
            if run.state().checked.contains(&(database.to_owned(), number)) {
                continue;
            }
            tracing::info!(database, index, done, total = indexes.len(), "checking the order of an index");
            // An expression runs with the rights of the table's owner, and may need its schema.
            let path = format!("set local search_path = pg_catalog, {schema}, public");
            let check = format!("{path}; select pg_temp.check_order({number}::regclass, {with_rows})");
            if !is_checkable || session.run(ACTION, &check).await.is_err() {
                tracing::info!(database, index, "rebuilding an index");
                if let Err(error) =
                    session.client.batch_execute(&format!("{path}; reindex index {index}")).await
                {
                    // The detail would show a row's values.
                    let why = error.as_db_error().map_or_else(|| error.to_string(), |e| e.message().into());
                    outcome = outcome.and(Err(EngineError::config(format!(
                        "can't rebuild the index {index} in {database}: {why}. With `trine sql` on the \
                         primary, see why `reindex index` fails, and delete the duplicates or drop the index"
                    ))));
                    continue;
                }
                rebuilt += 1;
            }
            run.state().checked.insert((database.to_owned(), number));
        }
        outcome?;
        for refresh in doubtful.iter().filter_map(|used| used.refresh.as_ref()) {
            session.run(ACTION, refresh).await?;
        }
        if !indexes.is_empty() {
            let (me, all) = (&self.config.me, indexes.len());
            self.notice(format!(
                "{me} has checked the indexes on text in {database}: {rebuilt} of {all} rebuilt"
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_18_checks_the_text_search_of_a_database_that_17_has_never_surveyed() {
        let (name, order) = ("for text search".to_owned(), "the default".to_owned());
        let search = Collation { oid: 1, name, order, is_current: Some(true), refresh: None };
        for (before, is_closed) in [(17, true), (18, false)] {
            let mut state = State::default();
            state.record = state.next_record(&[], before);
            // The first survey of version 18 fails to log in.
            state.record = state.next_record(&["icu".to_owned()], 18);
            state.used.insert("icu".to_owned(), vec![search.clone()]);
            assert_eq!(state.closed() == ["icu"], is_closed, "from {before}");
        }
    }
}
