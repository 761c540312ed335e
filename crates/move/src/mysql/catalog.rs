//! Reads what a MariaDB or MySQL has from its catalogs and grant tables. The copy has used neither.

use std::collections::{BTreeMap, BTreeSet};

use super::accounts::{self, APP, HAS_HOST_NAME, OWN_USERS};
use super::copy::ZONE_TABLES;
use super::schema::{Column, layouts};
use super::{of_users, quoted, requirements};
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

fn normalize(kind: &str, row: &mut Row) {
    for (name, value) in row.names.iter().zip(&mut row.values).skip(1) {
        // The rest of an account is a part of its login.
        if kind == "account"
            && !name.ends_with("_priv")
            && !["default_role", "user_attributes"].contains(&&**name)
        {
            *value = None;
        } else if (name == "definition" || name == "sql_mode" || name.contains("collation"))
            && let Some(text) = value.as_ref().filter(|text| text.contains(&b'_'))
        {
            let text = String::from_utf8_lossy(text).into_owned();
            *value = Some(SPELLINGS.iter().fold(text, |text, (old, new)| text.replace(old, new)).into());
        }
    }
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
        let mut rows = answer(session.rows(query).await)?;
        rows.iter_mut().flatten().for_each(|row| normalize(kind, row));
        // A view has columns too, and rights outlast their table.
        if let Ok(rows) = &mut rows {
            let exists =
                |parent: &str| ["table", "view"].iter().any(|kind| catalog.get(kind, parent).is_some());
            rows.retain(|row| {
                row.named("parent").is_none_or(|parent| exists(&String::from_utf8_lossy(parent)))
            });
        }
        catalog.add("", kind, rows);
    }
    catalog.add("", "setting", answer(requirements::settings(session).await)?);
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
    let mut condition = of_users("table_schema");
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
         character_set_name = 'utf8mb4' and (column_type like '%?%' or column_default like '%?%')",
        of_users("table_schema")
    );
    source.notes.extend(there.texts(marked).await?);
    source.obstacles = requirements::obstacles(&mut there).await?;
    // What follows differs in each move, between the versions, or by a person's choice.
    let known = async |session: &mut Session| {
        session
            .texts("show privileges")
            .await
            .map(|all| all.iter().map(|name| name.to_uppercase()).collect::<BTreeSet<_>>())
    };
    let of_one_version = &known(&mut there).await? ^ &known(&mut here).await?;
    let is_compared = |name: &str| {
        let (right, account) = name.split_once(" of ").unwrap_or_default();
        !(of_one_version.contains(right)
            || account == APP && ["SHOW DATABASES", "XA_RECOVER_ADMIN"].contains(&right))
    };
    source.retain("global right", is_compared);
    copy.retain("global right", is_compared);
    copy.retain("database", |name| name != "app" || source.get("database", name).is_some());
    copy.retain("login of", |name| source.get("login of", name).is_some());
    let own = work.site().orders.own_settings;
    source
        .retain("setting", |name| copy.get("setting", name).is_some() && !own.iter().any(|own| own == name));
    copy.retain("setting", |name| source.get("setting", name).is_some());
    Ok((source, copy))
}
