//! The statements that make the objects of a server. Each comes as one value, so no text is ever split.

use std::collections::BTreeMap;

use trine_engine_mysql::in_event_charset;

use super::accounts::find;
use super::{literal, of_users, quoted};
use crate::definitions::{Definition, Step};
use crate::error::{MoveInError, MoveResult};
use crate::server::{Row, Session};

/// What is created before the rows, and what after them.
pub(super) struct Schema {
    pub(super) tables: Vec<(String, Step)>,
    pub(super) code: Vec<(String, Step)>,
}

impl Schema {
    pub(super) async fn read(source: &mut Session) -> MoveResult<Self> {
        let of = |kind: &str, name: &str, from: &str| {
            format!(
                "select {kind}, {name}_schema, {name}_name from information_schema.{from} {}",
                of_users(&format!("{name}_schema"))
            )
        };
        let tables = [
            format!(
                "select 'database', null, schema_name from information_schema.schemata where {}",
                of_users("schema_name")
            ),
            of("'sequence'", "table", "tables where table_type = 'SEQUENCE' and"),
            of("'table'", "table", "tables where table_type = 'BASE TABLE' and"),
        ];
        let code = [
            of("lower(routine_type)", "routine", "routines where"),
            of("'view'", "table", "tables where table_type = 'VIEW' and"),
            of("'trigger'", "trigger", "triggers where") + " order by action_order",
        ];
        let mut read = async |lists: [String; 3]| {
            let mut all = Vec::new();
            for row in source.rows(lists.join(";")).await? {
                all.push(creation(source, &row).await?);
            }
            Ok::<_, MoveInError>(all)
        };
        Ok(Self { tables: read(tables).await?, code: read(code).await? })
    }
}

/// `object` has the kind, the database and the name. Returns its name for statements, and its step.
async fn creation(source: &mut Session, object: &Row) -> MoveResult<(String, Step)> {
    let [kind, database, name] = object.texts();
    let prefix = object.bytes(1).map(|_| quoted(&database));
    let name = format!(
        "{kind} {}{}",
        prefix.as_ref().map_or(String::new(), |prefix| format!("{prefix}.")),
        quoted(&name)
    );
    // Code stays in the character set of the client that has written it.
    let shown = source
        .row(format!("set character_set_results = binary; show create {name}; set names utf8mb4"))
        .await;
    let shown = shown.map_err(|error| error.at(format!("can't read the {name}")))?;
    let text = shown
        .names
        .iter()
        .position(|column| column.starts_with("create ") || column == "sql original statement");
    let text = text
        .and_then(|at| shown.bytes(at))
        .ok_or_else(|| MoveInError::failed(format!("the source hides the {name}")))?;
    let mut settings =
        "set foreign_key_checks = 0, innodb_strict_mode = 0, sql_mode = 'ALLOW_INVALID_DATES' \
        /*!80013 , sql_require_primary_key = 0 */ /*!80030 , sql_generate_invisible_primary_key = 0 */"
            .to_owned();
    for variable in ["sql_mode", "time_zone", "collation_connection", "character_set_client"] {
        match shown.named(variable) {
            Some(b"SYSTEM") => settings += ", time_zone = default",
            Some(value) => {
                settings += &format!(
                    ", {variable} = {}",
                    literal(
                        &String::from_utf8_lossy(value)
                            .replace(if source.is_mariadb() { "\0" } else { "NO_AUTO_CREATE_USER" }, "")
                    )
                )
            }
            None => {}
        }
    }
    let mut step: Step =
        vec![format!("use {}; {settings}", prefix.as_deref().unwrap_or("mysql")).into(), text.to_vec()];
    // The variables of code keep the collation that its database had when the code was written.
    if let Some(then) = shown.named("database collation").map(String::from_utf8_lossy) {
        let now = format!(
            "select default_collation_name from information_schema.schemata where schema_name = {}",
            literal(&database)
        );
        let now = source.row(now).await?.text(0);
        if now != then {
            step.insert(1, format!("alter database collate {}", quoted(&then)).into());
            step.push(format!("alter database collate {}", quoted(&now)).into());
        }
    }
    Ok((name, step))
}

/// The scheduled events, all disabled, and the statements that enable those that run on the source.
pub(super) async fn events(source: &mut Session) -> MoveResult<(Vec<Definition>, Vec<String>)> {
    let list = format!(
        "select 'event', event_schema, event_name, definer, status = 'ENABLED', character_set_client, \
         collation_connection from information_schema.events where {}",
        of_users("event_schema")
    );
    let (mut all, mut opening) = (Vec::new(), Vec::new());
    for row in source.rows(list).await? {
        let (name, mut step) = creation(source, &row).await?;
        if let Some(text) = step.iter_mut().find(|text| text.starts_with(b"CREATE")) {
            let end = ["COMMENT", "DO"].iter().filter_map(|word| find(text, &[word])).min();
            let status = find(text, &["PRESERVE"]).zip(end).filter(|(start, end)| start < end);
            let (start, end) =
                status.ok_or_else(|| MoveInError::failed(format!("can't find the status of the {name}")))?;
            text.splice(start..end, *b"PRESERVE DISABLE ");
        }
        let definer = row.text(3);
        let (user, host) = definer.rsplit_once('@').unwrap_or((&definer, ""));
        let host = if host.is_empty() { String::new() } else { format!("@{}", quoted(host)) };
        let enable = format!("alter definer = {}{host} {name} enable", quoted(user));
        opening.extend(row.is_true(4).then(|| in_event_charset(&enable, &row.text(5), &row.text(6))));
        let removal = name.replacen("event", "drop event if exists", 1);
        all.push(Definition {
            name,
            reset: removal.clone(),
            removal,
            creation: vec![step],
            grants: Vec::new(),
        });
    }
    Ok((all, opening))
}

pub(super) struct Column {
    /// In quotes.
    pub(super) name: String,
    pub(super) kind: String,
    pub(super) character_set: String,
    /// Whether `HANDLER` can't read it exactly: it is invisible, has an empty label, or is a part of a
    /// sequence.
    pub(super) needs_select: bool,
    /// The expression of a generated column.
    pub(super) generation: Option<String>,
}

/// The stored columns of the tables with this condition, by their database and name. Small tables come first.
pub(super) async fn layouts(
    source: &mut Session,
    condition: &str,
) -> MoveResult<Vec<([String; 2], Vec<Column>)>> {
    let mut columns = BTreeMap::<[String; 2], Vec<Column>>::new();
    for row in source
        .rows(format!(
            "select table_schema, table_name, column_name, data_type, character_set_name, if(extra like \
         '%STORED GENERATED%', generation_expression, null), extra like '%INVISIBLE%' or column_type like \
         '%''''%' or column_name = 'next_not_cached_value' \
         from information_schema.columns where {condition} and extra not like \
         '%VIRTUAL%' order by ordinal_position"
        ))
        .await?
    {
        let column = Column {
            name: quoted(&row.text(2)),
            kind: row.text(3),
            character_set: row.text(4),
            needs_select: row.is_true(6),
            generation: row.bytes(5).map(|_| row.text(5)),
        };
        columns.entry(row.texts()).or_default().push(column);
    }
    let tables = source
        .rows(format!(
            "select table_schema, table_name from information_schema.tables where {condition} and \
         table_type not like '%VIEW' order by data_length"
        ))
        .await?;
    Ok(tables.iter().map(|row| (row.texts(), columns.remove(&row.texts()).unwrap_or_default())).collect())
}
