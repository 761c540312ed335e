//! Moves a PostgreSQL of the same version in. Each node runs a plain standby of it on its own copy, which
//! nobody can log in to. When the source has shut down, the copies are those of a stopped cluster.
//!
//! A standby can't create roles, so the agents' role is made on the source.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};
use trine_engine::postgres::{DEFAULTS_FILE, LOCALE, has_diverged, is_log_missing};
use trine_engine_core::EngineError;
use trine_engine_core::common::account::Account;
use trine_engine_core::common::files::remove_tree;
use trine_engine_core::common::password_hash::scram;
use trine_engine_core::common::{safe_fs, tool};
use trine_engine_core::guard::process_tree;
use trine_protocol::{Epoch, Position, SiteStage};

use super::worker::{Move, ask, literal, now_ms, output, postgres_programs};
use crate::create::{io_failure, rename_durably};
use crate::examine::{Server, with_parameter};
use crate::failure::{CliResult, Failure};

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
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The log is looked at up to this size, and begins anew then.
const MAX_LOG_BYTES: usize = 1 << 20;

/// Why streaming would not do, as the end of a sentence.
pub(super) fn obstacle(source: &Server, bin_dir: Option<&Path>) -> CliResult<Option<String>> {
    let (major, _) = postgres_programs(bin_dir, Path::new(""))?;
    let library = output(std::process::Command::new("getconf").arg("GNU_LIBC_VERSION")).unwrap_or_default();
    let checks = format!(
        "select format('it has version %s, and the nodes {major}', v) from (select \
         current_setting('server_version_num')::int / 10000 v) x where v <> {major};
         select 'its user is no superuser' where current_setting('is_superuser') = 'off';
         select 'it has tablespaces' from pg_tablespace where pg_tablespace_location(oid) <> '' and \
         current_setting('is_superuser') = 'on';
         select format('it sorts texts with version %s of the C library, \
         and this machine has another', v) from \
         (select to_jsonb(c) ->> 'collversion' v from pg_collation c where collprovider = 'c' union select \
         to_jsonb(d) ->> 'datcollversion' from pg_database d where to_jsonb(d) ->> 'datlocprovider' = 'c') x \
         where 'glibc ' || v <> {} and exists (select from pg_database where datcollate !~ \
         '^(C|POSIX)([.]|$)')",
        literal(library.trim())
    );
    Ok(ask(source, None, &checks)?.into_iter().next())
}

fn failed(error: EngineError) -> Failure {
    Failure::failed(error.chain())
}

#[derive(Default)]
pub(super) struct Streaming {
    standby: Option<Child>,
    /// A time, and where the source's log has ended then.
    sample: Option<(u64, String)>,
    /// Where the replay has ended at the last try of a promotion.
    replayed: Option<(u64, String)>,
}

/// What stays the same in a round.
struct Node {
    account: Account,
    programs: PathBuf,
    data: PathBuf,
    /// The name of this node's slot and connections.
    name: String,
    url: String,
    log: PathBuf,
}

impl Node {
    fn of(work: &Move) -> CliResult<Self> {
        let config = &work.config;
        let name = format!("{}_{}", work.name, config.node.as_str().replace('-', "_"));
        Ok(Self {
            account: Account::find(config.engine.user.as_deref(), Some("postgres"), "engine.user")
                .map_err(failed)?,
            programs: config.engine.bin_dir.clone().unwrap_or_default(),
            data: config.data_dir(),
            url: with_parameter(&work.source.only_primary().url(None), "application_name", &name),
            name,
            log: config.dir.join("log/standby.log"),
        })
    }

    /// A program that runs as the database's user.
    fn command(&self, name: &str) -> Command {
        let mut command = Command::new(self.programs.join(name));
        tool::configure_command(&mut command, &self.account);
        command.current_dir("/").stdin(Stdio::null());
        command
    }
}

impl Streaming {
    pub(super) async fn round(&mut self, work: &mut Move) -> CliResult {
        let node = Node::of(work)?;
        // Of several hosts, only the primary counts.
        let source = work.source.only_primary();
        match work.site.stage {
            SiteStage::Leading => return complete_roles(work),
            SiteStage::Cancelled => return clean_up(work, &source),
            SiteStage::Promoting => return self.promote(work, &node, &source).await,
            _ => {}
        }
        let (asked_ms, name) = (now_ms(), &node.name);
        let since = self.sample.as_ref().map_or("0/0", |(_, end)| end);
        let seen = ask(
            &source,
            None,
            &format!(
                "{}; select pg_current_wal_lsn(), (select (pg_current_wal_lsn() - restart_lsn)::bigint from \
             pg_replication_slots where slot_name = '{name}'), (select replay_lsn >= '{since}' from \
             pg_stat_replication where application_name = '{name}' and state <> 'backup' limit 1)",
                prepare(work, name)?
            ),
        );
        work.report.obstacle = seen.is_ok().then(|| {
            "the source still runs as a primary: stop its writers, and shut it down cleanly".to_owned()
        });
        if !node.data.join("PG_VERSION").exists() {
            seen?;
            return copy(work, &node, &source).await;
        }
        (work.report.is_ready, work.report.progress) = (true, None);
        self.keep_running(work, &node)?;
        let seen = seen?.pop().unwrap_or_default();
        let mut fields = seen.split('|');
        let (end, kept, has_sample) = (fields.next(), fields.next(), fields.next());
        work.report.kept_bytes = kept.and_then(|bytes| bytes.parse().ok());
        if has_sample == Some("t") || self.sample.is_none() {
            let earlier = self.sample.replace((asked_ms, end.unwrap_or_default().to_owned()));
            work.report.fresh_ms = earlier.map(|(ms, _)| ms);
        }
        let log = safe_fs::read_to_string(&node.log).unwrap_or_default();
        if has_sample == Some("t") || log.len() > MAX_LOG_BYTES {
            drop(fs::File::options().write(true).truncate(true).open(&node.log));
            return Ok(());
        }
        // Only the source has commits, so this copy has nothing of its own.
        if has_diverged(&log) || is_log_missing(&log) {
            self.stop().await;
            work.show_copy("the source no longer has the log of this copy, so it is made anew".to_owned());
            let old = fresh_folder(&node);
            remove_tree(&old).map_err(failed)?;
            rename_durably(&node.data, &old).map_err(|e| io_failure("remove", &node.data, &e))?;
            return ask(&source, None, &format!("select pg_drop_replication_slot('{name}')")).map(drop);
        }
        let error = log.lines().rfind(|line| line.contains("FATAL")).filter(|_| has_sample == Some(""));
        error.map_or(Ok(()), |error| Err(Failure::failed(format!("its standby does not stream: {error}"))))
    }

    fn keep_running(&mut self, work: &Move, node: &Node) -> CliResult {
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
        account.make_dir(&folder).map_err(failed)?;
        for (path, text) in [
            (folder.join("empty"), ""),
            (folder.join("hba"), "local all all reject\n"),
            (node.data.join("standby.signal"), ""),
        ] {
            account.write(&path, text.as_bytes()).map_err(failed)?;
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
        command
            .arg(format!("--primary_conninfo={}", node.url))
            .arg(format!("--primary_slot_name={}", node.name));
        let log = fs::File::options().create(true).append(true).open(&node.log);
        command
            .envs(work.source.environment())
            .stdout(Stdio::null())
            .stderr(log.map_err(|e| io_failure("write", &node.log, &e))?);
        self.standby = Some(command.spawn().map_err(|e| Failure::with_cause("can't start PostgreSQL", &e))?);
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

    async fn promote(&mut self, work: &mut Move, node: &Node, source: &Server) -> CliResult {
        if !node.data.join("PG_VERSION").exists() {
            return Ok(());
        }
        if !work.site.is_forced {
            if source.rows(None, "select").is_ok() {
                return Err(Failure::failed("the source runs as a primary again"));
            }
            // A source that shuts down admits nobody, but has yet to send its last checkpoint.
            if self.has_process(["walreceiver", "streaming"]) {
                return Ok(());
            }
        }
        self.stop().await;
        let control = output(node.command("pg_controldata").arg(&node.data).as_std_mut())?;
        let field =
            |name: &str| control.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default().trim();
        let (checkpoint, timeline) =
            (field("Latest checkpoint location:"), field("Latest checkpoint's TimeLineID:"));
        let mut dump = node.command("pg_waldump");
        dump.args(["-n2", "-s", checkpoint, "-t", timeline, "-p"]).arg(node.data.join("pg_wal"));
        let records =
            dump.output().await.map_err(|e| Failure::with_cause("can't start pg_waldump", &e))?.stdout;
        let records = String::from_utf8_lossy(&records);
        let is_consistent = field("Backup start location:") == "0/0";
        let is_final = records.lines().count() == 1 && records.contains("CHECKPOINT_SHUTDOWN");
        if is_consistent && (is_final || work.site.is_forced) {
            let half = |text: &str| u64::from_str_radix(text, 16).unwrap_or(0);
            let offset = checkpoint.split_once('/').map_or(0, |(high, low)| half(high) << 32 | half(low));
            work.reach(Position { epoch: Epoch(timeline.parse().unwrap_or(0)), offset });
            return Ok(());
        }
        // The replay may not have come to the end yet.
        let replayed = (work.site.term, field("Minimum recovery ending location:").to_owned());
        if self.replayed.replace(replayed.clone()) == Some(replayed) {
            // Other nodes may have been connected at the end.
            work.report.is_ready = false;
            sleep(3 * POLL_INTERVAL).await;
            return Err(Failure::failed(
                "the log does not end with the source's shutdown: start the source, wait until the lag is \
                 small, and \
                 shut it down cleanly",
            ));
        }
        self.keep_running(work, node)?;
        sleep(2 * POLL_INTERVAL).await;
        Ok(())
    }
}

/// The statement that gives the source the agents' role and this node's slot.
fn prepare(work: &Move, slot: &str) -> CliResult<String> {
    let (name, hash) = (&work.name, scram(&work.secrets()?.superuser_password));
    Ok(format!(
        "set log_statement = none; set log_min_error_statement = panic; do $$ begin \
         if to_regrole('trine') is null then create role trine superuser login password '{hash}'; \
         comment on role trine is '{name}'; \
         elsif shobj_description(to_regrole('trine'), 'pg_authid') is distinct from '{name}' then \
         raise 'it has a role trine already: drop or rename it'; end if; end $$; \
         do $$ begin if not exists (select from pg_replication_slots where slot_name = '{slot}') then \
         perform pg_create_physical_replication_slot('{slot}', true); end if; end $$"
    ))
}

fn fresh_folder(node: &Node) -> PathBuf {
    node.data.with_extension("move")
}

async fn copy(work: &mut Move, node: &Node, source: &Server) -> CliResult {
    let fresh = fresh_folder(node);
    remove_tree(&fresh).and_then(|()| node.account.make_dir(&fresh)).map_err(failed)?;
    drop(fs::remove_file(&node.log));
    let mut command = node.command("pg_basebackup");
    command.arg("-D").arg(&fresh).args([
        "-d",
        &node.url,
        "-S",
        &node.name,
        "-Xstream",
        "-cfast",
        "-w",
        "--no-manifest",
    ]);
    let mut copying = std::pin::pin!(command.envs(work.source.environment()).output());
    let asked = format!(
        "select pg_size_pretty(backup_streamed) || ' of ' || pg_size_pretty(backup_total) from \
         pg_stat_progress_basebackup join pg_stat_activity using (pid) where application_name = '{}'",
        node.name
    );
    let ended = loop {
        match timeout(POLL_INTERVAL, &mut copying).await {
            Ok(ended) => break ended.map_err(|e| Failure::with_cause("can't start pg_basebackup", &e))?,
            Err(_) => {
                let done = source.rows(None, &asked).unwrap_or_default().concat();
                work.show_copy(format!("{} copies the source: {done}", work.config.node));
            }
        }
    };
    if !ended.status.success() {
        return Err(Failure::failed(format!(
            "can't copy the source: {}",
            String::from_utf8_lossy(&ended.stderr).trim()
        )));
    }
    // The source's configuration may be outside its data directory.
    let asked = format!(
        "select format('%s = %L', name, reset_val) from pg_settings where lower(name) = any \
         ('{{{},wal_level}}')",
        LOCALE.join(",")
    );
    let defaults = ask(source, None, &asked)?.join("\n") + "\n";
    node.account.write(&fresh.join(DEFAULTS_FILE), defaults.as_bytes()).map_err(failed)?;
    rename_durably(&fresh, &node.data).map_err(|e| io_failure("create", &node.data, &e))
}

/// On the first primary: makes what each cluster has, and the source may lack.
fn complete_roles(work: &mut Move) -> CliResult {
    let statements = format!(
        "select format('create role app login password %L', '{}') where to_regrole('app') is null \\gexec
         grant pg_read_all_settings, pg_stat_scan_tables to app; comment on role trine is null;
         select 'create database app owner app' \
         where not exists (select from pg_database where datname = 'app') \\gexec",
        scram(&work.secrets()?.app_password)
    );
    work.target()?.rows(None, &statements).map_err(Failure::failed)?;
    work.end();
    Ok(())
}

/// Any node cleans up for all, so a lost one leaves nothing either.
fn clean_up(work: &mut Move, source: &Server) -> CliResult {
    let name = &work.name;
    ask(
        source,
        None,
        &format!(
            "select pg_terminate_backend(pid) from pg_stat_replication where starts_with(application_name, \
         '{name}');
         select pg_drop_replication_slot(slot_name) from pg_replication_slots \
         where starts_with(slot_name, '{name}');
         select 'drop role trine' \
         where shobj_description(to_regrole('trine'), 'pg_authid') = '{name}' \\gexec"
        ),
    )?;
    work.end();
    Ok(())
}
