//! What a copy has besides rows: databases, tables, views, routines, triggers, events, accounts and their
//! privileges.

use mysql_async::Value;
use trine_engine_core::EngineError;
use trine_engine_core::compare::{Content, table_label};
use xxhash_rust::xxh3::xxh3_64;

use super::layout::ACTION;
use crate::diagnose::SYSTEM_DATABASES;
use crate::dialect::Dialect;
use crate::session::MysqlSession;

/// The pattern for the names of tables that exist only while another table is altered.
const TEMPORARY_TABLES: &str = "#sql%";

/// Returns the kinds of things that are compared, each with the query for their names and definitions.
/// (Definitions of tables are compared together with their rows.)
fn queries(dialect: Dialect) -> Vec<(&'static str, String)> {
    let of = |kind, columns: &str, table: &str, schema: &str| {
        (
            kind,
            format!(
                "select {columns} from information_schema.{table} where {schema} not in {SYSTEM_DATABASES}"
            ),
        )
    };
    let mut all = vec![
        of(
            "database",
            "schema_name, default_character_set_name, default_collation_name",
            "schemata",
            "schema_name",
        ),
        (
            "table",
            format!(
                "select concat(table_schema, '.', table_name), table_type from information_schema.tables \
                 where table_schema not in {SYSTEM_DATABASES} and table_type <> 'VIEW' and table_type not \
                 like '%TEMPORARY' and table_name not like '{TEMPORARY_TABLES}'"
            ),
        ),
        of(
            "view",
            "concat(table_schema, '.', table_name), view_definition, definer, security_type",
            "views",
            "table_schema",
        ),
        of(
            "trigger",
            "concat(trigger_schema, '.', trigger_name), event_object_table, event_manipulation, \
             action_timing, action_statement, definer, sql_mode",
            "triggers",
            "trigger_schema",
        ),
        of(
            "routine",
            "concat(routine_schema, '.', routine_name), routine_type, dtd_identifier, routine_definition, \
             definer, sql_mode, security_type, is_deterministic, sql_data_access",
            "routines",
            "routine_schema",
        ),
        of(
            "routine",
            "concat(specific_schema, '.', specific_name), ordinal_position, parameter_mode, parameter_name, \
             dtd_identifier",
            "parameters",
            "specific_schema",
        ),
        // Whether an event is enabled is not compared: this differs between the nodes.
        of(
            "event",
            "concat(event_schema, '.', event_name), event_definition, event_type, execute_at, \
             interval_value, interval_field, definer, sql_mode",
            "events",
            "event_schema",
        ),
    ];
    // Not compared: the cluster's own accounts, which each node repairs itself, and the privileges of `app`,
    // which each start repairs.
    const OTHERS: &str =
        "grantee not like '''trine%' and grantee not like '''''@%' and grantee not like '''app''@%'";
    for (columns, table) in [
        ("privilege_type, is_grantable", "user_privileges"),
        ("table_schema, privilege_type, is_grantable", "schema_privileges"),
        ("table_schema, table_name, privilege_type, is_grantable", "table_privileges"),
        ("table_schema, table_name, column_name, privilege_type, is_grantable", "column_privileges"),
    ] {
        all.push((
            "account",
            format!("select grantee, {columns} from information_schema.{table} where {OTHERS}"),
        ));
    }
    let passwords = match dialect {
        Dialect::MariaDb => {
            "select concat('''', user, '''@''', host, ''''), json_value(priv, '$.plugin'), json_value(priv, \
             '$.authentication_string'), json_value(priv, '$.account_locked') from mysql.global_priv"
        }
        Dialect::MySql => {
            "select concat('''', user, '''@''', host, ''''), plugin, authentication_string, account_locked \
             from mysql.user"
        }
    };
    all.push(("account", format!("{passwords} where user not like 'trine%'")));
    all
}

pub(super) async fn read(session: &mut MysqlSession, dialect: Dialect) -> Result<Content, EngineError> {
    let mut content = Content::default();
    let mut bytes = Vec::new();
    for (kind, query) in queries(dialect) {
        for row in session.rows(ACTION, &query).await? {
            let mut values = row.unwrap_raw().into_iter();
            let name = raw(values.next().flatten());
            let name = String::from_utf8_lossy(&name).into_owned();
            let name = if kind == "table" { table_label(&name) } else { format!("{kind} {name}") };
            bytes.clear();
            for value in values {
                add(&mut bytes, value.as_ref());
            }
            let entry = xxh3_64(name.as_bytes());
            content.add(entry, xxh3_64(&bytes));
            content.bytes += (name.len() + bytes.len()) as u64;
            content.names.insert(entry, name);
        }
    }
    Ok(content)
}

/// Returns the bytes of a value. NULL gives no bytes.
fn raw(value: Option<Value>) -> Vec<u8> {
    if let Some(Value::Bytes(bytes)) = value { bytes } else { Vec::new() }
}

/// Appends a value, so that different rows never give the same bytes.
pub(super) fn add(bytes: &mut Vec<u8>, value: Option<&Value>) {
    match value {
        Some(Value::Bytes(value)) => {
            bytes.extend((value.len() as u64).to_le_bytes());
            bytes.extend(value);
        }
        _ => bytes.extend(u64::MAX.to_le_bytes()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_two_rows_look_alike() {
        let of = |values: &[Option<&str>]| {
            let mut bytes = Vec::new();
            for value in values {
                add(&mut bytes, Some(&value.map_or(Value::NULL, |v| Value::Bytes(v.into()))));
            }
            bytes
        };
        assert_ne!(of(&[Some("a"), Some("bc")]), of(&[Some("ab"), Some("c")]));
        assert_ne!(of(&[None]), of(&[Some("")]));
    }
}
