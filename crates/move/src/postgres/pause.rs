//! What no subscription carries: sequences and materialized views. Both are rehearsed, and repeated in the
//! pause.

use std::time::Duration;

use tokio::time::Instant;

use super::{OF_USERS, literal};
use crate::error::{MoveResult, answer};
use crate::server::Session;
use crate::state::log;

/// Each sequence takes a lock until its statement ends.
const SEQUENCES_AT_ONCE: usize = 200;
/// How long the pause may refresh the materialized views of all databases. The others follow afterwards.
pub(super) const VIEW_BUDGET: Duration = Duration::from_secs(1);

pub(super) async fn copy_sequences(source: &mut Session, target: &mut Session) -> MoveResult {
    let names = source.texts(format!(
        "{OF_USERS} select oid::regclass from pg_class where relkind = 'S' and (oid in (table rel) or oid in \
         (select unnest(extconfig) from pg_extension) and has_table_privilege(oid, 'select'))"
    )).await?;
    for part in names.chunks(SEQUENCES_AT_ONCE) {
        let query: String =
            part.iter().map(|name| format!("select last_value, is_called from {name};")).collect();
        let mut calls = Vec::new();
        for (name, row) in part.iter().zip(source.rows(query).await?) {
            // The comparison names one that is missing.
            calls.push(format!(
                "setval(to_regclass({}), '{}', {})",
                literal(name),
                row.number::<i64>(0)?,
                row.is_true(1)
            ));
        }
        target.run(format!("select {}", calls.join(", "))).await?;
    }
    Ok(())
}

/// The statements that give these settings the values that the clients of the source's database have.
pub(super) async fn client_settings(source: &mut Session, scope: &str, names: &str) -> MoveResult<String> {
    let query = format!(
        "select format('set {scope} %s = %s;', name, coalesce((select quote_literal(split_part(c, '=', 2)) \
         from pg_db_role_setting join pg_database d on d.oid = setdatabase, unnest(setconfig) c where \
         setrole = 0 and datname = current_database() and c ilike name || '=%'), 'default')) from \
         unnest('{{{names}}}'::text[]) name"
    );
    Ok(source.texts(query).await?.concat())
}

async fn view_settings(source: &mut Session) -> MoveResult<String> {
    let names = "timezone,datestyle,intervalstyle,lc_monetary,lc_numeric,lc_time,row_security,bytea_output,\
        default_text_search_config";
    client_settings(source, "local", names).await
}

/// The filled materialized views, each after those that it reads.
async fn views(session: &mut Session) -> MoveResult<Vec<String>> {
    session.texts(
        "with recursive reads (top, id, depth) as (select oid, oid, 0 from pg_class where relkind = 'm' and \
         relispopulated union select top, refobjid, depth + 1 from reads join pg_rewrite r on ev_class = id \
         join pg_depend on (classid, objid) = (r.tableoid, r.oid) where refclassid = 'pg_class'::regclass \
         and refobjid <> id and depth < 100) \
         select top::regclass from reads group by 1 order by max(depth), 1",
    ).await
}

/// One that can't be filled stays empty, which the comparison names.
pub(super) async fn fill_views(source: &mut Session, target: &mut Session) -> MoveResult {
    let (mut left, settings) = (views(source).await?, view_settings(source).await?);
    // A function hides what it reads.
    for is_last in [false, true] {
        for view in std::mem::take(&mut left) {
            match answer(
                target.run(format!("{settings} refresh materialized view {view}; analyze {view}")).await,
            )? {
                Err(why) if is_last => log(&format!("can't fill {view} in {why}")),
                outcome => left.extend(outcome.err().map(|_| view)),
            }
        }
    }
    Ok(())
}

/// Refreshes views until `deadline`. Returns the statements for the others, which let readers go on if they
/// can.
pub(super) async fn refresh_views(
    source: &mut Session,
    target: &mut Session,
    deadline: Instant,
) -> MoveResult<Vec<String>> {
    let (mut later, settings) = (Vec::new(), view_settings(source).await?);
    for view in views(target).await? {
        let (refresh, left) =
            (format!("refresh materialized view {view}"), (deadline - Instant::now()).as_millis());
        if later.is_empty() && left > 0 {
            target.run(format!("set statement_timeout = {left}")).await?;
            let is_done = target.run(format!("{settings} {refresh}")).await.is_ok();
            // The limit may end this statement, too.
            while target.run("set statement_timeout = 0").await.is_err_and(|error| error.has_code("57014")) {}
            if is_done {
                continue;
            }
        }
        later.push(format!(
            "do {}",
            literal(&format!(
                "begin set local lock_timeout = 0; {settings} begin \
             refresh materialized view concurrently {view}; exception when others then {refresh}; end; end"
            ))
        ));
    }
    Ok(later)
}
