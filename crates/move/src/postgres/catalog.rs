//! Reads what a PostgreSQL has from its catalogs, without the dump program that has copied it.

use std::collections::BTreeSet;

use trine_engine_postgres::move_checks::{DATABASES, SUPERUSER_CODE};

use super::{
    CLUSTER_ROLES, OF_PROVIDERS, OF_USERS, PROVIDERS, QUOTED, array, databases, for_version, roles, settings,
};
use crate::compare::{Catalog, Table, queries};
use crate::error::{MoveResult, answer};
use crate::server::{Row, Session};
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

/// Each version may have other stemmers and other stop words.
const SEARCHED: &str = "select format('%I.%s.%I has lexemes of the old version, which a search may miss \
    here: recompute them after the cutover', current_database(), attrelid::regclass, attname) from \
    pg_attribute a join pg_class c on c.oid = attrelid join pg_type t on t.oid = atttypid where c.oid in \
    (table rel) and relkind in ('r', 'p') and not relispartition and a.attgenerated = '' and array[t.oid, \
    typelem, typbasetype] && '{tsvector,tsquery}'::regtype[]::oid[] order by 1";

const OBJECTS: &str = include_str!("objects.sql");

/// The columns of the catalogs whose values mean the same on another server.
const COLUMNS: &str = "select relname, attname, case atttypid when 'regproc'::regtype then '::regprocedure' \
    end from pg_class c join pg_attribute on attrelid = c.oid where relnamespace = 11 and relkind = 'r' and \
    attnum > 0 and atttypid <> all ('{oid,oid[],oidvector,int2[],int2vector,xid,aclitem[],anyarray,\
    pg_node_tree}'::regtype[]) order by attrelid, attnum";

/// Replaces each `NAME(arguments)`. `name` ends with the parenthesis.
fn expand(query: &str, name: &str, with: impl Fn(&str) -> String) -> String {
    let mut parts = query.split(name);
    let head = parts.next().unwrap_or_default().to_owned();
    let calls = parts.filter_map(|part| part.split_once(')'));
    calls.fold(head, |head, (arguments, rest)| format!("{head}{}{rest}", with(arguments)))
}

/// Writes out each `ACL(list, kind, owner)`. Version 17 has given a new right to those who had all.
fn with_rights(query: &str, source_version: u32) -> String {
    let query = expand(query, "ACL(", |arguments| {
        let (list, default) = arguments.split_once(',').unwrap_or_default();
        format!(
            "array(select distinct concat(grantee::regrole, ' ', privilege_type, is_grantable) \
             collate \"C\" from aclexplode(nullif(coalesce({list}, acldefault({default})), '{{}}')) where \
             grantee::regrole::text not in CLUSTER_ROLES and privilege_type not in ('CONNECT', 'NEW_RIGHT') \
             order by 1)"
        )
    });
    let new = if source_version < 170_000 { "MAINTAIN" } else { "" };
    query.replace("NEW_RIGHT", new).replace("CLUSTER_ROLES", CLUSTER_ROLES)
}

/// Writes out each `REST(catalog alias exceptions)`, with the server's [`COLUMNS`].
fn with_rest(query: &str, columns: &[[String; 3]]) -> String {
    let named: BTreeSet<&str> = query.split(|c: char| !c.is_alphanumeric() && c != '_').collect();
    expand(query, "REST(", |arguments| {
        let mut words = arguments.split_whitespace();
        let (catalog, alias) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
        let rest = columns.iter().filter(|[own, name, _]| own == catalog && !named.contains(name.as_str()));
        rest.map(|[_, name, cast]| format!(", {alias}.{name}{cast}")).collect()
    })
}

/// Whether users have put anything into the session's database, besides what the move itself needs.
pub(super) async fn is_used(session: &mut Session) -> MoveResult<bool> {
    let rights = queries(OBJECTS).find(|(kind, _)| *kind == "right").unwrap_or_default().1;
    let query = format!(
        "{OF_USERS} select from pg_depend where refclassid = 'pg_namespace'::regclass and refobjid in \
         (table ns) and classid <> 'pg_extension'::regclass and (classid, objid) not in (table ext) union \
         all select from pg_namespace where oid in (table ns) and nspname <> 'public' and nspname !~ \
         {OF_PROVIDERS} and (tableoid, oid) not in (table ext) union all select from pg_extension where \
         extname <> 'plpgsql' and extname !~ {OF_PROVIDERS} and extnamespace::regnamespace::text <> \
         'trine_statistics' union all select from pg_default_acl union all select from pg_foreign_server \
         union all select from pg_publication where pubname !~ '^trine_move_' union all select from \
         pg_largeobject_metadata union all select from ({}\n) r where grantee::text !~ {OF_PROVIDERS} and \
         grantee::text not in {PROVIDERS} and identity !~ \
         '^pg_catalog.pg_(hba_file_rules|file_settings|show_all_file_settings)' limit 1",
        with_rights(rights, session.version)
    );
    Ok(!session.rows(query).await?.is_empty())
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
    let columns: Vec<[String; 3]> = session.rows(COLUMNS).await?.iter().map(Row::texts::<3>).collect();
    for (kind, query) in queries(OBJECTS) {
        let query = for_version(&with_rights(&with_rest(query, &columns), source_version), session.version);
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

/// The objects of the whole server. `demoted` are the roles whose rights the move changes. A person
/// may make one a superuser again.
async fn shared(session: &mut Session, demoted: &[String], moved: &[String]) -> MoveResult<Catalog> {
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
             order by 1) set_options, rolsuper and to_regrole('trine_move') is not null and ({kept} or \
             rolname in {PROVIDERS}) superuser, case when {kept} then (rolbypassrls, case when rolname <> \
             'app' then (rolcreatedb, rolcreaterole, rolreplication) end) end rights, \
             md5(shobj_description(oid, 'pg_authid')) \"comment\" from pg_roles where {own}"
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
            "select split_part(c, '=', 1), c as options from pg_db_role_setting, unnest(setconfig) c where \
            (setdatabase, setrole) = (0, 0)"
                .to_owned(),
        ),
    ] {
        catalog.add("", kind, answer(session.rows(query).await)?);
    }
    if roles::shows_passwords(session).await? {
        let query = format!(
            "select quote_ident(rolname), rolpassword from pg_authid where {own} and \
             rolname <> 'app' and rolpassword is not null"
        );
        catalog.add("", "password of", answer(session.rows(query).await)?);
    }
    if session.version >= 150_000 {
        let query = "select format('%s %s of %s', privilege_type, parname, grantee::regrole) from \
            pg_parameter_acl, aclexplode(paracl) where grantee <> 10";
        catalog.add("", "right", answer(session.rows(query).await)?);
    }
    Ok(catalog)
}

/// Adds a template in which users have objects. It is not copied, because the session of a subscription would
/// keep everybody from creating a database.
async fn add_template(work: &Move, name: &str, source: &mut Catalog, copy: &mut Catalog) -> MoveResult {
    let mut there = work.source.open(Some(name)).await?;
    if is_used(&mut there).await? {
        let version = there.version;
        source.sections.append(&mut schema(&mut there, name, version).await?.sections);
        source.sections.remove(&(name.to_owned(), "database"));
        let filled = format!(
            "{OF_USERS} select format('%I.%s has rows, which a migration does not copy from there', \
             current_database(), oid::regclass) from pg_class where oid in (table rel) and relkind = 'r' and \
             pg_relation_size(oid) > 0"
        );
        source.obstacles.extend(there.texts(filled).await?);
        let mut here = work.target()?.open(Some(name)).await?;
        copy.sections.append(&mut schema(&mut here, name, version).await?.sections);
    }
    Ok(())
}

/// The catalogs of the source and of the cluster. `None`: the source's schema has changed.
pub(crate) async fn catalogs(work: &Move) -> MoveResult<Option<(Catalog, Catalog)>> {
    let (target, orders) = (work.target()?, work.site().orders);
    let (mut there, mut here) = tokio::try_join!(work.source.open(None), target.open(None))?;
    let moved = databases(&work.source, &mut there, &orders.excluded_databases).await?;
    let demoted =
        there.texts(format!("select rolname from pg_roles where rolsuper or rolname in {PROVIDERS}")).await?;
    let (mut source, mut copy) =
        tokio::try_join!(shared(&mut there, &demoted, &moved), shared(&mut here, &demoted, &moved))?;
    settings::add(work, &mut there, &mut source, &mut copy).await?;
    let superusers = here.texts("select quote_ident(rolname) from pg_roles where rolsuper").await?;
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
        if version / 10_000 != here.version / 10_000 {
            source.notes.extend(there.texts(for_version(&format!("{OF_USERS} {SEARCHED}"), version)).await?);
        }
        for row in there.rows(SUPERUSER_CODE).await? {
            let [_, object, owner] = row.texts();
            source.obstacles.extend((!superusers.contains(&owner)).then(|| {
                format!(
                    "{object} runs as a superuser, and here it does not: give it another owner, or run \
                     `alter role {owner} superuser` here"
                )
            }));
        }
        let errors = work.memo.borrow().restore_errors.get(database).cloned().unwrap_or_default();
        source
            .obstacles
            .extend(errors.iter().map(|why| format!("{database} has what can't be copied: {why}")));
        source.tables.extend(tables(&mut there, database).await?);
    }
    let templates = "select datname from pg_database where datname = 'template1' or datname = 'template0' \
        and datallowconn";
    for name in there.texts(templates).await? {
        if !moved.contains(&name)
            && !orders.excluded_databases.contains(&name)
            && let Err(why) = answer(Box::pin(add_template(work, &name, &mut source, &mut copy)).await)?
        {
            source.obstacles.push(format!("{name} can't be compared: {why}"));
        }
    }
    let mut notes = roles::notes(&mut there).await?;
    let read_only = format!(
        "select format('%I was read-only when the migration began, and stays so', datname) {}",
        super::fence::read_only(&moved)
    );
    notes.extend(here.texts(read_only).await?);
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
        if source.get("the effect of", name).is_some() {
            return true;
        }
        // Only `nologin` is a step of the switch.
        let is_closed = name.starts_with("alter role") && work.memo.borrow().logins.contains(name);
        notes.extend(
            is_closed.then(|| format!("this login is closed on the source, and stays open here: {name}")),
        );
        !is_closed && !["alter role app login", roles::APP_CONNECTS].contains(&name)
    });
    let skipped = format!(
        "select datname from pg_database where datallowconn and not datistemplate except ({DATABASES})"
    );
    let behind = there.texts(skipped).await?.into_iter().chain(orders.excluded_databases);
    notes.extend(behind.map(|name| format!("the database {name} stays behind")));
    source.notes.extend(notes);
    Ok(Some((source, copy)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_column_that_no_query_knows_is_compared() {
        let columns = [["pg_x", "named", ""], ["pg_x", "odd", ""], ["pg_x", "new", "::t"], ["pg_y", "y", ""]];
        let columns = columns.map(|column| column.map(String::from));
        assert_eq!(with_rest("select f(named) REST(pg_x x odd);", &columns), "select f(named) , x.new::t;");
    }
}
