//! Moves a PostgreSQL of the same version in. Each node runs a plain standby of it on its own copy, which
//! nobody can log in to. When the source has shut down, the copies are those of a stopped cluster.
//!
//! A standby can't create roles, so the agents' role is made on the source.

use std::collections::BTreeMap;
use std::fs;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::process::Child;
use tokio::time::{Instant, sleep};
use trine_engine_core::common::files::remove_tree;
use trine_engine_core::common::password_hash::scram;
use trine_engine_core::common::safe_fs;
use trine_engine_core::guard::process_tree;
use trine_engine_postgres::move_checks::DATABASES;
use trine_engine_postgres::{has_diverged, is_log_missing, record_foreign_data, used_collations};
use trine_platform::{BootClock, Clock as _};
use trine_protocol::{Epoch, Position, SiteStage};

use super::base_backup::{Node, copy, fresh_folder};
use super::copy::drop_slots;
use super::witness::{Liveness, Witness};
use crate::compare::Comparison;
use crate::error::{MoveInError, MoveResult, answer};
use crate::server::Session;
use crate::state::{Move, stranded};
use crate::way::Way;

/// These override what `alter system` has left in the copy.
const SETTINGS: [&str; 14] = [
    "archive_cleanup_command=",
    "archive_mode=off",
    "hot_standby=off",
    "lc_messages=C",
    "listen_addresses=",
    "log_destination=stderr",
    "logging_collector=off",
    "recovery_min_apply_delay=0",
    "recovery_target_timeline=latest",
    "restore_command=",
    "shared_preload_libraries=",
    "ssl=off",
    "update_process_title=on",
    "wal_retrieve_retry_interval=1s",
];
const ROLE_COMMENT: &str = "shobj_description(to_regrole('trine'), 'pg_authid')";
/// For so long, a source that has stopped is no problem.
const SWITCH_MS: u64 = 20_000;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The log is looked at up to this size, and begins anew then.
const MAX_LOG_BYTES: usize = 1 << 20;

#[derive(Default)]
pub(crate) struct Streaming {
    standby: Option<Child>,
    /// A time, and where the source's log has ended then.
    sample: Option<(Instant, String)>,
    /// After an error, there is none.
    session: Option<Session>,
}

fn offset(position: &str) -> u64 {
    let half = |text: &str| u64::from_str_radix(text, 16).unwrap_or(0);
    position.split_once('/').map_or(0, |(high, low)| half(high) << 32 | half(low))
}

/// Each version pads a position in its own way.
fn is_zero(position: &str) -> bool {
    position.split('/').all(|half| u64::from_str_radix(half, 16) == Ok(0))
}

async fn check_identity(node: &Node, source: &mut Session) -> MoveResult {
    let identity = source.row("select system_identifier from pg_control_system()").await?.number::<i64>(0)?;
    if node.has_copy()
        && node.control(["Database system identifier:"]).await? != [identity.cast_unsigned().to_string()]
    {
        return Err(stranded("another server answers at the source's address"));
    }
    Ok(())
}

impl Way for Streaming {
    async fn follow(&mut self, work: &Move) -> MoveResult {
        let node = Node::of(work)?;
        self.obey(work, &node).await?;
        let witness = Witness::load(work)?;
        if node.has_copy() {
            work.report(|report| report.progress = None);
            self.keep_running(work, &node)?;
        }
        let Err(error) = self.look(work, &node, witness).await else { return Ok(()) };
        let has_shown_end = Witness::load(work)?.seen_ms != witness.seen_ms;
        let liveness = if has_shown_end { Liveness::Running } else { self.liveness(work).await? };
        work.report(|report| {
            (report.is_ready, report.obstacle) = (node.has_copy(), liveness.obstacle().map(str::to_owned))
        });
        // This is a step of the switch, and clients wait.
        let is_switch =
            liveness <= Liveness::Changing && BootClock.wall_ms().abs_diff(witness.seen_ms) < SWITCH_MS;
        if is_switch && !witness.has_run_unseen { Ok(()) } else { Err(error) }
    }

    async fn promote(&mut self, work: &Move, _: &mut Comparison) -> MoveResult<Position> {
        let (node, is_forced, mut replayed) = (Node::of(work)?, work.site().is_forced, None);
        self.obey(work, &node).await?;
        if !node.has_copy() {
            return std::future::pending().await;
        }
        let why = loop {
            self.check_down(work).await?;
            // The last checkpoint may be on its way.
            work.until(|| is_forced || !self.has_process(["walreceiver", "streaming"])).await;
            self.stop().await;
            let [checkpoint, timeline, backup, end] = node
                .control([
                    "Latest checkpoint location:",
                    "Latest checkpoint's TimeLineID:",
                    "Backup start location:",
                    "Minimum recovery ending location:",
                ])
                .await?;
            let mut dump = node.command("pg_waldump");
            dump.args(["-n2", "-s", &checkpoint, "-t", &timeline, "-p"]).arg(node.data.join("pg_wal"));
            let records = dump
                .output()
                .await
                .map_err(|e| MoveInError::with_cause("can't start pg_waldump", &e))?
                .stdout;
            let records = String::from_utf8_lossy(&records);
            let is_final = records.lines().count() == 1 && records.contains("CHECKPOINT_SHUTDOWN");
            if is_zero(&backup) && (is_final || is_forced) {
                self.check_down(work).await?;
                match Witness::load(work)?.doubt(offset(&checkpoint), BootClock.wall_ms()) {
                    Some(why) if !is_forced => break why,
                    _ => {
                        return Ok(Position {
                            epoch: Epoch(timeline.parse().unwrap_or(0)),
                            offset: offset(&checkpoint),
                        });
                    }
                }
            }
            // The replay may not have come to the end yet.
            if replayed.replace(end.clone()) == Some(end) {
                // Other nodes may have been connected at the end.
                sleep(3 * POLL_INTERVAL).await;
                break "the WAL does not end with the source's shutdown checkpoint";
            }
            self.keep_running(work, &node)?;
            sleep(2 * POLL_INTERVAL).await;
        };
        Err(MoveInError::failed(format!(
            "{why}: start the source, wait until the lag is small, and shut it down cleanly"
        )))
    }

    async fn clean_up(&self, work: &Move) -> MoveResult {
        if work.site().stage == SiteStage::Leading {
            return complete_roles(work).await;
        }
        // Any node cleans up for all, so a lost one leaves nothing either.
        let (name, mut source) = (&work.name, work.source.open(None).await?);
        check_identity(&Node::of(work)?, &mut source).await?;
        source
            .run(format!(
                "select pg_terminate_backend(pid) from pg_stat_replication where application_name ~ '^{name}'"
            ))
            .await?;
        drop_slots(&mut source, &format!("slot_name ~ '^{name}'")).await?;
        source.run_generated(format!("select 'drop role trine' where {ROLE_COMMENT} = '{name}'")).await
    }

    async fn late_writes(&self, work: &Move) -> MoveResult<Option<String>> {
        // Its name may lead to the cluster by now, whose role has no comment.
        let query = format!("select {ROLE_COMMENT} = '{}' and not pg_is_in_recovery()", work.name);
        let is_running = work.source.open(None).await?.row(query).await?.is_true(0);
        Ok(is_running.then(|| "has run as a primary".to_owned()))
    }
}

impl Streaming {
    async fn check_down(&self, work: &Move) -> MoveResult {
        let obstacle = if work.site().is_forced { None } else { self.liveness(work).await?.obstacle() };
        obstacle.map_or(Ok(()), |why| Err(MoveInError::failed(why)))
    }

    /// Sets a copy aside that a person has given up, so that it takes part in no election.
    async fn obey(&mut self, work: &Move, node: &Node) -> MoveResult {
        let copies = work.site().orders.copies;
        if copies > Witness::load(work)?.copies {
            self.stop().await;
            if node.has_copy() {
                remove_tree(&fresh_folder(node))?;
                fs::rename(&node.data, fresh_folder(node))?;
            }
            work.report(|report| (report.is_ready, report.fresh_ms) = (false, None));
            self.session = None;
            Witness { copies, ..Witness::default() }.save(work)?;
        }
        Ok(())
    }

    async fn liveness(&self, work: &Move) -> MoveResult<Liveness> {
        let liveness =
            Liveness::of_source(work, BootClock.wall_ms().abs_diff(Witness::load(work)?.seen_ms)).await;
        if liveness == Liveness::Running && !self.has_process(["walreceiver", "streaming"]) {
            Witness { has_run_unseen: true, ..Witness::load(work)? }.save(work)?;
        }
        Ok(liveness)
    }

    /// Returns a session of the source, which then has the agents' role and this node's slot.
    async fn prepare(&mut self, work: &Move, node: &Node) -> MoveResult<Session> {
        let (name, slot) = (&work.name, &node.name);
        if let Some(session) = self.session.take() {
            return Ok(session);
        }
        let mut source = work.source.open(None).await?;
        if !node.has_copy() {
            drop_slots(&mut source, &format!("slot_name = '{slot}'")).await?;
        }
        check_identity(node, &mut source).await?;
        let orders = if node.has_copy() { String::new() } else { source_orders(work, &mut source).await? };
        source.run("set log_statement = none; set log_min_error_statement = panic").await?;
        source
            .run(format!(
                "do $$ begin perform pg_advisory_xact_lock(hashtext('{name}')); if not exists (select from \
             pg_roles where rolname = 'trine') then create role trine superuser login password '{}'; \
             comment on role trine is '{name}'; elsif {ROLE_COMMENT} is distinct from '{name}' then \
             raise 'it has a role trine already: drop or rename it'; end if; end $$; {orders};
             select pg_create_physical_replication_slot('{slot}', true) where not exists (select from \
             pg_replication_slots where slot_name = '{slot}')",
                scram(&work.secrets()?.superuser_password)
            ))
            .await?;
        Ok(source)
    }

    async fn look(&mut self, work: &Move, node: &Node, witness: Witness) -> MoveResult {
        let mut source = self.prepare(work, node).await?;
        let (asked, name) = (Instant::now(), &node.name);
        let since = self.sample.as_ref().map_or("0/0", |(_, end)| end);
        let row = source.row(format!(
            "select pg_current_wal_flush_lsn(), (select (pg_current_wal_lsn() - restart_lsn)::bigint from \
             pg_replication_slots where slot_name = '{name}'), (select replay_lsn >= '{since}' from \
             pg_stat_replication where application_name = '{name}' and state <> 'backup' limit 1)")).await?;
        let (end, seen_ms) = (witness.end.max(offset(&row.text(0))), BootClock.wall_ms());
        // While the log arrives, the copy itself shows how far the source is.
        if row.bytes(2).is_none()
            || witness.has_run_unseen
            || seen_ms.abs_diff(witness.seen_ms) > SWITCH_MS / 10
        {
            Witness { end, seen_ms, has_run_unseen: false, ..witness }.save(work)?;
        }
        work.report(|report| {
            (report.obstacle, report.kept_bytes) =
                (Liveness::Running.obstacle().map(str::to_owned), row.number(1).ok())
        });
        if !node.has_copy() {
            work.has_burdened.set(true);
            self.sample = None;
            return copy(work, node, &mut source).await;
        }
        // Only a standby that streams would get the shutdown.
        work.report(|report| report.is_ready |= row.is_true(2));
        if row.is_true(2) || self.sample.is_none() {
            self.sample.replace((asked, row.text(0))).into_iter().for_each(|(time, _)| work.has_all_of(time));
        }
        let log = safe_fs::read_to_string(&node.log).unwrap_or_default();
        if row.is_true(2) || log.len() > MAX_LOG_BYTES {
            drop(fs::File::options().write(true).truncate(true).open(&node.log));
        } else if has_diverged(&log) || is_log_missing(&log) {
            return Err(stranded("the source no longer has the WAL that this node needs"));
        } else if let Some(error) = log
            .lines()
            .rfind(|line| line.contains("FATAL") || line.contains("PANIC"))
            .filter(|_| row.bytes(2).is_none())
        {
            return Err(MoveInError::failed(format!("its standby does not stream: {error}")));
        }
        self.session = Some(source);
        Ok(())
    }

    fn keep_running(&mut self, work: &Move, node: &Node) -> MoveResult {
        if self.standby.as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(None))) {
            return Ok(());
        }
        let (account, folder) = (&node.account, work.config.dir.join("run/move"));
        // What an earlier worker has left.
        drop(process_tree::kill_and_wait(
            std::slice::from_ref(&node.data),
            process_tree::ProcessFilter::Postgres,
            10 * POLL_INTERVAL,
        ));
        account.make_dir(&folder)?;
        for (path, text) in [
            (folder.join("empty"), ""),
            (folder.join("hba"), "local all all reject\n"),
            (node.data.join("standby.signal"), ""),
        ] {
            account.write(&path, text.as_bytes())?;
        }
        drop(safe_fs::remove(&node.data.join("postmaster.pid")));
        let mut command = node.command("postgres");
        command.arg("-D").arg(&node.data).args(SETTINGS.iter().flat_map(|setting| ["-c", setting]));
        for (key, name) in [
            ("config_file", "empty"),
            ("ident_file", "empty"),
            ("hba_file", "hba"),
            ("unix_socket_directories", ""),
        ] {
            command.arg(format!("--{key}={}", folder.join(name).display()));
        }
        // The source may get further subscriptions, and the copy must have room for their origins.
        let major = safe_fs::read_to_string(&node.data.join("PG_VERSION"))?;
        let has_own_limit = major.trim().parse().is_ok_and(|major: u32| major >= 18);
        let limit = if has_own_limit { "max_active_replication_origins" } else { "max_replication_slots" };
        command
            .arg(format!("--{limit}=1000"))
            .arg(format!("--primary_conninfo={}", node.url))
            .arg(format!("--primary_slot_name={}", node.name));
        let log = fs::File::options().create(true).append(true).open(&node.log);
        command
            .envs(work.source.environment())
            .stdout(Stdio::null())
            .stderr(log.map_err(|e| MoveInError::with_cause(node.log.display(), &e))?);
        self.standby =
            Some(command.spawn().map_err(|e| MoveInError::with_cause("can't start PostgreSQL", &e))?);
        Ok(())
    }

    async fn stop(&mut self) {
        if let Some(mut child) = self.standby.take() {
            let pid = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
            let _ = pid.map(|pid| kill_process(pid, Signal::INT));
            drop(child.wait().await);
        }
    }

    /// Whether a process of the standby has these words in its title.
    fn has_process(&self, words: [&str; 2]) -> bool {
        let Some(pid) = self.standby.as_ref().and_then(Child::id) else { return false };
        let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap_or_default();
        let mut titles =
            children.split_whitespace().filter_map(|child| process_tree::title(child.parse().ok()?));
        titles.any(|title| words.iter().all(|word| title.contains(word)))
    }
}

/// The statement that records how the source sorts text, so that only another order costs a check of the
/// indexes after the promotion.
async fn source_orders(work: &Move, source: &mut Session) -> MoveResult<String> {
    let (mut orders, mut outdated) = (BTreeMap::new(), Vec::new());
    for database in source.texts(DATABASES).await? {
        let mut session = work.source.open(Some(&database)).await?;
        for row in session.rows(used_collations(session.version / 10_000)).await? {
            let [_, name, order, is_current] = row.texts();
            match answer(session.row(order).await)? {
                Ok(order) if is_current != "f" => drop(orders.insert(name, order.text(0))),
                _ => outdated.push(name),
            }
        }
    }
    orders.retain(|name, _| !outdated.contains(name));
    Ok(record_foreign_data(orders))
}

/// On the first primary: makes what each cluster has, and the source may lack.
async fn complete_roles(work: &Move) -> MoveResult {
    let (mut target, hash) = (work.target()?.open(None).await?, scram(&work.secrets()?.app_password));
    target
        .run_generated(format!(
            "select 'create role app login password ''{hash}''' where to_regrole('app') is null"
        ))
        .await?;
    target
        .run("grant pg_read_all_settings, pg_stat_scan_tables to app; comment on role trine is null")
        .await?;
    target
        .run_generated(
            "select 'create database app owner app' where 'app' not in (select datname from pg_database)",
        )
        .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_is_a_number() {
        assert!(is_zero("0/0") && is_zero("0/00000000"));
        assert!(!is_zero("0/02000028") && !is_zero(""));
    }
}
