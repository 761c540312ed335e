//! The settings of a PostgreSQL that may change what a statement does or returns: all but the exceptions
//! here. They come along, or are a difference.

use std::collections::BTreeMap;
use std::path::Path;

use tokio::process::Command;
use trine_engine_postgres::LOCALE;

use super::array;
use crate::compare::Catalog;
use crate::error::{MoveResult, answer};
use crate::server::{Row, Server, Session, output};
use crate::state::Move;

/// These are about the machine, the speed, the log and the replication. Each stands for all that begin so.
const OTHER_CATEGORIES: [&str; 11] = [
    "Autovacuum",
    "Connections and Authentication",
    "Error Handling",
    "File Locations",
    "Query Tuning",
    "Replication",
    "Reporting and Logging",
    "Resource Usage",
    "Statistics",
    "Vacuuming",
    "Write-Ahead Log",
];
const OTHER_NAMES: [&str; 11] = [
    "allow_alter_system",
    "client_min_messages",
    "default_tablespace",
    "default_toast_compression",
    "dynamic_library_path",
    "extension_control_path",
    "gin_pending_list_limit",
    "jit_provider",
    "lc_messages",
    "temp_tablespaces",
    "vacuum_",
];
/// With [`LOCALE`], those that count in spite of their category.
const MISFILED: [&str; 2] = ["max_prepared_transactions", "track_commit_timestamp"];
/// Matches the libraries that only watch or are a provider's, and their settings.
const OTHER_LIBRARIES: &str = "'^(auto_explain|pg_stat|pg_qs|pg_wait|pgms_|pgaudit|pg_prewarm|pg_cron|\
    cron[.]|repmgr|trine|aws|rds|apg|aurora|google|cloudsql|alloydb|azure|pgaadauth)'";
/// Whether a row of `pg_db_role_setting` applies to this session.
const IS_FOR_SESSION: &str = "setrole in (0, (select oid from pg_roles where rolname = session_user)) and \
    setdatabase in (0, (select oid from pg_database where datname = current_database()))";
const LOCKS: &str = "max_locks_per_transaction";

/// The server's own settings that count. The nodes' program lists them, because a source may have some that
/// the nodes lack, and translates the categories.
async fn built_in(programs: &Path) -> MoveResult<Vec<String>> {
    let mut command = Command::new(programs.join("postgres"));
    let text = output(command.arg("--describe-config").env("LC_ALL", "C")).await?;
    let begins = |text: &str, list: &[&str]| list.iter().any(|head| text.starts_with(head));
    let names = text.lines().filter_map(|line| {
        let mut fields = line.split('\t');
        let (name, category) = (fields.next()?.to_lowercase(), fields.nth(1)?);
        let counts = !begins(category, &OTHER_CATEGORIES) && !begins(&name, &OTHER_NAMES);
        (counts || LOCALE.contains(&&*name) || MISFILED.contains(&&*name)).then_some(name)
    });
    Ok(names.collect())
}

/// The settings that the source has for extensions and applications. Only its files show those that no loaded
/// library knows.
async fn custom(source: &mut Session) -> MoveResult<Vec<String>> {
    let condition = format!("name ~ '[.]' and name !~ {OTHER_LIBRARIES}");
    let known = format!(
        "select lower(name) from pg_settings where {condition} and context ~ 'user$' and \
         reset_val <> boot_val"
    );
    let unknown = format!(
        "select lower(name) from pg_file_settings where {condition} except \
         select lower(name) from pg_settings"
    );
    Ok([source.texts(known).await?, answer(source.texts(unknown).await)?.unwrap_or_default()].concat())
}

/// The names and values that a client gets. NULL: the move's role or database has a value of its own.
async fn values(server: &Server, names: &[String]) -> MoveResult<Vec<Row>> {
    // The function that reads the path must not be looked for on it.
    let query = format!(
        "set search_path = ''; set statement_timeout = 0; select n, case when source = 'client' or exists \
         (select from pg_db_role_setting, unnest(setconfig) c where lower(split_part(c, '=', 1)) = n and \
         {IS_FOR_SESSION}) then null when n ~ '[.]' then \
         coalesce(current_setting(n, true), '') when n ~ '_libraries$' then array_to_string(array(select \
         l collate \"C\" from regexp_split_to_table(replace(reset_val, '$libdir/', ''), '[, \"]+') l where \
         l <> '' and l !~ {OTHER_LIBRARIES} order by 1), ',') else reset_val end from unnest({}) n left \
         join pg_settings on lower(name) = n where name is not null or n ~ '[.]'",
        array(names)
    );
    server.open_plain(None).await?.rows(query).await
}

/// Whether the value may be a secret. It must not get into the cluster's settings, which are shown.
fn may_be_secret(name: &str, value: &str) -> bool {
    let is_plain = value.len() < 8 && value.parse::<f64>().is_ok()
        || ["on", "off", "true", "false"].contains(&value)
        || name.starts_with("plpgsql.");
    name.contains('.') && !is_plain
}

/// The value that does the same on the nodes. From version 19 on, a table of locks holds half as many.
fn converted(name: &str, value: String, source_version: u32, major: u32) -> String {
    match value.parse::<u64>() {
        Ok(locks) if name == LOCKS && source_version < 190_000 && major >= 19 => (2 * locks).to_string(),
        _ => value,
    }
}

/// The values that the source gives to all clients, unless they are PostgreSQL's own.
pub(super) async fn inherited(server: &Server) -> MoveResult<BTreeMap<String, String>> {
    let (major, programs) = super::programs(server.bin_dir.as_deref(), Path::new(""))?;
    let mut session = server.open(None).await?;
    let by_name =
        |rows: Vec<Row>| rows.iter().map(|row| (row.text(0), row.text(1))).collect::<BTreeMap<_, _>>();
    let usual = by_name(session.rows("select lower(name), boot_val from pg_settings").await?);
    let in_files = "select lower(name), setting from pg_file_settings where applied order by seqno";
    let mut in_files = by_name(answer(session.rows(in_files).await)?.unwrap_or_default());
    let rows = values(server, &[built_in(&programs).await?, custom(&mut session).await?].concat()).await?;
    let known = rows.iter().filter_map(|row| {
        let name = row.text(0);
        let value = row.bytes(1).map(|_| row.text(1)).or(in_files.remove(&name))?;
        let is_own = LOCALE.contains(&&*name) || usual.get(&name) != Some(&value);
        // A library that the nodes lack, or a server that takes no writes, would stop the move itself.
        let is_safe = !name.ends_with("_libraries") && name != "default_transaction_read_only";
        let comes = is_own && is_safe && !may_be_secret(&name, &value);
        let value = converted(&name, value, session.version, major);
        comes.then_some((name, value))
    });
    Ok(known.collect())
}

/// Adds the settings that differ to the catalogs. `there` is a session of the source.
pub(super) async fn add(
    work: &Move,
    there: &mut Session,
    source: &mut Catalog,
    copy: &mut Catalog,
) -> MoveResult {
    let (target, own) = (work.target()?, work.site().orders.own_settings);
    let programs = work.config.engine.bin_dir.clone().unwrap_or_default();
    let mut names = [built_in(&programs).await?, custom(there).await?].concat();
    // Version 12 has given this setting another meaning.
    names.retain(|name| !own.contains(name) && (there.version >= 120_000 || name != "extra_float_digits"));
    let (theirs, ours) = tokio::try_join!(values(&work.source, &names), values(&target, &names))?;
    let (mut left, mut right) = (Vec::new(), Vec::new());
    for a in theirs.into_iter().filter(|row| row.bytes(1).is_some()) {
        let [name, value] = a.texts();
        let Some(b) = ours.iter().find(|b| b.text(0) == name && b.bytes(1).is_some()) else { continue };
        let limits = a.number::<i64>(1).ok().zip(b.number::<i64>(1).ok());
        let is_enough = name.starts_with("max_") && limits.is_some_and(|(old, new)| 0 <= old && old <= new);
        if value == b.text(1) || is_enough {
            continue;
        }
        if may_be_secret(&name, &value) {
            source.obstacles.push(format!(
                "the setting {name} has another value, which may be a secret: give it to the cluster with \
                 `trine set engine.parameters.{name}=…`"
            ));
        } else {
            right.push(b.clone());
            left.push(a);
        }
    }
    let blind = "select format('%I may not read all settings, so those of applications and the preloaded \
        libraries are not compared', session_user) where not (has_table_privilege('pg_file_settings', \
        'select') and exists (select from pg_settings where name = 'shared_preload_libraries'))";
    source.notes.extend(there.texts(blind).await?);
    let hidden = format!(
        "select distinct format('a value for %I or its database hides the setting %s: reset it, or let this \
         role read pg_file_settings', session_user, n) from pg_db_role_setting, unnest(setconfig) c, \
         lower(split_part(c, '=', 1)) n where {IS_FOR_SESSION} and n = any ({}) and n <> \
         'default_transaction_read_only' and not has_table_privilege('pg_file_settings', 'select')",
        array(&names)
    );
    source.obstacles.extend(there.texts(hidden).await?);
    source.add("", "setting", Ok(left));
    copy.add("", "setting", Ok(right));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_text_of_an_application_is_shown() {
        assert!(may_be_secret("app.key", "hunter2") && may_be_secret("app.key", "123456789"));
        assert!(!may_be_secret("pg_trgm.similarity_threshold", "0.5") && !may_be_secret("search_path", "a"));
    }

    #[test]
    fn version_19_gets_room_for_as_many_locks() {
        assert_eq!(converted(LOCKS, "256".into(), 180_000, 19), "512");
        assert_eq!(converted(LOCKS, "256".into(), 190_000, 19), "256");
        assert_eq!(converted(LOCKS, "256".into(), 150_000, 18), "256");
    }
}
