//! Keeps the source's code from the rights of a superuser while rows arrive.
//!
//! The plain role `trine_move` writes the rows. No trigger fires, and the functions of a table's owner run as
//! this owner. A setting that ends with `trine_move` marks each change of a function, so it can be undone.

use super::{OF_USERS, for_version};
use crate::error::MoveResult;
use crate::server::Session;

pub(super) const ROLE: &str = "trine_move";

/// The server computes constant calls when it creates a table. So while a superuser restores the schema, each
/// function runs as its owner.
pub(super) const GUARD: &str = "create function pg_catalog.trine_move() returns event_trigger language \
    plpgsql set search_path = '' as $$ declare f regprocedure; begin for f in select p.oid from \
    pg_event_trigger_ddl_commands() join pg_proc p on (p.tableoid, p.oid) = (classid, objid) where not \
    prosecdef and not in_extension loop execute format('alter function %s security definer set \
    application_name = trine_move', f); end loop; end $$; create event trigger trine_move on \
    ddl_command_end when tag in ('CREATE FUNCTION') execute function pg_catalog.trine_move(); \
    alter event trigger trine_move enable always";
pub(super) const END_GUARD: &str = "drop function pg_catalog.trine_move() cascade";

/// Gives the functions their own definitions back.
pub(super) const RELEASE: &str = "select format('alter function %s %s reset %s', oid::regprocedure, case \
    when c ~ '^application_name' then 'security invoker' end, split_part(c, '=', 1)) from pg_proc, \
    unnest(proconfig) c where c ~ '^(application_name=|search_path=.*)trine_move$'";

/// The functions that run when a row is written or a materialized view is filled, with that object's owner.
const CALLED: &str = ", called as (select p.oid::regprocedure f, prosecdef, proconfig, \
    bool_or(proowner = coalesce(c.relowner, t.typowner)) is_of_owner from pg_proc p \
    join pg_language l on l.oid = prolang join pg_depend d on (refclassid, refobjid) = (p.tableoid, p.oid) \
    left join pg_constraint k on (k.tableoid, k.oid) = (classid, objid) \
    left join pg_attrdef e on (e.tableoid, e.oid) = (classid, objid) \
    left join pg_attribute a on (attrelid, attnum) = (adrelid, adnum) and attgenerated <> '' \
    left join pg_class c on c.oid = coalesce(conrelid, attrelid, \
        case when classid = 'pg_class'::regclass then objid end) \
    left join pg_type t on t.oid = contypid where pronamespace in (table ns) and prokind = 'f' and \
    lanname not in ('c', 'internal') and (p.tableoid, p.oid) not in (table ext) group by 1, 2, 3)";

/// On the source: the statements that give triggers the modes that [`confine`] takes from them.
pub(super) async fn trigger_modes(source: &mut Session) -> MoveResult<Vec<String>> {
    source
        .texts(for_version(&triggers("case mode when 'A' then 'always' else 'replica' end"), source.version))
        .await
}

fn triggers(mode: &str) -> String {
    format!(
        "select head || {mode} || tail from (select format('alter table only %s enable ', \
         tgrelid::regclass), tgenabled, format(' trigger %I', tgname) from pg_trigger where not \
         (tgisinternal and tgconstraint <> 0) union all select format('alter event trigger %I enable ', \
         evtname), evtenabled, '' from pg_event_trigger) t (head, mode, tail) where mode in ('A', 'R')"
    )
}

/// May be repeated. A subscription has no search path, so the functions get `path`, which is their clients'.
pub(super) async fn confine(target: &mut Session, path: &str) -> MoveResult {
    target.run_generated(triggers("''")).await?;
    let statements = target
        .texts(format!(
            "{OF_USERS}{CALLED} select format('alter function %s security definer set application_name = \
         trine_move', f) from called where is_of_owner and not prosecdef
         union all select format('grant usage on schema %s to {ROLE}', oid::regnamespace) from ns
         union all select format('grant execute on function %s to {ROLE}', oid::regprocedure) from pg_proc \
         where pronamespace in (table ns) and prokind = 'f' and (not prosecdef or oid in (select f from \
         called)) and not has_function_privilege('{ROLE}', oid, 'execute')
         union all select format('grant select, insert, update, delete, truncate on %s to {ROLE}', \
         oid::regclass) from pg_class where relnamespace in (table ns) and relkind = 'r' and not \
         has_table_privilege('{ROLE}', oid, 'truncate')
         union all select format('grant connect on database %I to {ROLE}', current_database());
         select format('select pg_catalog.set_config(''search_path'', %L, true)', {});
         {OF_USERS} select format('alter function %s set search_path from current', p.oid::regprocedure) \
         from pg_proc p join pg_language l on l.oid = prolang where pronamespace in (table ns) and \
         prokind = 'f' and lanname not in ('c', 'internal') and (p.tableoid, p.oid) not in (table ext) and \
         coalesce(proconfig::text, '') !~ 'search_path='",
            super::literal(&format!("{}, {ROLE}", if path.trim().is_empty() { "pg_catalog" } else { path }))
        ))
        .await?;
    target.run(statements.join(";")).await
}
