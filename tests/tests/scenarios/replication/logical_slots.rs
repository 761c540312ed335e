//! Change data capture across switchovers and failovers.

use std::collections::BTreeSet;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use std::{fs, thread};

use anyhow::{Result, ensure};
use rustix::process::Signal;
use trine_tests::cluster::DATABASE_PORT;
use trine_tests::scenario::wait_event;
use trine_tests::{Cluster, Options, checks, scenario, wait_until};

pub(crate) const SOON: Duration = Duration::from_secs(60);
const PEEK: &str = "select data from pg_logical_slot_peek_changes('idle', null, null)";

pub(crate) fn logical(options: Options, major: u32) -> Options {
    let programs = format!("engine.bin_dir=/var/cache/trine-postgresql-{major}/bin");
    let options = options.set(&programs);
    if major >= 19 { options } else { options.set("engine.parameters.wal_level=logical") }
}

pub(crate) fn on_primary(cluster: &Cluster, sql: &str) -> Result<Vec<String>> {
    Ok(cluster.sql(&cluster.primary()?, "app")?.rows(sql)?.concat())
}

/// Waits until each standby has exactly these logical slots.
pub(crate) fn await_copies(cluster: &Cluster, slots: &[&str]) -> Result<()> {
    let all = "select slot_name from pg_replication_slots where confirmed_flush_lsn is not null order by 1";
    cluster.wait_healthy()?.standbys().iter().try_for_each(|node| {
        wait_until(&format!("the slots {slots:?} on {node}"), SOON, || {
            Ok(cluster.sql(node, "postgres")?.rows(all)?.concat() == [slots, &["trine__seed"]].concat())
        })
    })
}

/// The ids of the rows in the output of `test_decoding`.
fn ids(changes: &str) -> BTreeSet<String> {
    let rows = changes.lines().filter_map(|line| line.split_once("INSERT: id[bigint]:"));
    rows.filter_map(|(_, row)| row.split(' ').next()).map(str::to_owned).collect()
}

/// A `pg_recvlogical`.
struct Consumer<'a> {
    cluster: &'a Cluster,
    slot: &'a str,
    command: Command,
    process: Child,
}

impl<'a> Consumer<'a> {
    fn start(cluster: &'a Cluster, dsn: &str, slot: &'a str) -> Result<Self> {
        let program = "/var/cache/trine-postgresql-17/bin/pg_recvlogical";
        let mut command = cluster.client_namespace().command(program.as_ref());
        command.args(["-d", dsn, "-S", slot, "--start", "--no-loop", "-F1", "-s1", "-f"]);
        let process = command.arg(cluster.dir().join(slot)).stdin(Stdio::null()).spawn()?;
        Ok(Self { cluster, slot, command, process })
    }

    fn ids(&self) -> BTreeSet<String> {
        ids(&fs::read_to_string(self.cluster.dir().join(self.slot)).unwrap_or_default())
    }

    /// Writes a row, and waits for it. The program itself would connect again only after 5 s.
    fn catch_up(&mut self) -> Result<()> {
        let id = on_primary(self.cluster, "insert into public.t default values returning id")?.concat();
        wait_until("the consumer gets a new row", SOON, || {
            if self.process.try_wait()?.is_some() {
                self.process = self.command.spawn()?;
            }
            Ok(self.ids().contains(&id))
        })
    }
}

impl Drop for Consumer<'_> {
    fn drop(&mut self) {
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}

/// Switches over while a consumer on the database's own socket confirms nothing, and has no time limit.
fn switch_past_mute_consumer(cluster: &Cluster) -> Result<()> {
    let dir = &cluster.node(&cluster.primary()?).dir;
    let dsn = format!(
        "host={}/run/db port={DATABASE_PORT} dbname=app user=cdc password=cdc options=-cwal_sender_timeout=0",
        dir.display()
    );
    let mut mute = Consumer::start(cluster, &dsn, "mute")?;
    mute.catch_up()?;
    cluster.signal(mute.process.id(), Signal::STOP)?;
    cluster.trine_ok(&["switchover"])?;
    let log = fs::read_to_string(dir.join("log/database.log"))?;
    ensure!(log.contains("walsender 57P01 FATAL"), "{log}");
    Ok(())
}

/// Moves the copy of `mute` past its consumer. It must not stay there.
fn misuse_copy(cluster: &Cluster, standby: &str) -> Result<()> {
    await_copies(cluster, &["idle", "live", "mute"])?;
    let (sql, end) =
        (cluster.sql(standby, "app")?, on_primary(cluster, "select pg_current_wal_lsn()")?.concat());
    let replayed = format!("select pg_last_wal_replay_lsn() >= '{end}'");
    let advance = format!("select pg_replication_slot_advance('mute', '{end}')");
    wait_until("the copy moves", SOON, || Ok(sql.value(&replayed)? == "t" && sql.rows(&advance).is_ok()))?;
    let ahead = format!(
        "select 1 from pg_replication_slots where slot_name = 'mute' and confirmed_flush_lsn = '{end}'"
    );
    wait_until("the copy is dropped", SOON, || Ok(sql.rows(&ahead)?.is_empty()))
}

/// Kills the primary after it has decoded a row that no standby has, for a stream and for a function.
fn lose_a_row(cluster: &Cluster, dsn: &str) -> Result<()> {
    let (epoch, primary) = (cluster.status()?.epoch, cluster.primary()?);
    let sql = cluster.sql(&primary, "app")?;
    // The session is there before the cut, so that only the function can hold up its answer.
    let peek = format!(
        "do $$ begin while not exists (select from public.t where id = -1) loop perform pg_sleep(0.01); \
         end loop; end $$; {PEEK}"
    );
    let peeks = "select 1 from pg_stat_activity where query like 'do %'";
    thread::scope(|scope| {
        let peeked = scope.spawn(|| checks::select(cluster, dsn, &peek, SOON));
        wait_until("the function's session", SOON, || Ok(!sql.rows(peeks)?.is_empty()))?;
        cluster.switch().cut_port(&primary, DATABASE_PORT)?;
        sql.rows("set synchronous_commit = local; insert into public.t values (-1)")?;
        let end = sql.value("select pg_current_wal_flush_lsn()")?;
        let sent = format!("select sent_lsn >= '{end}' from pg_stat_replication where usename = 'cdc'");
        wait_until("the row is decoded", SOON, || Ok(sql.value(&sent)? == "t"))?;
        let decoded = "select 1 from pg_stat_replication_slots where slot_name = 'idle' and total_txns > 0";
        wait_until("the function has read", SOON, || Ok(!sql.rows(decoded)?.is_empty()))?;
        cluster.kill_node(&primary)?;
        ensure!(peeked.join().unwrap().is_err(), "a function has shown the row");
        Ok(())
    })?;
    cluster.wait_new_primary(epoch)?;
    cluster.switch().heal()
}

/// Creates the user `cdc`, the table `t` and these slots. Returns the user's URL.
fn create_slots(cluster: &Cluster, slots: &[&str]) -> Result<String> {
    on_primary(
        cluster,
        "create role cdc login replication password 'cdc'; \
         create table public.t (id bigint generated by default as identity (start -2 increment -1)); \
         grant select on public.t to cdc",
    )?;
    for slot in slots {
        on_primary(
            cluster,
            &format!("select pg_create_logical_replication_slot('{slot}', 'test_decoding')"),
        )?;
    }
    Ok(format!("postgresql://cdc:cdc@{}", cluster.writers()?.rsplit_once('@').unwrap().1))
}

/// The slot `live` has a consumer all the time, and `idle` has none. Neither has the failover flag.
pub(crate) fn consumers_get_exactly_the_rows_that_stay(major: u32) {
    scenario(&format!("logical-{major}"), &logical(Options::network(), major), |s| {
        let (cluster, first) = (&s.cluster, s.cluster.primary()?);
        await_copies(cluster, &[])?;
        let dsn = create_slots(cluster, &["idle", "live", "mute"])?;
        let (mut live, writer) = (Consumer::start(cluster, &dsn, "live")?, s.writer()?);

        switch_past_mute_consumer(cluster)?;
        live.catch_up()?;
        misuse_copy(cluster, &first)?;
        on_primary(cluster, "select pg_drop_replication_slot('mute')")?;
        await_copies(cluster, &["idle", "live"])?;
        cluster.trine_ok(&["switchover", "--to", &first])?;
        await_copies(cluster, &["idle", "live"])?;
        live.catch_up()?;

        lose_a_row(cluster, &dsn)?;
        writer.wait_acked(10)?;
        let all = format!("select id from public.t union select id from public.{}", writer.stop()?.table);
        // One standby is missing here.
        live.catch_up()?;
        let has_all = |found: BTreeSet<String>| -> Result<()> {
            let rows: BTreeSet<String> = on_primary(cluster, &all)?.into_iter().collect();
            let wrong: Vec<_> = found.symmetric_difference(&rows).collect();
            ensure!(wrong.is_empty() && !rows.contains("-1"), "the changes and the tables differ: {wrong:?}");
            Ok(())
        };
        has_all(ids(&on_primary(cluster, PEEK)?.join("\n")))?;

        // A rewound node can't go back to the position of `idle`.
        cluster.start_node(&first)?;
        let risk = format!("idle (database app) has no copy on {first}: its consumer has to read");
        for command in [&["status"][..], &["doctor"], &["switchover", "--dry-run", "--to", &first]] {
            wait_until(&format!("{command:?} names the slot"), SOON, || {
                let said = cluster.trine(command)?;
                let text = String::from_utf8([said.stdout, said.stderr].concat())?;
                Ok(text.split_whitespace().collect::<Vec<_>>().join(" ").contains(&risk))
            })?;
        }
        on_primary(cluster, &PEEK.replace("peek", "get"))?;
        await_copies(cluster, &["idle", "live"])?;
        // A copy that has crashed leads only after a comparison.
        wait_event(cluster, &["proved by a comparison", &first], SOON)?;
        cluster.trine_ok(&["switchover", "--to", &first])?;
        live.catch_up()?;
        let again = ids(&on_primary(cluster, PEEK)?.join("\n"));
        ensure!(again.len() == 1, "a switchover has repeated confirmed changes: {again:?}");
        has_all(live.ids())
    });
}

#[test]
fn consumers_go_on() {
    consumers_get_exactly_the_rows_that_stay(17);
}

#[test]
fn consumers_go_on_with_the_defaults_of_version_19() {
    consumers_get_exactly_the_rows_that_stay(19);
}

#[test]
fn version_19_guards_consumers_with_wal_level_replica() {
    let options = logical(Options::network(), 19).set("engine.parameters.wal_level=replica");
    scenario("logical-replica", &options, |s| {
        let (cluster, first) = (&s.cluster, s.cluster.primary()?);
        let standbys = cluster.wait_healthy()?.standbys();
        let dsn = create_slots(cluster, &["idle", "live"])?;
        let mut live = Consumer::start(cluster, &dsn, "live")?;
        // The first slots are older than the seeds, so they get copies only when they have moved on.
        let copies = "select count(*) from pg_replication_slots where slot_name in ('idle', 'live')";
        for node in standbys {
            wait_until("the copies", SOON, || {
                live.catch_up()?;
                on_primary(cluster, "select pg_replication_slot_advance('idle', pg_current_wal_lsn())")?;
                Ok(cluster.sql(&node, "postgres")?.value(copies)? == "2")
            })?;
        }
        lose_a_row(cluster, &dsn)?;
        live.catch_up()?;
        ensure!(!live.ids().contains("-1"), "the consumer has got a row that the failover took back");
        cluster.start_node(&first)?;
        // The rewound node has no copies, so the cluster is healthy again only without the slots.
        on_primary(cluster, "select pg_drop_replication_slot('idle')")?;
        drop(live);
        wait_until("the slot is free", SOON, || {
            Ok(on_primary(cluster, "select pg_drop_replication_slot('live')").is_ok())
        })
    });
}
