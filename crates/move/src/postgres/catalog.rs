//! Reads what a PostgreSQL has from its catalogs, without the dump program that has copied it.

use trine_engine::postgres::move_checks::DATABASES;

use super::{CLUSTER_ROLES, OF_USERS, PROVIDERS, QUOTED, array, databases, for_version, requirements, roles};
use crate::compare::{Catalog, Table, queries};
use crate::error::{MoveResult, answer};
use crate::server::{Row, Server, Session};
use crate::state::Move;

/// Continues [`OF_USERS`]: all tables, each with the condition for its rows of users. NULL: an extension
/// claims to make all rows itself.
pub(super) const WITH_ROWS: &str = ", stored as (select c.oid, case when c.oid in (table rel) then '' else \
    (select extcondition[array_position(extconfig, c.oid)] from pg_extension where c.oid = any (extconfig)) \
    end part from pg_class c where relkind = 'r' and relnamespace in (table ns))";

/// A key must sort by operators of the server itself, and have values that any client can read.
const TABLES: &str = "select c.oid::regclass, relname, part, (relfilenode, relnatts, case when c.oid not in \
    (table rel) then (pg_stat_get_tuples_inserted(c.oid), pg_stat_get_tuples_updated(c.oid), \
    pg_stat_get_tuples_deleted(c.oid)) end), (select \
    string_agg(quote_ident(attname), ', ' order by attnum) from pg_attribute a where attrelid = c.oid and \
    attnum > 0 and not attisdropped and a.attgenerated <> 'v'), (select json_agg(quote_ident(attname) \
    order by n) from pg_index i, unnest(indkey::int2[], indclass::oid[]) with ordinality k (num, class, n), \
    pg_attribute, pg_opclass o where indrelid = c.oid and (indisprimary or indisreplident) and \
    n <= i.indnkeyatts and (attrelid, attnum) = (c.oid, num) and o.oid = class group by indexrelid having \
    bool_and(opcnamespace = 11 and opcname !~ '^(record|array|enum)' and (attcollation = 0 or \
    getdatabaseencoding() <> 'SQL_ASCII')) order by indexrelid limit 1) \
    from stored join pg_class c on c.oid = stored.oid";

/// A new table has the columns of its parent first.
const REORDERED: &str = "select distinct format('%I.%s has its inherited columns first here, which changes \
    `select *` and an insert without names', current_database(), inhrelid::regclass) from pg_inherits, \
    pg_attribute own, pg_attribute later where own.attrelid = inhrelid and later.attrelid = inhrelid and \
    own.attinhcount = 0 and not own.attisdropped and later.attinhcount > 0 and own.attnum between 1 and \
    later.attnum";

/// Writes out each `ACL(list, kind, owner)`. Version 17 has given a new right to those who had all.
fn with_rights(query: &str, source_version: u32) -> String {
    let mut parts = query.split("ACL(");
    let new = if source_version < 170_000 { "MAINTAIN" } else { "" };
    let head = parts.next().unwrap_or_default().to_owned();
    parts.filter_map(|part| part.split_once(')')).fold(head, |head, (arguments, rest)| {
        let (list, default) = arguments.split_once(',').unwrap_or_default();
        format!(
            "{head}array(select distinct concat(grantee::regrole, ' ', privilege_type, is_grantable) \
             collate \"C\" from aclexplode(nullif(coalesce({list}, acldefault({default})), '{{}}')) where \
             grantee::regrole::text not in {CLUSTER_ROLES} and privilege_type not in ('CONNECT', '{new}') \
             order by 1){rest}"
        )
    })
}

/// Takes the quotes from plain words, because each version has other keywords.
fn bare(text: &str) -> String {
    let parts: Vec<&str> = text.split('"').collect();
    let is_plain = |word: &str| {
        word.starts_with(char::is_lowercase) && word.chars().all(|c| matches!(c, 'a'..='z' | '0'..='9' | '_'))
    };
    let part = |(at, part): (usize, &&str)| {
        let follows_quote = at > 1 && parts.get(at - 1) == Some(&"");
        if at % 2 == 0 || is_plain(part) && !follows_quote {
            (*part).to_owned()
        } else {
            format!("\"{part}\"")
        }
    };
    parts.iter().enumerate().map(part).collect()
}

/// The objects of the session's database.
pub(super) async fn schema(
    session: &mut Session,
    database: &str,
    source_version: u32,
) -> MoveResult<Catalog> {
    let mut catalog = Catalog::default();
    for (kind, query) in queries(include_str!("objects.sql")) {
        let query = for_version(&with_rights(query, source_version), session.version);
        let mut rows = answer(session.rows(format!("{OF_USERS} {query}")).await)?;
        let values = rows.iter_mut().flatten().flat_map(|row| &mut row.values).flatten();
        for value in values.filter(|value| value.contains(&b'"')) {
            *value = bare(&String::from_utf8_lossy(value)).into();
        }
        catalog.add(database, kind, rows);
    }
    Ok(catalog)
}

async fn tables(source: &mut Session, database: &str) -> MoveResult<Vec<Table>> {
    let rows =
        source.rows(for_version(&format!("{QUOTED} {OF_USERS}{WITH_ROWS} {TABLES}"), source.version)).await?;
    let table = |row: &Row| {
        let [from, name, filter, version, columns] = row.texts();
        let key: Vec<String> = serde_json::from_slice(row.bytes(5).unwrap_or(b"[]"))?;
        let hash = match source.version {
            ..110_000 => format!("('x' || md5(row({columns})::text))::bit(63)::bigint"),
            _ => format!("(hashtextextended(row({columns})::text collate \"C\", 0) & {})", i64::MAX),
        };
        Ok(Table {
            database: Some(database.to_owned()),
            label: format!("{database}.{}", bare(&from)),
            from: if filter.is_empty() {
                format!("only {from}")
            } else {
                format!("(select * from only {from} {filter}) t")
            },
            key: key
                .into_iter()
                .map(|name| (name.clone(), format!("pg_catalog.format('%L', {name})")))
                .collect(),
            name,
            hash,
            version,
        })
    };
    rows.iter().map(table).collect()
}

/// The objects of the whole server. `demoted` are the roles whose rights the move changes.
async fn shared(
    server: &Server,
    session: &mut Session,
    demoted: &[String],
    moved: &[String],
) -> MoveResult<Catalog> {
    let own = format!("rolname !~ '^pg_' and rolname not in {CLUSTER_ROLES}");
    let kept = format!("{own} and rolname <> all ({})", array(demoted));
    let mut catalog = Catalog::default();
    for (kind, query) in [
        (
            "database",
            format!(
                "{DATABASES}; select datname from pg_database where (datistemplate or not \
            datallowconn) and datname !~ '^template[01]$'"
            ),
        ),
        (
            "role",
            format!(
                "select quote_ident(rolname), rolinherit inheritance, rolconnlimit connection_limit, \
             nullif(rolvaliduntil, 'infinity') expiry, array(select c collate \"C\" from unnest(rolconfig) c \
             order by 1) settings, rolsuper and to_regrole('trine_move') is not null superuser, case when \
             {kept} then (rolbypassrls, case when rolname <> 'app' then (rolcreatedb, rolcreaterole, \
             rolreplication) end) end rights from pg_roles where {own}"
            ),
        ),
        (
            "membership of",
            format!(
                "select format('%I in %s', rolname, roleid::regrole), bool_or(admin_option) admin_option, \
             bool_or(coalesce((to_jsonb(m) ->> 'inherit_option')::bool, rolinherit)) inheritance, \
             bool_or(to_jsonb(m) ->> 'set_option' is distinct from 'false') set_option from \
             pg_auth_members m join pg_roles r on r.oid = member where {kept} and (rolname <> 'app' or \
             roleid::regrole::text not in ('pg_read_all_settings', 'pg_stat_scan_tables')) group by 1"
            ),
        ),
        ("the effect of", roles::logins(moved)),
        (
            "setting of all roles",
            "select unnest(setconfig) from pg_db_role_setting where \
            (setdatabase, setrole) = (0, 0)"
                .to_owned(),
        ),
    ] {
        catalog.add("", kind, answer(session.rows(query).await)?);
    }
    if roles::shows_passwords(session).await? {
        let query = format!(
            "select quote_ident(rolname), rolpassword \"its hash\" from pg_authid where {own} and \
             rolname <> 'app' and rolpassword is not null"
        );
        catalog.add("", "password of", answer(session.rows(query).await)?);
    }
    if session.version >= 150_000 {
        let query = "select format('%s %s of %s', privilege_type, parname, grantee::regrole) from \
            pg_parameter_acl, aclexplode(paracl) where grantee <> 10";
        catalog.add("", "right", answer(session.rows(query).await)?);
    }
    let mut settings = requirements::settings(server).await?;
    // Version 12 has given this setting another meaning.
    settings.retain(|row| {
        row.bytes(1).is_some() && (session.version >= 120_000 || row.text(0) != "extra_float_digits")
    });
    catalog.add("", "setting", Ok(settings));
    Ok(catalog)
}

/// The catalogs of the source and of the cluster. `None`: the source's schema has changed.
pub(crate) async fn catalogs(work: &Move) -> MoveResult<Option<(Catalog, Catalog)>> {
    let (target, orders) = (work.target()?, work.site().orders);
    let (mut there, mut here) = tokio::try_join!(work.source.open(None), target.open(None))?;
    let moved = databases(&work.source, &mut there, &orders.excluded_databases).await?;
    let demoted =
        there.texts(format!("select rolname from pg_roles where rolsuper or rolname in {PROVIDERS}")).await?;
    let (mut source, mut copy) = tokio::try_join!(
        shared(&work.source, &mut there, &demoted, &moved),
        shared(&target, &mut here, &demoted, &moved)
    )?;
    for database in &moved {
        let Some(known) = work.memo.borrow().schemas.get(database).copied() else {
            work.is_schema_stale.set(true);
            return Ok(None);
        };
        let (mut there, mut here) =
            tokio::try_join!(work.source.open(Some(database)), target.open(Some(database)))?;
        let version = there.version;
        let (mut theirs, mut ours) =
            tokio::try_join!(schema(&mut there, database, version), schema(&mut here, database, version))?;
        if theirs.digest(database) != known
            || !super::publication::unpublished(work, &mut there).await?.is_empty()
        {
            work.is_schema_stale.set(true);
            return Ok(None);
        }
        source.sections.append(&mut theirs.sections);
        copy.sections.append(&mut ours.sections);
        source.notes.extend(there.texts(REORDERED).await?);
        source.tables.extend(tables(&mut there, database).await?);
    }
    let mut notes = roles::notes(&mut there).await?;
    if !roles::shows_passwords(&mut there).await? {
        notes.extend(
            here.texts(format!(
                "select 'the source hides the passwords, so these roles have none: ' || string_agg(\
             quote_ident(rolname), ', ') || '. Set each with `trine user password`, \
             or an administrator''s with `trine sql`' from pg_authid where \
             rolcanlogin and rolpassword is null and rolname not in {CLUSTER_ROLES} having count(*) > 0"
            ))
            .await?,
        );
    }
    // What follows differs in each move, or by a person's choice.
    source.retain("database", |name| {
        name != "postgres" && !orders.excluded_databases.iter().any(|own| own == name)
    });
    copy.retain("database", |name| {
        source.get("database", name).is_some() || !["app", "postgres"].contains(&name)
    });
    copy.retain("role", |name| source.get("role", name).is_some() || name != "app");
    copy.retain("password of", |name| source.get("password of", name).is_some());
    copy.retain("the effect of", |name| {
        let is_closed =
            source.get("the effect of", name).is_none() && work.memo.borrow().logins.contains(name);
        notes.extend(
            is_closed.then(|| format!("this login is closed on the source, and stays open here: {name}")),
        );
        !is_closed && (name != "alter role app login" || source.get("the effect of", name).is_some())
    });
    source.retain("setting", |name| {
        copy.get("setting", name).is_some() && !orders.own_settings.iter().any(|own| own == name)
    });
    copy.retain("setting", |name| source.get("setting", name).is_some());
    notes.extend(orders.excluded_databases.iter().map(|name| format!("the database {name} stays behind")));
    source.notes.extend(notes);
    Ok(Some((source, copy)))
}
