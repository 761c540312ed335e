//! Restores a dump into MariaDB or MySQL.
//!
//! Dumps of MySQL switch off the binary log, so their data would stay on one node. The account that restores
//! them is not allowed to do that: the server refuses such statements in every form, and they are left out.

use std::collections::BTreeSet;
use std::io::BufRead;
use std::path::Path;

use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, Error, OptsBuilder};
use trine_config::EngineKind;
use trine_endpoint::mysql_words;
use trine_engine_core::common::quoting::mysql::quoted;
use trine_engine_mysql::Dialect;

use super::statements::{Statement, StatementReader};
use crate::error::{MoveInError, MoveResult};
use crate::mysql::unquoted;

/// The account that restores dumps. It owns the restored objects if the dump names no other owner. Therefore
/// it is kept, but nobody can log in with it.
const ACCOUNT: &str = "trine_import@localhost";

/// All rights except those for replication, other users' sessions and files on the machine.
const RIGHTS: &str = "select, insert, update, delete, create, drop, reload, process, references, index, \
    alter, show databases, create temporary tables, lock tables, execute, create view, show view, create \
    routine, alter routine, create user, event, trigger, create tablespace";

/// The databases of a dump that are left out, each with the reason. Every cluster has its own.
const OWN_DATABASES: [(&str, &str); 3] = [
    (
        "MYSQL",
        "the database mysql was left out: this cluster has its own accounts. --accounts-from copies those of \
         the old server",
    ),
    ("SYS", "the database sys was left out: it is a part of the server"),
    ("TRINE", "the database trine was left out: it describes the cluster that wrote the dump"),
];

/// The server's error codes for a missing right and for an unknown variable.
const SETTING_REFUSED: [u16; 2] = [1227, 1193];
/// The maximum length of a statement in messages, in characters.
const MAX_EXCERPT: usize = 60;
/// How many bytes of a statement are searched for the words that show its purpose.
const MAX_SCANNED_BYTES: usize = 4096;

/// The result of a restore.
#[derive(Debug, Default)]
struct RestoreSummary {
    statements: u64,
    /// The statements that were left out, with the reasons.
    left_out: Vec<String>,
}

async fn login(socket: &Path, user: &str, password: &str) -> Result<Conn, Error> {
    let options = OptsBuilder::default().socket(Some(socket.display().to_string())).prefer_socket(Some(true));
    Conn::new(options.user(Some(user)).pass(Some(password))).await
}

/// Restores the dump `from`.
pub(super) async fn import(
    kind: EngineKind,
    socket: &Path,
    password: &str,
    database: &str,
    from: impl BufRead,
    note: fn(&str),
) -> MoveResult<String> {
    let failed = |doing: &'static str| move |e: Error| MoveInError::with_cause(doing, &e);
    let mut root = login(socket, "trine", password).await.map_err(failed("can't log in to the database"))?;
    let own = format!("{:032x}", rand::random::<u128>());
    for statement in account_statements(kind, &own) {
        root.query_drop(statement).await.map_err(failed("can't create the account that restores dumps"))?;
    }
    if kind == EngineKind::MySql {
        // The dump may contain objects whose definer has this right.
        let right = root.query_drop(format!("grant system_user on *.* to {ACCOUNT}")).await;
        right.map_err(failed("can't create the account that restores dumps"))?;
        // The right `set_any_definer` exists since MySQL 8.2.
        let new = format!("grant set_any_definer, allow_nonexistent_definer on *.* to {ACCOUNT}");
        if root.query_drop(new).await.is_err() {
            let old = format!("grant set_user_id on *.* to {ACCOUNT}");
            root.query_drop(old).await.map_err(failed("can't create the account that restores dumps"))?;
        }
    }
    let session = login(socket, "trine_import", &own).await;
    // The lock prevents new logins, but does not end the open session.
    let locked = root.query_drop(format!("alter user {ACCOUNT} account lock")).await;
    locked.map_err(failed("can't lock the account that restores dumps"))?;
    let mut session = session.map_err(failed("can't log in to restore"))?;
    let used = session.query_drop(format!("use {}", quoted(database))).await;
    used.map_err(failed("can't use the target database"))?;
    let done = restore(&mut session, from).await?;
    for line in &done.left_out {
        note(line);
    }
    for definer in missing_definers(&mut root).await.map_err(failed("can't check the restored objects"))? {
        note(&format!(
            "there is no user {definer}: the views, routines, triggers and events of this user do not run. \
             Create the user, with the privileges that they need"
        ));
    }
    Ok(format!("{} statements were restored", done.statements))
}

fn account_statements(kind: EngineKind, password: &str) -> Vec<String> {
    let (dialect, more) = match kind {
        EngineKind::MySql => (Dialect::MySql, ""),
        _ => (Dialect::MariaDb, ", set user, delete history"),
    };
    let mut all = dialect.password_statements(ACCOUNT, password);
    all.push(format!("alter user {ACCOUNT} password expire never account unlock"));
    all.push(format!("grant {RIGHTS}{more} on *.* to {ACCOUNT} with grant option"));
    all
}

async fn restore(session: &mut Conn, from: impl BufRead) -> MoveResult<RestoreSummary> {
    let mut statements = StatementReader::new(from);
    let mut done = RestoreSummary::default();
    let mut in_own = false;
    while let Some(statement) =
        statements.next().map_err(|e| MoveInError::with_cause("can't read the dump", &e))?
    {
        let Statement { line, text } = &statement;
        let words = words(text);
        let is_left_out = match named_database(&words) {
            Some(name) => {
                let why = OWN_DATABASES.iter().find(|(own, _)| *own == name).map(|(_, why)| *why);
                if words.first().is_some_and(|first| first == "USE") {
                    in_own = why.is_some();
                    // A dump with views visits each database twice.
                    let why = why.filter(|why| !done.left_out.iter().any(|said| said.ends_with(why)));
                    done.left_out.extend(why.map(|why| format!("line {line}: {why}")));
                }
                why.is_some()
            }
            None => in_own,
        };
        if is_left_out {
            continue;
        }
        let note =
            || format!("line {line}: left out, because the cluster manages its servers: {}", excerpt(text));
        // These are not even tried: each version has other words for them, and the account may reset the log.
        if is_replication_command(&words) {
            done.left_out.push(note());
            continue;
        }
        // MySQL dumps a trigger with the semicolon that a script had after it, and then refuses this text.
        let trigger = text.strip_suffix(b"; */").map(|body| [body, b" */"].concat());
        match session.query_drop(trigger.as_deref().unwrap_or(text)).await {
            Ok(()) => done.statements += 1,
            Err(Error::Server(e)) if SETTING_REFUSED.contains(&e.code) && is_server_setting(&words) => {
                done.left_out.push(note());
            }
            Err(e) => {
                let before = if done.statements == 0 {
                    "nothing was restored"
                } else {
                    "everything before this line was restored"
                };
                let hint = match &e {
                    Error::Server(_) => format!("{before}; correct the dump, then import it again"),
                    _ => format!("{before}; `trine status` shows the present primary"),
                };
                return Err(MoveInError::failed(format!("line {line}: {e}: {}", excerpt(text))).hint(hint));
            }
        }
    }
    Ok(done)
}

/// The tokens at the beginning of a statement, in capitals. Names lose their quotes.
fn words(text: &[u8]) -> Vec<String> {
    // Comments of any length may come first.
    let start = trine_endpoint::mysql_tokens(text, true).next().map_or(0, |(at, _)| at);
    let all = mysql_words(text.get(..start + MAX_SCANNED_BYTES).unwrap_or(text), true);
    all.iter().map(|word| unquoted(word).to_ascii_uppercase()).collect()
}

/// The database that a statement chooses, creates or drops, in capitals.
fn named_database(words: &[String]) -> Option<&str> {
    let words = words.iter().map(String::as_str).filter(|word| !["IF", "NOT", "EXISTS"].contains(word));
    match words.take(3).collect::<Vec<_>>()[..] {
        ["USE", name] | ["USE", name, ";"] | ["CREATE" | "DROP", "DATABASE" | "SCHEMA", name] => Some(name),
        ["USE", ..] => Some(""),
        _ => None,
    }
}

/// Whether the statement resets the binary log, or says whether and whom the server follows.
fn is_replication_command(words: &[String]) -> bool {
    let [verb, object, ..] = words else { return false };
    ["CHANGE", "START", "STOP", "RESET"].contains(&verb.as_str())
        && ["MASTER", "BINARY", "REPLICATION", "SLAVE", "REPLICA", "ALL"].contains(&object.as_str())
}

/// Whether the statement sets a variable of the whole server, or of its logs.
fn is_server_setting(words: &[String]) -> bool {
    const SETTINGS: [&str; 5] = ["GLOBAL", "SQL_LOG_BIN", "SQL_LOG_OFF", "GTID_NEXT", "GTID_SEQ_NO"];
    words.first().is_some_and(|first| first == "SET") && words.iter().any(|w| SETTINGS.contains(&w.as_str()))
}

fn excerpt(text: &[u8]) -> String {
    let text = String::from_utf8_lossy(text.get(..text.len().min(MAX_SCANNED_BYTES)).unwrap_or_default());
    let lines = text.lines().skip_while(|line| line.is_empty() || line.starts_with("--"));
    let line = lines.flat_map(str::split_whitespace).collect::<Vec<_>>().join(" ");
    let short: String = line.chars().take(MAX_EXCERPT).collect();
    if short.len() < line.len() { short + " …" } else { short }
}

/// The definers of restored objects that do not exist as users.
async fn missing_definers(root: &mut Conn) -> Result<BTreeSet<String>, Error> {
    let mut definers = BTreeSet::new();
    for (table, schema) in [
        ("views", "table_schema"),
        ("triggers", "trigger_schema"),
        ("routines", "routine_schema"),
        ("events", "event_schema"),
    ] {
        let asked = format!(
            "select distinct definer from information_schema.{table} \
             where {schema} not in ('mysql', 'sys', 'information_schema', 'performance_schema', 'trine')"
        );
        definers.extend(root.query::<String, _>(asked).await?);
    }
    let users: Vec<String> = root.query("select concat(user, '@', host) from mysql.user").await?;
    Ok(definers.into_iter().filter(|definer| !users.contains(definer)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_for_the_log_of_another_server() {
        let is = |text: &str| {
            let words = words(text.as_bytes());
            is_replication_command(&words) || is_server_setting(&words)
        };
        assert!(is("SET @@SESSION.SQL_LOG_BIN= 0"));
        assert!(is("-- GTID state\n\nSET @@GLOBAL.GTID_PURGED=/*!80000 '+'*/ 'uuid:1-5'"));
        assert!(is("/*!50000 set session sql_log_bin = 0 */"));
        assert!(is("CHANGE MASTER TO MASTER_LOG_FILE='a'") && is("stop all slaves"));
        assert!(
            is("/*M!100101 SET GLOBAL log_output = @a */") && !is("insert into t values ('SQL_LOG_BIN')")
        );
        assert!(!is("start transaction") && !is("set statement sql_log_bin = 0 for delete from t"));
        assert_eq!(words(b"USE `mysql`"), ["USE", "MYSQL"]);
    }

    #[test]
    fn the_databases_of_the_cluster_are_known_by_name() {
        let named = |text: &str| named_database(&words(text.as_bytes())).map(str::to_owned);
        for text in [
            "USE `trine`",
            "/*!40000 DROP DATABASE IF EXISTS `trine`*/",
            "--\n-- Current Database: `trine`\n--\n\nCREATE DATABASE /*!32312 IF NOT EXISTS*/ `trine` \
             /*!40100 DEFAULT CHARACTER SET utf8mb4 */",
            "create schema trine",
        ] {
            assert_eq!(named(text).as_deref(), Some("TRINE"), "{text}");
        }
        assert_eq!(named("create table trine (a int)"), None);
        for name in ["TRINE-SHOP", "MYSQL$A", "2024", "MYSQL.OLD", "SYS ADMIN"] {
            assert_eq!(named(&format!("/* next */ use `{name}`")).as_deref(), Some(name));
        }
        assert_eq!(named("drop table if exists `epoch`"), None);
        assert!(OWN_DATABASES.iter().any(|(name, _)| *name == "TRINE"));
    }

    #[test]
    fn a_long_statement_is_shown_by_its_beginning() {
        assert_eq!(excerpt(b"select\n  1"), "select 1");
        assert_eq!(excerpt("\u{e4}".repeat(100).as_bytes()).chars().count(), MAX_EXCERPT + 2);
    }
}
