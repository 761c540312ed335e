//! After streaming: checks the indexes that another library may have sorted, and rebuilds the wrong ones.

use trine_engine::postgres::move_checks::DATABASES;

use super::literal;
use crate::error::{MoveResult, answer};
use crate::state::{Move, log};

/// The indexes with a collation whose recorded version is missing, or is not that of this machine.
fn doubtful(version: u32) -> String {
    let is_default_equal = match version {
        ..150_000 => "datcollate ~ '^(C|POSIX)$'",
        _ => {
            "datlocprovider = 'c' and datcollate ~ '^(C|POSIX)$' or \
              datcollversion = pg_database_collation_actual_version(d.oid)"
        }
    };
    format!(
        "select c.oid::regclass from pg_index join pg_class c on c.oid = indexrelid, pg_database d where \
         datname = current_database() and indisvalid and relkind = 'i' and relpersistence = 'p' and exists \
         (select from pg_collation l where l.oid = any (indcollation) and case when collprovider = 'd' then \
         {is_default_equal} else collcollate ~ '^(C|POSIX)$' or collversion = \
         pg_collation_actual_version(l.oid) end is not true) and relam = (select oid from pg_am where \
         amname = 'btree') order by indisunique desc, relpages"
    )
}

pub(super) async fn check(work: &Move) -> MoveResult {
    let (server, mut outcome) = (work.target()?, Ok(()));
    work.has_burdened.set(true);
    for database in server.open(None).await?.texts(DATABASES).await? {
        let mut session = server.open(Some(&database)).await?;
        let indexes = session.texts(doubtful(session.version)).await?;
        // This is amcheck's function, without a trace in the database.
        session.run("set lock_timeout = 0").await?;
        let create = "create function pg_temp.check_order(regclass) returns void strict language c as \
            '$libdir/amcheck', 'bt_index_check'";
        if !indexes.is_empty() {
            answer(session.run(create).await)?.err().iter().for_each(log);
        }
        for index in indexes {
            work.progress(format!("checking the order of the index {database}.{index}"));
            if let Err(why) =
                answer(session.run(format!("select pg_temp.check_order({})", literal(&index))).await)?
            {
                log(&format!("the index {database}.{index} is rebuilt: {why}"));
                // Its table's clients wait, because they would miss rows and make duplicates.
                let rebuilt = session.run(format!("reindex index {index}")).await;
                outcome = outcome.and(
                    rebuilt
                        .map_err(|error| error.at(format!("the index {database}.{index} is out of order"))),
                );
            }
        }
    }
    outcome
}
