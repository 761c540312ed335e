//! Many sessions of PostgreSQL log in at the successor before a switchover's pause, and keep these backends.

use std::time::UNIX_EPOCH;
use std::{fs, thread};

use anyhow::{Context as _, Result, ensure};
use trine_tests::{Cluster, Options, Scenario, scenario, wait_until};

use super::client::{LONG, Session, WRITER};
use super::{COUNT, create_tables, in_turn, switch_over};
use crate::replication::cancelled_waits::are_held;
use crate::replication::sync_rules::freeze_receivers;

const PER_ENDPOINT: usize = 50;
const BACKENDS: &str = "from pg_stat_activity where usename = 'app'";

/// Like most such triggers, it does nothing on a standby.
const LOGIN_TRIGGER: &str = "create function public.refuse() returns event_trigger language plpgsql as $$ \
    begin if session_user = 'app' and not pg_is_in_recovery() then raise 'closed'; end if; end $$; \
    create event trigger refuse on login execute function public.refuse()";

/// A session that has a number both in a setting and in a prepared statement.
struct Marked {
    session: Session,
    number: usize,
}

impl Marked {
    fn mark(&mut self, number: usize) -> Result<()> {
        self.number = number;
        self.session.run(&format!("set app.mark = {number}"))?;
        self.session.run(&format!("prepare mark as select {number}")).map(drop)
    }

    fn check(&mut self) -> Result<()> {
        let setting = self.session.run_prepared("select current_setting('app.mark')")?;
        let (statement, number) = (self.session.run("execute mark")?, self.number.to_string());
        ensure!(setting == number && statement == number, "session {number} has {setting} and {statement}");
        Ok(())
    }
}

#[test]
fn sessions_keep_the_backends_of_their_early_logins() {
    scenario("early-logins", &Options::network().set("engine.parameters.max_connections=250"), |s| {
        let (cluster, [first, _, last]) = (&s.cluster, in_turn(&s.cluster)?);
        create_tables(cluster)?;
        let mut pool = Vec::new();
        for (number, node) in [[first; PER_ENDPOINT], [last; PER_ENDPOINT]].concat().into_iter().enumerate() {
            let mut one = Marked { session: Session::open(cluster, node, WRITER)?, number };
            one.mark(number)?;
            one.check()?;
            pool.push(one);
        }
        dead_backends_are_replaced(cluster, &mut pool).context("with backends that die")?;
        late_changes_arrive(cluster, &mut pool).context("with late changes")?;
        pool.chunks_mut(PER_ENDPOINT).try_for_each(|of_node| a_cancelled_wait_is_not_shown(s, of_node))
    });
}

#[test]
fn idle_sessions_leave_early_and_do_not_outlast_the_right_to_log_in() {
    let options = Options::network().set("engine.bin_dir=/var/cache/trine-postgresql-17/bin");
    scenario("early-locked", &options, |s| {
        let stored = "select rolpassword from pg_authid where rolname = 'app'";
        let hash = s.cluster.sql(&s.cluster.primary()?, "app")?.value(stored)?;
        let of_role = ["nologin", "password 'another'", "connection limit 0"];
        let of_role = of_role.map(|lock| format!("alter role app {lock}"));
        for lock in of_role.iter().map(String::as_str).chain([LOGIN_TRIGGER]) {
            let left = sessions_left_after(&s.cluster, lock)?;
            let superuser = s.cluster.sql(&s.cluster.primary()?, "app")?;
            superuser.rows(&format!("alter role app login connection limit -1 password '{hash}'"))?;
            superuser.rows("drop function if exists public.refuse cascade")?;
            // PostgreSQL 17 refuses logins on a standby until one on the primary has noticed the drop.
            s.cluster.sql(&s.cluster.primary()?, "app")?;
            ensure!(left == 0, "{left} sessions have reached the new primary despite {lock}");
            s.cluster.wait_healthy()?;
        }
        Ok(())
    });
}

/// Runs `lock` in a switchover, when the idle sessions have logged in at the successor and left the primary.
fn sessions_left_after(cluster: &Cluster, lock: &str) -> Result<usize> {
    let [first, next, _] = in_turn(cluster)?;
    let (primary, successor) = (cluster.sql(first, "app")?, cluster.sql(next, "app")?);
    let open = |_| Session::open(cluster, first, WRITER);
    let mut pool = (0..PER_ENDPOINT).map(open).collect::<Result<Vec<_>>>()?;
    pool.iter_mut().try_for_each(|session| session.run("select 1").map(drop))?;
    // The switchover waits for this transaction.
    pool[0].run("begin")?;
    thread::scope(|scope| {
        let (switchover, all) = (scope.spawn(|| switch_over(cluster)), format!("select 1 {BACKENDS}"));
        wait_until("sessions that are only at the successor", LONG, || {
            Ok(primary.rows(&all)?.len() < successor.rows(&all)?.len())
        })?;
        primary.rows(lock)?;
        pool[0].run("commit")?;
        switchover.join().unwrap()
    })?;
    // A session that meets a limit tries again for some time.
    Ok(thread::scope(|scope| {
        let answers: Vec<_> =
            pool.iter_mut().map(|session| scope.spawn(|| session.run("select 1"))).collect();
        answers.into_iter().filter_map(|answer| answer.join().unwrap().ok()).count()
    }))
}

/// Checks that each session has its state and can write, and that there are no other backends.
fn all_go_on(cluster: &Cluster, pool: &mut [Marked]) -> Result<()> {
    pool.iter_mut().try_for_each(|one| one.check().and_then(|()| one.session.run(COUNT).map(drop)))?;
    in_turn(cluster)?.into_iter().zip([pool.len(), 0, 0]).try_for_each(|(node, count)| {
        wait_until(&format!("{count} backends on {node}"), LONG, || {
            Ok(cluster.sql(node, "app")?.rows(&format!("select 1 {BACKENDS}"))?.len() == count)
        })
    })
}

fn dead_backends_are_replaced(cluster: &Cluster, pool: &mut [Marked]) -> Result<()> {
    let successor = cluster.sql(in_turn(cluster)?[1], "app")?;
    let kill =
        format!("select pg_terminate_backend(pid) {BACKENDS} and state = 'idle' and pg_is_in_recovery()");
    thread::scope(|scope| {
        let switchover = scope.spawn(|| switch_over(cluster));
        while successor.rows(&kill)?.is_empty() {
            ensure!(!switchover.is_finished(), "no session has logged in early: {:?}", switchover.join());
        }
        switchover.join().unwrap()
    })?;
    all_go_on(cluster, pool)
}

fn late_changes_arrive(cluster: &Cluster, pool: &mut [Marked]) -> Result<()> {
    let primary = thread::scope(|scope| {
        let switchover = scope.spawn(|| switch_over(cluster));
        while !switchover.is_finished() {
            for one in pool.iter_mut().step_by(10) {
                one.check()?;
                one.session.run("deallocate mark")?;
                one.mark(one.number + 1000)?;
            }
        }
        switchover.join().unwrap()
    })?;
    all_go_on(cluster, pool)?;
    // The promotion writes the history of the new timeline.
    let superuser = cluster.sql(primary, "app")?;
    let timeline = superuser.value("select substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8)")?;
    let history = cluster.node(primary).data().join(format!("pg_wal/{timeline}.history"));
    let promoted = fs::metadata(history)?.modified()?.duration_since(UNIX_EPOCH)?.as_secs_f64();
    let late = superuser
        .value(&format!("select count(*) {BACKENDS} and backend_start > to_timestamp({promoted})"))?;
    ensure!(late == "0", "{late} sessions have logged in after the promotion");
    Ok(())
}

fn a_cancelled_wait_is_not_shown(s: &Scenario, sessions: &mut [Marked]) -> Result<()> {
    let [.., first, retry] = sessions else { unreachable!("each endpoint has many sessions") };
    let superuser = s.cluster.sql(&s.cluster.primary()?, "app")?;
    let insert = format!(
        "set client_min_messages = error; insert into moves (id) values ({}) on conflict do nothing",
        first.number
    );
    let cancel = format!("select pg_cancel_backend(pid) {BACKENDS} and wait_event = 'SyncRep'");
    are_held(
        &s.cluster,
        &freeze_receivers(s)?,
        || first.session.run(&insert).map(drop),
        || retry.session.run(&insert).map(drop),
        || wait_until("an insert that waits", LONG, || Ok(superuser.value(&cancel)? == "t")),
    )
}
