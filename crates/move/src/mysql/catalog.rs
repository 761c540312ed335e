//! Reads what a MariaDB or MySQL has from its catalogs and grant tables. The copy has used neither.

use std::collections::{BTreeMap, BTreeSet};

use trine_engine_mysql::move_checks::{IN_SYSTEM_DATABASES, IS_USERS_SYSTEM_TABLE};

use super::accounts::{APP, HAS_HOST_NAME, OWN_USERS};
use super::copy::ZONE_TABLES;
use super::schema::{Column, layouts};
use super::{accounts, defaults, is_listed, of_users, quoted, requirements, settings};
use crate::compare::{Catalog, Table, queries};
use crate::error::{MoveResult, answer};
use crate::server::{Row, Session};
use crate::state::Move;

/// Both servers have it, or have it under another name, after a restore or in another version.
const SPELLINGS: [(&str, &str); 8] = [
    ("utf8mb3", "utf8"),
    ("_utf8mb4\\'", "\\'"),
    ("_utf8\\'", "\\'"),
    ("_latin1\\'", "\\'"),
    ("_utf8mb4'", "'"),
    ("_utf8'", "'"),
    ("_latin1'", "'"),
    ("NO_AUTO_CREATE_USER,", ""),
];
/// Rights that a later version has under another name.
const RENAMED: [(&str, &str); 2] =
    [("SET_USER_ID", "SET_ANY_DEFINER"), ("REPLICATION CLIENT", "BINLOG MONITOR")];

fn normalize(kind: &str, row: &mut Row) {
    for (name, value) in row.names.iter().zip(&mut row.values).skip(1) {
        // The rest of an account is a part of its login.
        if kind == "account"
            && !name.ends_with("_priv")
            && !["default_role", "secret_attributes"].contains(&&**name)
        {
            *value = None;
        } else if is_listed("definition sql_mode collation* *collation *collation_name character_set*", name)
            && let Some(text) =
                value.as_ref().filter(|text| text.contains(&b'_') || text.starts_with(b"utf8"))
        {
            let text = String::from_utf8_lossy(text).into_owned();
            *value = Some(SPELLINGS.iter().fold(text, |text, (old, new)| text.replace(old, new)).into());
        }
    }
}

/// Replaces `REST(table: exceptions)` by the other columns that the table has in this version.
async fn with_rest(session: &mut Session, query: &str) -> MoveResult<String> {
    let Some((head, rest)) = query.split_once("REST(") else { return Ok(query.to_owned()) };
    let (inner, tail) = rest.split_once(')').unwrap_or_default();
    let (table, exceptions) = inner.split_once(':').unwrap_or_default();
    let mut columns = session.texts(format!("show columns from {table}")).await?;
    columns.retain(|name| !is_listed(exceptions, &name.to_lowercase()));
    let columns: Vec<String> = columns.iter().map(|name| quoted(name)).collect();
    Ok(format!("{head}{}{tail}", columns.join(", ")))
}

/// Writes the values of the defaults over their spellings.
async fn with_defaults(session: &mut Session, columns: &mut [Row]) -> MoveResult {
    let exact: BTreeMap<String, String> =
        defaults::read(session).await?.into_iter().map(|(name, value)| (name.join("."), value)).collect();
    for row in columns {
        let at = row.names.iter().position(|name| name == "default");
        if let Some((exact, value)) = exact.get(&row.text(0)).zip(at.and_then(|at| row.values.get_mut(at))) {
            *value = Some(exact.clone().into());
        }
    }
    Ok(())
}

async fn objects(session: &mut Session) -> MoveResult<Catalog> {
    // Rights outlast an account whose row was deleted.
    let compared = format!(
        "user not rlike '{OWN_USERS}' and not {HAS_HOST_NAME} and (user, host) in \
         (select a.user, a.host from mysql.user a)"
    );
    let mut catalog = Catalog::default();
    for (kind, query) in queries(include_str!("objects.sql")) {
        if kind == "check" && session.version < 80_016 {
            catalog.add("", kind, Ok(Vec::new()));
            continue;
        }
        let mut parts = query.split("USERS(");
        let head = parts.next().unwrap_or_default().to_owned();
        let query = parts
            .filter_map(|part| part.split_once(')'))
            .fold(head, |head, (column, rest)| head + &of_users(column) + rest);
        let query =
            query.replace("ACCOUNT", "concat(quote(user), '@', quote(host))").replace("COMPARED", &compared);
        let reading = async {
            let query = with_rest(session, &query).await?;
            let mut rows = session.rows(query).await?;
            if kind == "column" {
                with_defaults(session, &mut rows).await?;
            }
            Ok(rows)
        };
        let mut rows: Result<Vec<Row>, String> = answer(reading.await)?;
        rows.iter_mut().flatten().for_each(|row| normalize(kind, row));
        // A view has columns too, which follow from its definition.
        if let Ok(rows) = &mut rows {
            let exists = |parent: &str| catalog.get("table", parent).is_some();
            rows.retain(|row| {
                row.named("parent").is_none_or(|parent| exists(&String::from_utf8_lossy(parent)))
            });
        }
        catalog.add("", kind, rows);
    }
    catalog.add("", "in a system database, the", answer(session.rows(IN_SYSTEM_DATABASES).await)?);
    catalog.add("", "setting", answer(settings::read(session).await)?);
    Ok(catalog)
}

/// The expression for a value of a key as a literal. `None`: its literals do not sort like the column.
fn key_literal(column: &Column) -> Option<String> {
    let Column { name, character_set, .. } = column;
    match &*column.kind {
        "tinyint" | "smallint" | "mediumint" | "int" | "bigint" | "decimal" => Some(name.clone()),
        "date" | "time" | "datetime" | "timestamp" | "uuid" => Some(format!("quote(concat({name}))")),
        "binary" | "varbinary" => Some(format!("concat('x''', hex({name}), '''')")),
        "char" | "varchar" => Some(format!("concat('_{character_set} x''', hex({name}), '''')")),
        _ => None,
    }
}

/// A result above `max_allowed_packet` is NULL. So long values are hashed first, and a NULL equals nothing.
fn row_hash(columns: &[Column]) -> String {
    let part = |Column { name, kind, .. }: &Column| {
        let value = match &**kind {
            "float" | "double" => format!("{name} * 1e0"),
            "tinyint" | "smallint" | "mediumint" | "int" | "bigint" | "decimal" | "year" | "date"
            | "time" | "datetime" | "timestamp" => format!("cast({name} as binary)"),
            "char" | "varchar" | "binary" | "varbinary" | "enum" | "set" | "bit" | "uuid" | "inet4"
            | "inet6" => format!("concat(length({name}), ':', cast({name} as binary))"),
            _ => format!("sha2({name}, 256)"),
        };
        format!(", ',', if({name} <=> null, 'N', {value})")
    };
    let parts: String = columns.iter().map(part).collect();
    format!(
        "cast(ifnull(conv(left(sha2(concat(_binary ''{parts}), 256), 15), 16, 10), \
         crc32(@@socket)) as unsigned)"
    )
}

async fn tables(source: &mut Session) -> MoveResult<Vec<Table>> {
    let mut condition = format!("({} or {IS_USERS_SYSTEM_TABLE})", of_users("table_schema"));
    if !source.rows("select 1 from mysql.time_zone_name limit 1").await?.is_empty() {
        condition = format!("({condition} or {ZONE_TABLES})");
    }
    let mut keys = BTreeMap::<[String; 2], Vec<String>>::new();
    for row in source
        .rows(format!(
            "select table_schema, table_name, if(sub_part is null, column_name, '') from \
         information_schema.statistics where {condition} and index_name = 'PRIMARY' order by seq_in_index"
        ))
        .await?
    {
        keys.entry(row.texts()).or_default().push(quoted(&row.text(2)));
    }
    let table = |(name, columns): ([String; 2], Vec<Column>)| {
        let part = |key: String| {
            Some((key.clone(), key_literal(columns.iter().find(|column| column.name == key)?)?))
        };
        let key: Option<Vec<_>> = keys.remove(&name).into_iter().flatten().map(part).collect();
        let (label, [database, name]) = (name.join("."), name);
        let from = format!("{}.{}", quoted(&database), quoted(&name));
        Table {
            label,
            from,
            name,
            key: key.unwrap_or_default(),
            hash: row_hash(&columns),
            ..Table::default()
        }
    };
    Ok(layouts(source, &condition).await?.into_iter().map(table).collect())
}

/// The catalogs of the source and of the cluster.
pub(crate) async fn catalogs(work: &Move) -> MoveResult<(Catalog, Catalog)> {
    let target = work.target()?;
    let (mut there, mut beside, mut here) =
        tokio::try_join!(work.source.open(None), work.source.open(None), target.open(None))?;
    let (mut source, mut copy, tables) =
        tokio::try_join!(objects(&mut there), objects(&mut here), tables(&mut beside))?;
    (source.tables, source.notes) = (tables, accounts::notes(&mut there).await?);
    let marked = format!(
        "select concat('the source writes ? for characters such as emoji in a default or a label: check ', \
         table_schema, '.', table_name, '.', column_name) from information_schema.columns where {} and \
         character_set_name = 'utf8mb4' and (column_type like '%?%' or column_default like '%?%' and \
         data_type not like '%char')",
        of_users("table_schema")
    );
    source.notes.extend(there.texts(marked).await?);
    source.obstacles =
        requirements::obstacles(&mut there).await?.iter().map(|why| why.replacen('\n', ": ", 1)).collect();
    // What follows differs in each move, between the versions, or by a person's choice.
    let known: BTreeSet<String> =
        there.texts("show privileges").await?.iter().map(|name| name.to_uppercase()).collect();
    let is_of_app = |name: &str| {
        ["SHOW DATABASES", "XA_RECOVER_ADMIN"].iter().any(|right| name == format!("{right} of {APP}"))
    };
    source.retain("global right", |name| {
        let has_successor = |(old, new): &(&str, &str)| {
            name.starts_with(old)
                && !known.contains(*new)
                && copy.get("global right", &name.replacen(old, new, 1)).is_some()
        };
        !is_of_app(name) && !RENAMED.iter().any(has_successor)
    });
    copy.retain("global right", |name| {
        let is_known = name.split_once(" of ").is_some_and(|(right, _)| known.contains(right));
        !is_of_app(name) && (is_known || source.get("global right", name).is_some())
    });
    copy.retain("database", |name| name != "app" || source.get("database", name).is_some());
    copy.retain("login of", |name| source.get("login of", name).is_some());
    let own = work.site().orders.own_settings;
    // What only the source has, such as a plugin's setting, counts if a person has set it.
    let chosen = settings::chosen(&mut there).await?;
    source.retain("setting", |name| {
        let is_in = |names: &[String]| names.iter().any(|other| other == name);
        (copy.get("setting", name).is_some() || is_in(&chosen)) && !is_in(&own)
    });
    copy.retain("setting", |name| source.get("setting", name).is_some());
    Ok((source, copy))
}
