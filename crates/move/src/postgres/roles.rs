//! The statements that make the roles of a server, with the hashes of their passwords and with their rights.
//!
//! A superuser becomes a role without a login, because the endpoints would open it to the network. Its views
//! and functions keep their access to all rows and to the server's statistics.

use super::{CLUSTER_ROLES, PROVIDERS, array, literal};
use crate::definitions::{Definition, step};
use crate::error::MoveResult;
use crate::server::{Row, Session};

/// For each role in `r`: its name, its attributes, and its further statements. A list that quotes its items
/// can't be set from one literal. A comment may be in the encoding of any database.
const STATEMENTS: &str = "select quote_ident(rolname), concat_ws(' ',
    case when rolinherit then 'inherit' else 'noinherit' end,
    case when rolbypassrls or rolsuper then 'bypassrls' else 'nobypassrls' end,
    case when rolcreatedb and not is_cut then 'createdb' else 'nocreatedb' end,
    case when rolcreaterole and not is_cut then 'createrole' else 'nocreaterole' end,
    case when rolreplication and not is_cut then 'replication' else 'noreplication' end,
    'connection limit', rolconnlimit, 'valid until ' || quote_literal(rolvaliduntil),
    'password ' || quote_literal(nullif(rolpassword, '********'))), to_json(array(
    select format('grant %s to %I %s', roleid::regrole, rolname,
        case when current_setting('server_version_num')::int >= 160000
        then format('with admin %s, inherit %s, set %s', bool_or(admin_option)::text,
            max(to_jsonb(m) ->> 'inherit_option'), max(to_jsonb(m) ->> 'set_option'))
        when bool_or(admin_option) then 'with admin option' end)
    from pg_auth_members m where member = r.id and roleid::regrole::text not in CLUSTER group by roleid
    union all select format('do %L', format('begin grant pg_read_all_data, pg_write_all_data to %I; \
        exception when undefined_object then end', rolname))
    where rolsuper and rolname <> 'app'
    union all select format('grant pg_monitor to %I', rolname) where rolsuper and rolname <> 'app'
    union all select format('comment on role %I is %s', rolname, coalesce('E''' || replace(encode(replace(
        shobj_description(r.id, 'pg_authid'), '\\', '\\\\')::bytea, 'escape'), '''', '''''') || '''', 'null'))
    union all select format(case when c ~ '^(search_path|temp_tablespaces|[a-z]+_preload_libraries)='
        then 'select pg_catalog.set_config(%1$L, %2$L, true); alter role %3$I %4$s set %1$I from current'
        else 'alter role %3$I %4$s set %1$I = %2$L' end,
        split_part(c, '=', 1), substr(c, strpos(c, '=') + 1), rolname, 'in database ' || quote_ident(datname))
    from pg_db_role_setting left join pg_database d on d.oid = setdatabase, unnest(setconfig) c
    where setrole = r.id PARAMETERS order by 1)) from r order by 1";
const PARAMETERS: &str = "union all select format('grant %s on parameter %I to %I', privilege_type, parname, \
    rolname) from pg_parameter_acl, aclexplode(paracl) where grantee = r.id and not rolsuper";

/// The nodes check their endpoints with this login.
pub(super) const APP_CONNECTS: &str = "grant connect on database app to app";

pub(crate) async fn shows_passwords(source: &mut Session) -> MoveResult<bool> {
    Ok(source.row("select has_column_privilege('pg_authid', 'rolpassword', 'select')").await?.is_true(0))
}

pub(crate) async fn read(source: &mut Session) -> MoveResult<Vec<Definition>> {
    let view = if shows_passwords(source).await? { "pg_authid" } else { "pg_roles" };
    let query = format!(
        "with r as (select oid id, *, rolname = 'app' or rolsuper or rolname in {PROVIDERS} is_cut from \
         {view} where rolname !~ '^pg_' and rolname not in {CLUSTER_ROLES}) {}",
        STATEMENTS
            .replace("CLUSTER", CLUSTER_ROLES)
            .replace("PARAMETERS", if source.version < 150_000 { "" } else { PARAMETERS })
    );
    source.rows(query).await?.iter().map(definition).collect()
}

fn definition(row: &Row) -> MoveResult<Definition> {
    let [name, attributes, grants] = row.texts();
    let role = format!("to_regrole({})", literal(&name));
    let reset = format!(
        "declare s text; begin for s in select format('revoke %s from %s cascade', roleid::regrole, {role}) \
         from pg_auth_members where member = {role} and ({role}::text <> 'app' or roleid::regrole::text \
         not in ('pg_read_all_settings', 'pg_stat_scan_tables')) union all \
         select format('alter role %s %s reset all', {role}, 'in database ' || quote_ident(datname)) from \
         pg_db_role_setting left join pg_database d on d.oid = setdatabase where setrole = {role} union all \
         select format('alter role %I valid until ''infinity''', rolname) from pg_roles where oid = {role} \
         and rolvaliduntil is not null loop execute s; end loop; end"
    );
    let create = literal(&format!("begin if {role} is null then create role {name}; end if; end"));
    Ok(Definition {
        reset: format!("do {}", literal(&reset)),
        removal: if name == "app" { String::new() } else { format!("drop role if exists {name}") },
        creation: vec![step(format!("do {create}; alter role {name} {attributes}"))],
        grants: serde_json::from_str::<Vec<String>>(&grants)?.into_iter().map(step).collect(),
        name,
    })
}

/// The query for the statements that let roles log in, also to these databases.
pub(crate) fn logins(databases: &[String]) -> String {
    format!(
        "select format('alter role %I login', rolname) from pg_roles where rolcanlogin and not rolsuper and \
         rolname not in {CLUSTER_ROLES} and rolname not in {PROVIDERS} union select \
         format('grant connect on database %I to %s', datname, coalesce(nullif(grantee, 0)::regrole::text, \
         'public')) from pg_database, aclexplode(nullif(coalesce(datacl, acldefault('d', datdba)), '{{}}')) \
         where privilege_type = 'CONNECT' and grantee::regrole::text not in {CLUSTER_ROLES} and \
         datname = any ({})",
        array(databases)
    )
}

/// What differs for the roles in each move.
pub(crate) async fn notes(source: &mut Session) -> MoveResult<Vec<String>> {
    source.texts(format!(
        "select format('%I is no superuser here, and can''t log in', rolname) from pg_roles where rolsuper \
         and rolname <> 'app' and rolname not in {CLUSTER_ROLES} and rolname not in {PROVIDERS}"
    )).await
}
