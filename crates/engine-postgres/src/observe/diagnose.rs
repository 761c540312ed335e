//! Finds objects and settings of users that replication can do little about.
//!
//! The content of the databases is the same on every node, so it is checked on the primary only. Settings,
//! replication slots and the archiver may differ on each node.

use std::collections::BTreeMap;

use tokio::time::timeout;
use tokio_postgres::Row;
use trine_engine_core::common::replay_monitor::replay_finding;
use trine_engine_core::finding::{DIAGNOSIS_TIMEOUT, STATEMENT_TIMEOUT_S};
use trine_engine_core::{EngineError, Finding, Versions};

use crate::Postgres;
use crate::backup::altered;
use crate::config::{FIXED, LiveSettings, sync_names};
use crate::session::PgSession;
use crate::standby_names::StandbyNameSuffix;

/// The value of `synchronous_commit` that `ALTER SYSTEM` has written. This reads the settings file, because
/// the agent's own session has another value.
const BY_ALTER_SYSTEM: &str = "select setting from pg_file_settings \
    where lower(name) = 'synchronous_commit' and sourcefile like '%/postgresql.auto.conf'";

/// The values of `synchronous_commit` that are set for roles and databases. The agent's role is left out,
/// because its sessions set the value themselves.
const BY_ROLE: &str = "select d.datname::text, r.rolname::text, substr(c.setting, strpos(c.setting, '=') + \
    1) from pg_db_role_setting s left join pg_database d on d.oid = s.setdatabase left join pg_roles r on \
    r.oid = s.setrole cross join unnest(s.setconfig) as c(setting) where c.setting like \
    'synchronous\\_commit=%' and r.rolname is distinct from 'trine' order by 1, 2";

/// The users' replication slots. The physical slots of the cluster's members are left out, and so are the
/// logical slots of a primary, which have their own finding.
const USER_SLOTS: &str = "select case slot_type when 'logical' then format('%s (database %s)', slot_name, \
    database) else format('%s (physical)', slot_name) end, slot_name::text from pg_replication_slots where \
    not temporary and case slot_type when 'logical' then pg_is_in_recovery() else slot_name !~ '^trine_' end \
    order by 1";

const OLD_PREPARED: &str = "select format('%s (%s in %s)', gid, owner, database) from pg_prepared_xacts \
    where prepared < now() - interval '1 hour' order by 1";

/// Other roles may be meant to expire, as those of a secret manager are.
const EXPIRING: &str = "select format('%s (%s)', rolname, rolvaliduntil) from pg_roles r where rolcanlogin \
    and rolvaliduntil between now() - interval '7 days' and now() + interval '14 days' \
    and exists (select from pg_database where datdba = r.oid) order by 1";

/// Settings in a file that take effect only after a restart. PostgreSQL keeps the flag of a setting that was
/// added to a file and removed again.
const PENDING: &str = "select name from pg_settings where pending_restart \
    and (setting <> boot_val or name in (select name from pg_file_settings)) order by 1";

/// What the user's archive of the log lacks. A standby archives only with `archive_mode = always`.
const ARCHIVE: &str = "select coalesce(last_failed_wal, ''), \
    coalesce(last_failed_time > coalesce(last_archived_time, '-infinity'), false), \
    (select count(*) from pg_ls_archive_statusdir() where name like '%.ready'), \
    current_setting('archive_command') = '' and coalesce(current_setting('archive_library', true), '') = '' \
    from pg_stat_archiver where current_setting('archive_mode') = 'always' \
    or current_setting('archive_mode') = 'on' and not pg_is_in_recovery()";

/// A rewind replays the log from the beginning of a checkpoint, which is up to `max_wal_size` back.
const SHORT_LOG: &str = "select format('max_slot_wal_keep_size = %s, max_wal_size = %s', kept, written) \
    from current_setting('max_slot_wal_keep_size') kept, current_setting('max_wal_size') written \
    where pg_size_bytes(kept) < 2 * pg_size_bytes(written)";

impl Postgres {
    pub(crate) async fn diagnose(&self) -> Result<Vec<Finding>, EngineError> {
        timeout(DIAGNOSIS_TIMEOUT, self.diagnose_now())
            .await
            .unwrap_or(Err(EngineError::Timeout("be examined")))
    }

    async fn diagnose_now(&self) -> Result<Vec<Finding>, EngineError> {
        let pid = self.database_pid()?;
        let session = self.limited_session("postgres").await?;
        let (live, leads, now) = loop {
            let before = self.live();
            let leads = self.primary_state(&session).await?.is_some();
            let now = settings(&session).await?;
            // If the sync rule has changed meanwhile, the values can't be compared, and are read again.
            if self.live() == before {
                break (before, leads, now);
            }
        };
        let mut found = settings_findings(FIXED, &now);
        found.extend(pending_findings(texts(&session, PENDING).await?));
        found.extend(altered_findings(altered::read(&self.paths.data)?.into_keys().collect()));
        found.extend(Finding::warning(
            "too little WAL is retained for the other nodes",
            texts(&session, SHORT_LOG).await?,
            "After a failover under load, the former primary may need a full rebuild.",
            "set max_slot_wal_keep_size to at least twice max_wal_size.",
        ));
        found.extend(self.tablespace_findings()?);
        found.extend(self.extension_finding());
        found.extend(archive_findings(&query(&session, ARCHIVE).await?));
        found.extend(unarchived_findings(self.unarchived_files()?.into_iter().collect()));
        let by_file = texts(&session, BY_ALTER_SYSTEM).await?;
        let mut by: Vec<_> = by_file.into_iter().map(|value| ("ALTER SYSTEM".to_owned(), value)).collect();
        if leads {
            found.extend(rule_findings(&live, &now, &self.name_suffix));
            found.extend(unauthorized_findings(self.unauthorized_receivers()));
            let rows = query(&session, BY_ROLE).await?;
            by.extend(rows.iter().map(|r| (describe_scope(r.get(0), r.get(1)), r.get(2))));
            found.extend(commit_findings(&by));
            found.extend(slot_findings(texts(&session, USER_SLOTS).await?));
            found.extend(self.logical_slot_finding(&session).await?);
            found.extend(prepared_findings(texts(&session, OLD_PREPARED).await?));
            found.extend(Finding::urgent(
                "the password of a database's owner expires",
                texts(&session, EXPIRING).await?,
                "From this time on, its logins fail.",
                "alter role … valid until 'infinity'",
            ));
            found.extend(self.role_findings(&session).await?);
            found.extend(self.unlogged_finding().await?);
        } else {
            found.extend(commit_findings(&by));
            let (slots, copies) = (query(&session, USER_SLOTS).await?, self.copied_slots()?);
            let own = slots.iter().filter(|row| !copies.contains(row.get::<_, &str>(1)));
            found.extend(standby_slot_findings(own.map(|row| row.get(0)).collect()));
            found.extend(replay_finding(self.inspections.last().and_then(|seen| seen.alarm)));
        }
        if self.database_pid()? != pid {
            return Err(EngineError::NotRunning);
        }
        Ok(found)
    }

    pub(crate) async fn versions(&self) -> Result<Versions, EngineError> {
        let session = self.limited_session("postgres").await?;
        let row = session
            .client
            .query_one("show server_version", &[])
            .await
            .map_err(EngineError::sql("report its version"))?;
        Ok(Versions { database: row.get(0) })
    }

    /// Opens a new session, so that its time limits affect nothing else.
    pub(super) async fn limited_session(&self, database: &str) -> Result<PgSession, EngineError> {
        let session = self.new_session_in(database).await?;
        session
            .run(
                "set a time limit for its statements",
                &format!("set statement_timeout = '{STATEMENT_TIMEOUT_S}s'; set lock_timeout = '2s'"),
            )
            .await?;
        Ok(session)
    }
}

async fn query(session: &PgSession, statement: &str) -> Result<Vec<Row>, EngineError> {
    session.client.query(statement, &[]).await.map_err(EngineError::sql("be examined"))
}

async fn texts(session: &PgSession, statement: &str) -> Result<Vec<String>, EngineError> {
    Ok(query(session, statement).await?.iter().map(|row| row.get(0)).collect())
}

async fn settings(session: &PgSession) -> Result<BTreeMap<String, String>, EngineError> {
    let rows = query(session, "select name, current_setting(name) from pg_settings").await?;
    Ok(rows.iter().filter_map(|row| Some((row.get(0), row.get::<_, Option<String>>(1)?))).collect())
}

/// Describes the role and the database for which a row of `pg_db_role_setting` applies.
fn describe_scope(database: Option<&str>, role: Option<&str>) -> String {
    match (database, role) {
        (None, None) => "every role".into(),
        (None, Some(role)) => format!("role {role}"),
        (Some(database), None) => format!("database {database}"),
        (Some(database), Some(role)) => format!("role {role} in database {database}"),
    }
}

fn settings_findings(fixed: &[(&str, &str, &str)], now: &BTreeMap<String, String>) -> Vec<Finding> {
    let differs = |&(name, must, why): &(&str, &str, &str)| {
        let is = now.get(name).filter(|is| *is != must)?;
        Finding::urgent(
            "a setting was changed while the database runs",
            vec![name.to_owned()],
            &format!("It is {is}, and must be {must}: {why}."),
            &format!("alter system reset {name}; select pg_reload_conf()"),
        )
    };
    fixed.iter().filter_map(differs).collect()
}

fn altered_findings(settings: Vec<String>) -> Option<Finding> {
    Finding::note(
        "settings that were changed by ALTER SYSTEM",
        settings,
        "They apply only on this node, and hide the cluster's values. After a failover clients get the other \
         node's settings.",
        "to keep one: `trine set engine.parameters.NAME=VALUE`. To drop one, on this node: alter system \
         reset NAME; select pg_reload_conf()",
    )
}

fn pending_findings(settings: Vec<String>) -> Option<Finding> {
    Finding::note(
        "settings wait for a restart of the database",
        settings,
        "The latest values are not in effect yet.",
        "unless `trine status` shows a revision under way, \
         restart the agents one by one: those of the standbys first, the primary's after `trine switchover`.",
    )
}

fn rule_findings(
    live: &LiveSettings,
    now: &BTreeMap<String, String>,
    suffix: &StandbyNameSuffix,
) -> Option<Finding> {
    const NAME: &str = "synchronous_standby_names";
    let must = sync_names(&live.sync, suffix);
    let is = now.get(NAME).filter(|is| live.settled && **is != must)?;
    Finding::urgent(
        "a setting was changed while the database runs",
        vec![NAME.into()],
        &format!("It is {is:?}, and must be {must:?}: the key sync.acks decides what commits wait for."),
        &format!("alter system reset {NAME}; select pg_reload_conf()"),
    )
}

fn unauthorized_findings(receivers: Vec<String>) -> Option<Finding> {
    Finding::warning(
        "a client receives WAL under the name of a standby",
        receivers,
        "Commits that only this client has acknowledged are on no standby, and can be lost with the primary.",
        "give the tool its own application_name, or revoke the role's REPLICATION attribute (alter role … \
         noreplication).",
    )
}

/// Findings about `synchronous_commit`. `by` lists where a value is set, and the value.
fn commit_findings(by: &[(String, String)]) -> Vec<Finding> {
    let at = |values: &[&str]| -> Vec<String> {
        let those = by.iter().filter(|(_, value)| values.contains(&value.to_ascii_lowercase().as_str()));
        those.map(|(scope, value)| format!("{scope} (synchronous_commit = {value})")).collect()
    };
    let remedy = "alter role … reset synchronous_commit; likewise alter database, alter system";
    let off = Finding::warning(
        "commits that wait for no standby",
        at(&["off", "false", "no", "0"]),
        "These sessions can lose their commits of the last 0.6 s, and all others wait for the standbys.",
        remedy,
    );
    let lowered = Finding::note(
        "commits whose wait slows all sessions",
        at(&["local", "remote_write"]),
        "While these sessions work, each answer of the primary waits for the standbys.",
        remedy,
    );
    off.into_iter().chain(lowered).collect()
}

fn slot_findings(slots: Vec<String>) -> Option<Finding> {
    Finding::note(
        "replication slots of users",
        slots,
        "They exist only on this primary: after a failover or switchover their clients find no slot.",
        "create them again on the new primary. An archive with a gap needs a new base backup.",
    )
}

fn standby_slot_findings(slots: Vec<String>) -> Option<Finding> {
    Finding::note(
        "replication slots of users on a standby",
        slots,
        "The standby retains WAL until their clients have read it. A rewind or a rebuild removes them.",
        "drop the slots that nobody uses: select pg_drop_replication_slot('…')",
    )
}

fn unarchived_findings(files: Vec<String>) -> Option<Finding> {
    Finding::warning(
        "the WAL of a former primary waits in unarchived/",
        files,
        "The archive may lack these files. A restore ends at the first file that is missing.",
        "make archive_command work on this node. The agent then archives the files, and removes them. If \
         you have switched archiving off, copy the files to the archive if you need them, and delete them.",
    )
}

/// Returns the finding for what [`ARCHIVE`] has answered: the file that failed last, whether the archiving
/// fails now, the number of files that wait, and whether there is no command.
fn archive_finding(file: &str, fails: bool, waiting: i64, is_unset: bool) -> Option<Finding> {
    let place = match (is_unset, fails) {
        (true, _) => format!("archive_mode is on, but there is no archive_command ({waiting} files wait)"),
        (false, true) => format!("archive_command fails for {file} ({waiting} files wait)"),
        (false, false) => return None,
    };
    Finding::urgent(
        "WAL is not being archived",
        vec![place],
        "WAL is retained until it is archived, and fills the disk. A restore ends where the archive ends.",
        "see the messages of the command in log/database.log.",
    )
}

fn archive_findings(rows: &[Row]) -> Option<Finding> {
    let row = rows.first()?;
    archive_finding(row.get(0), row.get(1), row.get(2), row.get(3))
}

fn prepared_findings(transactions: Vec<String>) -> Option<Finding> {
    Finding::urgent(
        "prepared transactions older than an hour",
        transactions,
        "They keep their locks, even after a failover, and vacuum can't remove dead rows.",
        "commit prepared '…' or rollback prepared '…'",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_commits_wait_for_is_reported_by_where_it_is_set() {
        let by = [("role app", "off"), ("database d", "local"), ("role r", "remote_write"), ("role s", "on")];
        let by = by.map(|(scope, value)| (scope.to_owned(), value.to_owned()));
        let found = commit_findings(&by);
        let places: Vec<Vec<String>> = found.iter().map(|f| f.places.clone()).collect();
        let expected = [
            vec!["role app (synchronous_commit = off)"],
            vec!["database d (synchronous_commit = local)", "role r (synchronous_commit = remote_write)"],
        ];
        assert_eq!(places, expected);
        assert!(commit_findings(&by[3..]).is_empty());
    }

    #[test]
    fn an_archive_that_gets_nothing_is_reported() {
        assert_eq!(archive_finding("", false, 0, false), None);
        assert_eq!(archive_finding("0001", false, 3, false), None, "an old failure is over");
        let places = |found: Option<Finding>| found.unwrap().places;
        assert_eq!(
            places(archive_finding("0001", true, 3, false)),
            ["archive_command fails for 0001 (3 files wait)"]
        );
        assert_eq!(
            places(archive_finding("", false, 2, true)),
            ["archive_mode is on, but there is no archive_command (2 files wait)"]
        );
    }

    #[test]
    fn old_prepared_transactions_are_a_warning() {
        assert_eq!(prepared_findings(Vec::new()), None);
        let found = prepared_findings(vec!["t1 (app in app)".to_owned()]).unwrap();
        assert_eq!((found.severity, found.places.len()), (trine_engine_core::Severity::Warning, 1));
    }

    #[test]
    fn settings_are_compared_with_those_that_are_written() {
        let written = [("fsync", "on", "why"), ("unknown_here", "on", "why")];
        let now = |value: &str| BTreeMap::from([("fsync".to_owned(), value.to_owned())]);
        assert!(settings_findings(&written, &now("on")).is_empty());
        let found = settings_findings(&written, &now("off"));
        assert_eq!(found.len(), 1);
        assert_eq!(found[0].places, ["fsync"]);
    }

    #[test]
    fn a_rule_that_is_not_settled_says_nothing() {
        let now = BTreeMap::from([("synchronous_standby_names".to_owned(), String::new())]);
        let waits = LiveSettings::default();
        let suffix = StandbyNameSuffix::of("e1");
        assert!(rule_findings(&waits, &now, &suffix).is_some());
        assert!(rule_findings(&LiveSettings { settled: false, ..waits }, &now, &suffix).is_none());
    }

    #[test]
    fn roles_and_databases_are_named() {
        assert_eq!(describe_scope(None, Some("app")), "role app");
        assert_eq!(describe_scope(Some("d"), None), "database d");
        assert_eq!(describe_scope(Some("d"), Some("app")), "role app in database d");
    }
}
