//! Finds what users have created or set that replication can do little about.
//!
//! Tables, events and accounts are the same on every node, so only the primary looks at them. Each node looks
//! at its own settings.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mysql_async::Row;
use mysql_async::prelude::FromValue;
use tokio::time::{sleep, timeout};
use trine_engine_core::common::replay_monitor::replay_finding;
use trine_engine_core::finding::{DIAGNOSIS_TIMEOUT, STATEMENT_TIMEOUT_S};
use trine_engine_core::{EngineError, Finding, SyncSetting};
use trine_protocol::Epoch;

use super::dialect::Dialect;
use super::dialect_info::{DialectInfo, SettingRules};
use super::lifecycle::accounts::revealing_grants;
use super::lifecycle::adopt::find_links;
use super::paths::own;
use super::session::{MysqlSession, column};
use super::settings::same_value;
use super::state::Mysql;
use super::variables::global;

/// The databases that do not belong to users.
pub(super) const SYSTEM_DATABASES: &str =
    "('trine', 'mysql', 'information_schema', 'performance_schema', 'sys')";

/// Settings that the running database shows in another form than they are written. They can't be changed
/// while the database runs.
const SHOWN_DIFFERENTLY: [&str; 2] = ["log_bin", "relay_log"];

/// How long a transaction is in the prepared state during a normal commit, at most.
const MAX_PREPARED_TIME: Duration = Duration::from_secs(1);

/// The role of this node, which decides what its settings must be.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct RoleSettings {
    /// The epoch that the node is the primary of.
    leading: Option<Epoch>,
    /// Whether its commits have to wait for a standby. `None`: this is being changed.
    waits: Option<bool>,
    /// Whether its receiver was set to acknowledge.
    acknowledges: bool,
}

/// A user's table.
#[derive(Debug)]
struct UserTable {
    name: String,
    engine: String,
    /// Whether a key tells each row from the others.
    keyed: bool,
}

impl Mysql {
    pub(super) async fn diagnose(&self) -> Result<Vec<Finding>, EngineError> {
        let diagnosis = async {
            // A new connection, because its time limits must not apply to other work.
            let mut session = self.new_session().await?;
            session.run("set a time limit for its statements", &limits(self.config.dialect)).await?;
            self.diagnose_with(&mut session).await
        };
        timeout(DIAGNOSIS_TIMEOUT, diagnosis).await.unwrap_or(Err(EngineError::Timeout("be examined")))
    }

    async fn diagnose_with(&self, session: &mut MysqlSession) -> Result<Vec<Finding>, EngineError> {
        let (role, variables) = loop {
            let before = self.role();
            let variables = global(session).await?;
            // Settings that were read during a change of roles say nothing.
            if self.role() == before {
                break (before, variables);
            }
        };
        let (tables, info) = (self.config.dialect.settings(), self.info());
        let mut found = settings_findings(tables, info, &variables, role);
        found.extend(self.changed_variables(&variables));
        found.extend(self.persisted_variables());
        if role.leading.is_some() {
            found.extend(table_findings(&user_tables(session).await?, self.config.dialect));
            found.extend(disabled_event_findings(disabled_events(session).await?));
            found.extend(self.outside_file_findings(session).await?);
            found.extend(self.foreign_acks_finding());
            found.extend(self.declined_acks_finding());
            let scheduler = variables.get("event_scheduler").is_some_and(|v| v == "ON");
            found.extend(stopped_scheduler_findings(if scheduler {
                Vec::new()
            } else {
                enabled_events(session).await?
            }));
            found.extend(prepared_findings(prepared_for_long(session).await?));
            found.extend(account_findings(&privileged_accounts(session).await?, self.config.dialect));
            found.extend(revealing_grants(session).await?);
            found.extend(refused_client_findings(self.client_login_error().await));
        } else {
            found.extend(replay_finding(self.inspections.last().and_then(|seen| seen.alarm)));
        }
        Ok(found)
    }

    /// Returns the finding for tables whose files are not in the data directory.
    async fn outside_file_findings(
        &self,
        session: &mut MysqlSession,
    ) -> Result<Option<Finding>, EngineError> {
        const ACTION: &str = "diagnosis for files outside the data directory";
        let files = match self.config.dialect.data_directory_format().outside_files {
            Some(asked) => {
                let files: Vec<[String; 1]> = columns(&session.rows(ACTION, asked).await?, ACTION)?;
                files.into_iter().flatten().collect()
            }
            None => {
                let data = self.paths.data.clone();
                // If a folder can't be read, for example because its database was just dropped, the other
                // findings still count.
                let found =
                    trine_engine_core::guard::blocking(move || find_links(&data)).await.unwrap_or_default();
                found.iter().filter(|f| !f.ends_with(own::LOGS)).map(|f| f.display().to_string()).collect()
            }
        };
        Ok(Finding::warning(
            "tables with files outside the data directory",
            files,
            "A standby creates its files at the same path. If this path is missing there, or belongs to \
             another node, a new copy of the data can fail.",
            "create a new table without data directory (create table … like), copy the rows (insert … \
             select), and rename it.",
        ))
    }

    fn role(&self) -> RoleSettings {
        let leading = self.leading();
        let acknowledges = self.receiver_proxy.try_lock().is_ok_and(|receiver_proxy| {
            receiver_proxy.as_ref().is_some_and(super::receiver_proxy::ReceiverProxy::acknowledges)
        });
        let running = self.running();
        let waits = running.sync.as_ref().filter(|_| running.settled).map(|rule| *rule != SyncSetting::Alone);
        RoleSettings { leading, waits, acknowledges }
    }
}

pub(super) fn limits(dialect: Dialect) -> String {
    let statements = match dialect {
        Dialect::MariaDb => format!("max_statement_time = {STATEMENT_TIMEOUT_S}"),
        Dialect::MySql => format!("max_execution_time = {}", STATEMENT_TIMEOUT_S * 1000),
    };
    format!("set session lock_wait_timeout = {STATEMENT_TIMEOUT_S}, {statements}")
}

/// Returns the first `N` columns of each row.
fn columns<T: FromValue, const N: usize>(
    rows: &[Row],
    action: &'static str,
) -> Result<Vec<[T; N]>, EngineError> {
    let one = |row: &Row| {
        let values: Vec<T> = (0..N).map_while(|at| column(row, at)).collect();
        values.try_into().map_err(|_| EngineError::Unreadable { action })
    };
    rows.iter().map(one).collect()
}

async fn user_tables(session: &mut MysqlSession) -> Result<Vec<UserTable>, EngineError> {
    const ACTION: &str = "list the tables";
    // The applier uses a unique key like a primary key, if its columns are never null.
    let keyed = format!(
        "select table_schema, table_name from information_schema.statistics \
         where non_unique = 0 and table_schema not in {SYSTEM_DATABASES} \
         group by table_schema, table_name, index_name having max(nullable = 'YES') = 0"
    );
    let keyed: Vec<[String; 2]> = columns(&session.rows(ACTION, &keyed).await?, ACTION)?;
    let keyed: BTreeSet<[String; 2]> = keyed.into_iter().collect();
    let all = format!(
        "select table_schema, table_name, engine from information_schema.tables where table_type in ('BASE \
         TABLE', 'SYSTEM VERSIONED') and engine is not null and table_schema not in {SYSTEM_DATABASES} order \
         by table_schema, table_name"
    );
    let all: Vec<[String; 3]> = columns(&session.rows(ACTION, &all).await?, ACTION)?;
    let table = |[schema, table, engine]: [String; 3]| {
        let name = format!("{schema}.{table}");
        UserTable { name, engine, keyed: keyed.contains(&[schema, table]) }
    };
    Ok(all.into_iter().map(table).collect())
}

async fn disabled_events(session: &mut MysqlSession) -> Result<Vec<String>, EngineError> {
    const ACTION: &str = "list the events";
    let events = "select concat(event_schema, '.', event_name) from information_schema.events \
         where status like '%SIDE_DISABLED' order by 1";
    let events: Vec<[String; 1]> = columns(&session.rows(ACTION, events).await?, ACTION)?;
    Ok(events.into_iter().flatten().collect())
}

async fn enabled_events(session: &mut MysqlSession) -> Result<Vec<String>, EngineError> {
    const ACTION: &str = "list the events";
    let events = "select concat(event_schema, '.', event_name) from information_schema.events \
         where status = 'ENABLED' order by 1";
    let events: Vec<[String; 1]> = columns(&session.rows(ACTION, events).await?, ACTION)?;
    Ok(events.into_iter().flatten().collect())
}

/// Returns transactions that were prepared (`xa prepare`), and for a while neither committed nor rolled back.
async fn prepared_for_long(session: &mut MysqlSession) -> Result<Vec<String>, EngineError> {
    let first = prepared(session).await?;
    if first.is_empty() {
        return Ok(first);
    }
    // The database does not say since when they are prepared, so it is asked twice.
    sleep(MAX_PREPARED_TIME).await;
    let still = prepared(session).await?;
    Ok(first.into_iter().filter(|id| still.contains(id)).collect())
}

async fn prepared(session: &mut MysqlSession) -> Result<Vec<String>, EngineError> {
    let rows = session.rows("list prepared transactions", "xa recover").await?;
    let bytes = rows.iter().filter_map(|row| column::<Vec<u8>>(row, "data"));
    Ok(bytes.map(|data| trine_platform::strip_os_error_codes(&String::from_utf8_lossy(&data))).collect())
}

/// Returns the accounts with a privilege that gets around `read_only`: the account, and the privilege.
async fn privileged_accounts(session: &mut MysqlSession) -> Result<Vec<[String; 2]>, EngineError> {
    const ACTION: &str = "list the accounts";
    // READ_ONLY ADMIN has had two spellings in MariaDB.
    let accounts = "select grantee, privilege_type from information_schema.user_privileges where \
        privilege_type in ('SUPER', 'READ_ONLY ADMIN', 'READ ONLY ADMIN', 'CONNECTION_ADMIN', \
        'SYSTEM_VARIABLES_ADMIN') order by 1, 2";
    columns(&session.rows(ACTION, accounts).await?, ACTION)
}

/// Returns a finding for each setting that no longer has the value that the cluster needs, because somebody
/// has changed it while the database runs.
fn settings_findings(
    tables: &SettingRules,
    info: &DialectInfo,
    now: &BTreeMap<String, String>,
    role: RoleSettings,
) -> Vec<Finding> {
    let leads = role.leading.is_some();
    let by_role = [
        (
            "read_only",
            (!leads).then_some("ON"),
            "a client could write to a standby, and its data would diverge",
        ),
        (
            "super_read_only",
            (!leads).then_some("ON"),
            "a client could write to a standby, and its data would diverge",
        ),
        (
            info.wait_setting,
            if leads { role.waits.map(|waits| if waits { "ON" } else { "OFF" }) } else { Some("OFF") },
            if leads {
                "the key sync.acks decides what commits wait for"
            } else {
                "the standby's applier would wait for other standbys"
            },
        ),
        (
            info.ack_setting,
            (!leads && role.acknowledges).then_some("ON"),
            "after its next reconnect this standby would acknowledge no commit",
        ),
        (
            info.compression_setting,
            Some("OFF"),
            "the agents can't read a compressed binlog, so this node would receive nothing as a standby",
        ),
    ];
    let is_by_role = |name: &str| by_role.iter().any(|(n, ..)| *n == name);
    let fixed =
        tables.fixed.iter().filter(|(name, ..)| !is_by_role(name) && !SHOWN_DIFFERENTLY.contains(name));
    let fixed = fixed.map(|&(name, must, why)| (name, Some(must), why));
    let differs = |(name, must, why): (&str, Option<&str>, &str)| {
        let (must, is) = (must?, now.get(name)?);
        if same_value(must, is) {
            return None;
        }
        Finding::urgent(
            "a setting was changed while the database runs",
            vec![name.to_owned()],
            &format!("It is {is}, and must be {must}: {why}."),
            &format!("set global {name} = {must}; trine sets it only when the database starts."),
        )
    };
    fixed.chain(by_role).filter_map(differs).collect()
}

fn table_findings(tables: &[UserTable], dialect: Dialect) -> Vec<Finding> {
    let names = |which: &dyn Fn(&UserTable) -> bool, engine: bool| -> Vec<String> {
        let name = |t: &UserTable| if engine { format!("{} ({})", t.name, t.engine) } else { t.name.clone() };
        tables.iter().filter(|t| which(t)).map(name).collect()
    };
    let keyless = Finding::warning(
        "tables without a primary key",
        names(&|t| !t.keyed, false),
        "For each changed row, a standby scans the whole table. It falls behind, and a failover waits until \
         it has applied all of its relay log.",
        "alter table … add primary key (…)",
    );
    let memory = Finding::warning(
        "tables in memory",
        names(&|t| t.engine == "MEMORY", false),
        "Their rows are lost when the databases of all nodes are down at once, and are in no backup.",
        "alter table … engine = InnoDB, if the rows must last.",
    );
    let copied = match dialect {
        Dialect::MariaDb => "",
        // MySQL's clone plugin copies only InnoDB tables.
        Dialect::MySql => " Writes to them wait during the last phase of each rebuild and base backup.",
    };
    let others = Finding::warning(
        "tables of other engines than InnoDB",
        names(&|t| !["InnoDB", "MEMORY"].contains(&t.engine.as_str()), true),
        &format!("Acknowledged changes may be missing or damaged in these tables after a crash.{copied}"),
        "alter table … engine = InnoDB",
    );
    [keyless, memory, others].into_iter().flatten().collect()
}

fn disabled_event_findings(disabled: Vec<String>) -> Option<Finding> {
    Finding::warning(
        "events that do not run",
        disabled,
        "They were changed or came due just before a failover or the target of a restore, so they may have \
         been disabled or have run. Or they were created with DISABLE ON SLAVE.",
        "alter event … enable, on the primary",
    )
}

fn stopped_scheduler_findings(events: Vec<String>) -> Option<Finding> {
    Finding::warning(
        "events that do not run",
        events,
        "The event scheduler is off.",
        "trine set engine.parameters.event_scheduler=ON",
    )
}

fn prepared_findings(transactions: Vec<String>) -> Option<Finding> {
    Finding::warning(
        "prepared transactions that nobody completes",
        transactions,
        "Their rows stay locked, even after a failover.",
        "let the program that prepared them complete them; or by hand: xa recover, then xa commit or xa \
         rollback.",
    )
}

fn refused_client_findings(refusal: Option<String>) -> Option<Finding> {
    Finding::warning(
        "clients can't log in as `trine endpoints` says",
        refusal.into_iter().collect(),
        "The password of the user app differs from app_password in secrets.toml, or the user may not log in.",
        "give the cluster the new password with `trine rotate password app --from FILE`; or: \
         alter user app identified by '…' account unlock",
    )
}

fn account_findings(rights: &[[String; 2]], dialect: Dialect) -> Option<Finding> {
    let mut accounts: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for [account, right] in rights {
        // Left out: trine's own accounts, and the database's internal accounts, which nobody can log in to.
        if !["'trine'@", "'trine_admin'@", "'trine_replication'@", "'mysql.", "'mariadb.sys'@"]
            .iter()
            .any(|own| account.starts_with(own))
        {
            accounts.entry(account).or_default().push(right);
        }
    }
    let places =
        accounts.into_iter().map(|(account, rights)| format!("{account} ({})", rights.join(", "))).collect();
    let why = match dialect {
        Dialect::MariaDb => {
            "They can write to a standby, so that its data diverges, or change settings that protect commits."
        }
        Dialect::MySql => {
            "They can make a standby accept writes, so that its data diverges, or change settings that \
             protect commits."
        }
    };
    Finding::note(
        "accounts that read_only does not stop",
        places,
        why,
        "revoke the privileges that they do not need.",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn as_written(dialect: Dialect) -> BTreeMap<String, String> {
        dialect
            .settings()
            .fixed
            .iter()
            .map(|(name, value, _)| ((*name).to_owned(), (*value).to_owned()))
            .collect()
    }

    const STANDBY: RoleSettings = RoleSettings { leading: None, waits: None, acknowledges: false };
    const PRIMARY: RoleSettings =
        RoleSettings { leading: Some(Epoch(4)), waits: Some(true), acknowledges: false };

    fn changed(dialect: Dialect, changes: &[(&str, &str)], role: RoleSettings) -> Vec<String> {
        let mut now = as_written(dialect);
        now.extend(changes.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
        let found = settings_findings(dialect.settings(), dialect.info(), &now, role);
        found.into_iter().flat_map(|f| f.places).collect()
    }

    #[test]
    fn settings_are_compared_with_what_the_role_needs() {
        for dialect in [Dialect::MariaDb, Dialect::MySql] {
            let info = dialect.info();
            assert!(changed(dialect, &[("log_bin", "ON")], STANDBY).is_empty());
            assert_eq!(changed(dialect, &[("sync_binlog", "0")], STANDBY), ["sync_binlog"]);
            assert_eq!(changed(dialect, &[("read_only", "OFF")], STANDBY), ["read_only"]);
            assert_eq!(changed(dialect, &[(info.wait_setting, "ON")], STANDBY), [info.wait_setting]);
            let open = [("read_only", "OFF"), ("super_read_only", "OFF"), (info.wait_setting, "ON")];
            assert!(changed(dialect, &open, PRIMARY).is_empty());
            assert_eq!(changed(dialect, &[(info.wait_setting, "OFF")], PRIMARY), [info.wait_setting]);
            let changing = RoleSettings { waits: None, ..PRIMARY };
            assert!(changed(dialect, &[], changing).is_empty(), "a rule that is being changed says nothing");
            let acknowledges = RoleSettings { acknowledges: true, ..STANDBY };
            assert_eq!(changed(dialect, &[], acknowledges), [info.ack_setting]);
            let compressed = [(info.compression_setting, "ON")];
            assert_eq!(changed(dialect, &compressed, STANDBY), [info.compression_setting]);
        }
    }

    fn table(name: &str, engine: &str, keyed: bool) -> UserTable {
        UserTable { name: name.into(), engine: engine.into(), keyed }
    }

    #[test]
    fn tables_are_reported_by_what_is_wrong_with_them() {
        let tables = [
            table("app.good", "InnoDB", true),
            table("app.keyless", "InnoDB", false),
            table("app.gone", "MEMORY", true),
            table("app.old", "MyISAM", false),
        ];
        let found = table_findings(&tables, Dialect::MySql);
        let places: Vec<Vec<String>> = found.iter().map(|f| f.places.clone()).collect();
        assert_eq!(places, [vec!["app.keyless", "app.old"], vec!["app.gone"], vec!["app.old (MyISAM)"]]);
        assert!(table_findings(&tables[..1], Dialect::MariaDb).is_empty());
    }

    #[test]
    fn own_accounts_are_no_finding() {
        let right = |account: &str, right: &str| [account.to_owned(), right.to_owned()];
        let own = ["'trine'@'localhost'", "'trine_admin'@'localhost'", "'mysql.session'@'localhost'"];
        assert_eq!(account_findings(&own.map(|account| right(account, "SUPER")), Dialect::MySql), None);
        let theirs = [right("'dba'@'%'", "CONNECTION_ADMIN"), right("'dba'@'%'", "SUPER")];
        let found = account_findings(&theirs, Dialect::MySql).unwrap();
        assert_eq!(found.places, ["'dba'@'%' (CONNECTION_ADMIN, SUPER)"]);
    }
}
