//! No session of PostgreSQL is told of something that a failover takes back.

use std::thread;

use anyhow::{Context as _, Result, ensure};
use rustix::process::Signal;
use trine_tests::{Options, Scenario, scenario, wait_until};

use super::sync_rules::freeze_receivers;
use crate::sessions::client::{LONG, Session, WRITER};
use crate::sessions::{in_turn, switch_over};

const GATE_WAITS: &str = "select 1 from pg_stat_activity where wait_event = 'SyncRep' \
    and query = $$select pg_logical_emit_message(true, 'trine', $1)$$";

/// Runs `work` while no standby acknowledges. `work` gets a function that says whether the gate waits.
fn frozen<T>(s: &Scenario, work: impl FnOnce(&dyn Fn() -> Result<bool>) -> Result<T>) -> Result<T> {
    let (superuser, receivers) = (s.cluster.sql(&s.cluster.primary()?, "app")?, freeze_receivers(s)?);
    let done = work(&|| Ok(!superuser.rows(GATE_WAITS)?.is_empty()));
    receivers.iter().try_for_each(|pid| s.cluster.signal(*pid, Signal::CONT))?;
    done
}

/// Checks that `request` gets its answer only when the standbys acknowledge again.
fn is_held<T: Send>(s: &Scenario, request: impl FnOnce() -> Result<T> + Send) -> Result<T> {
    thread::scope(|scope| {
        let (request, is_early) = frozen(s, |gate_waits| {
            let request = scope.spawn(request);
            wait_until("the gate", LONG, || Ok(request.is_finished() || gate_waits()?))?;
            let is_early = request.is_finished();
            Ok((request, is_early))
        })?;
        let answer = request.join().unwrap()?;
        ensure!(!is_early, "answered while no standby acknowledged");
        Ok(answer)
    })
}

#[test]
fn a_lowered_commit_is_shown_to_nobody_before_a_standby_has_it() {
    scenario("lowered-commits", &Options::local(), |s| {
        let [primary, other, _] = in_turn(&s.cluster)?;
        let (open, superuser) = (|| Session::open(&s.cluster, other, WRITER), s.cluster.sql(primary, "app")?);
        let mut plain = open()?;
        plain.run("create table t (id serial primary key); create table u (a int)")?;
        let insert = "insert into t default values";
        let stored = "create function lower_it() returns text language sql \
            as $$ select set_config('synchronous_commit', 'local', true) $$; \
            create view hasty as select lower_it()";
        let trigger = "create function hurry() returns trigger language plpgsql \
            as $$ begin perform from hasty; return null; end $$; \
            create trigger hurry after insert on u execute function hurry()";
        for (before, request) in [
            ("set synchronous_commit = local", insert.to_owned()),
            ("set synchronous_commit = off", format!("set synchronous_commit = local; {insert}")),
            ("select 1", format!("begin; set local synchronous_commit = off; {insert}; commit")),
            ("select 1", format!("select set_config('synchronous' || '_commit', 'local', true); {insert}")),
            (stored, format!("select * from hasty; {insert}")),
            (trigger, "insert into u values (1)".to_owned()),
        ] {
            let mut session = open()?;
            session.run(before)?;
            is_held(s, || session.run(&request)).with_context(|| format!("{before}: {request}"))?;
        }
        plain.run("drop function hurry cascade; alter role app set synchronous_commit = local")?;
        let (mut lowered, count) = (open()?, "select count(*) from t");
        plain.run("alter role app reset synchronous_commit; create extension if not exists plpgsql")?;
        lowered.run("set synchronous_commit = on")?;
        lowered.run("discard all")?;

        // The request begins long before its commit, which another session must not see.
        let rows = superuser.value(count)?;
        superuser.rows("select pg_advisory_lock(1)")?;
        let _inserts = lowered.repeat(format!("select pg_advisory_xact_lock(1); {insert}"));
        let waits = "select 1 from pg_stat_activity where wait_event = 'advisory'";
        wait_until("the insert to begin", LONG, || Ok(superuser.value(waits)? == "1"))?;
        let seen = thread::scope(|scope| {
            let (read, is_early) = frozen(s, |_| {
                superuser.rows("select pg_advisory_unlock(1)")?;
                wait_until("the commit", LONG, || Ok(superuser.value(count)? != rows))?;
                let read = scope.spawn(|| plain.run(count));
                s.cluster.wait_status("the reason for the silence", LONG, |now| {
                    read.is_finished() || format!("{:?}", now.nodes).contains("an asynchronous commit")
                })?;
                let is_early = read.is_finished();
                Ok((read, is_early))
            })?;
            ensure!(!is_early, "another session has seen a row that no standby had");
            read.join().unwrap()
        })?;
        ensure!(seen != rows);
        superuser
            .rows("select pg_terminate_backend(pid) from pg_stat_activity where usename = 'app'")
            .map(drop)
    });
}

#[test]
fn only_sessions_with_off_run_ahead_and_ordinary_reads_never_wait() {
    scenario("off-commits", &Options::local(), |s| {
        let open = || Session::open(&s.cluster, "n1", WRITER);
        let (mut plain, mut hasty) = (open()?, open()?);
        plain.run(
            "create table t (id serial); set synchronous_commit = local; insert into t default values",
        )?;
        plain.run("reset all")?;
        frozen(s, |_| plain.run("select count(*), current_setting('synchronous_commit') from t"))?;
        hasty.run("set synchronous_commit = off")?;
        // Without standbys, these commits end after the time that a plain server would lose.
        thread::scope(|scope| {
            let (writes, answered) = frozen(s, |gate_waits| {
                let writes = scope.spawn(|| {
                    while hasty.run("insert into t default values returning id < 50000")? == "t" {
                        if hasty.run("select count(*) from pg_class where relname = 'enough'")? == "1" {
                            break;
                        }
                    }
                    anyhow::Ok(())
                });
                wait_until("the gate", LONG, || Ok(writes.is_finished() || gate_waits()?))?;
                let is_finished = writes.is_finished();
                Ok((writes, is_finished))
            })?;
            plain.run("create table enough ()")?;
            ensure!(!answered, "commits with off went on without a standby");
            writes.join().unwrap()
        })
    });
}

#[test]
fn no_number_of_a_sequence_is_taken_back() {
    scenario("sequences", &Options::local(), |s| {
        let mut session = Session::open(&s.cluster, "n1", WRITER)?;
        session.run(
            "create sequence s; create table t (id int generated always as identity); \
             create function ticket() returns bigint language sql as $$ select nextval('s') $$",
        )?;
        let superuser = s.cluster.sql(&s.cluster.primary()?, "app")?;
        for (at, request) in ["select nextval('s')::text", "select ticket()"].into_iter().enumerate() {
            // Only the first call after a checkpoint writes WAL, and nothing waits for a rollback.
            superuser.rows("checkpoint")?;
            let number = is_held(s, || {
                superuser.rows("begin; select nextval('s'); rollback")?;
                if at == 0 { session.run_prepared(request) } else { session.run(request) }
            })?;
            ensure!(number == (2 * at + 2).to_string(), "{request}: {number}");
        }
        session.run("insert into t default values")?;
        let (home, mut positions) = (s.cluster.primary()?, Vec::new());
        let mut read = || {
            let both = "select (select last_value from s) + (select last_value from t_id_seq)";
            session.run(both).map(|sum| positions.push(sum))
        };
        switch_over(&s.cluster)?;
        read()?;
        s.cluster.wait_healthy()?;
        s.cluster.trine_ok(&["switchover", "--to", &home])?;
        read()?;
        ensure!(positions == ["68", "68"], "{positions:?}");
        Ok(())
    });
}
