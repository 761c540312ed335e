//! Makes sure that the source of subscriptions takes no more writes.
//!
//! A person locks the roles out. A superuser and the move's role can't be locked out, so the promotion makes
//! the databases read-only, and then makes sure that no older session is left.

use super::{CLUSTER_ROLES, PROVIDERS, array, quoted, roles};
use crate::error::MoveResult;
use crate::server::{APPLICATION, Session};
use crate::state::Move;

/// PostgreSQL keeps this spelling, which tells the promotion's setting from a person's.
const OWN_VALUE: &str = "YeS";
/// Matches all other spellings of true.
const PERSONS_VALUES: &str = "(?!YeS)([oO][nN]|[tTyY1].*)";

/// Continues a query of `pg_database d`.
fn has_setting(values: &str) -> String {
    format!(
        "exists (select from pg_db_role_setting, unnest(setconfig) c where (setdatabase, setrole) = \
         (d.oid, 0) and c ~ '^default_transaction_read_only=({values})$')"
    )
}

/// The databases that no person has made read-only.
fn open(databases: &[String]) -> String {
    format!(
        "from pg_database d where datname = any ({}) and not {}",
        array(databases),
        has_setting(PERSONS_VALUES)
    )
}

/// The others.
pub(super) fn read_only(databases: &[String]) -> String {
    format!(
        "from pg_database d where datname = any ({}) and {}",
        array(databases),
        has_setting(PERSONS_VALUES)
    )
}

/// The databases that have been read-only since before their first copy. In the others, the same setting is a
/// step of the switch.
pub(super) async fn archives(
    work: &Move,
    (source, target): (&mut Session, &mut Session),
    databases: &[String],
) -> MoveResult<Vec<String>> {
    let mut closed = source.texts(format!("select datname {}", read_only(databases))).await?;
    work.remember(target, |memo| {
        for name in databases {
            let is_new = !memo.schemas.contains_key(name);
            *memo.was_read_only.entry(name.clone()).or_insert(is_new) &= closed.contains(name);
        }
    })
    .await?;
    closed.retain(|name| work.memo.borrow().was_read_only.get(name) == Some(&true));
    Ok(closed)
}

/// Of the cluster's `databases`, makes only the `archives` read-only.
pub(super) async fn keep_archives(
    target: &mut Session,
    databases: &[String],
    archives: &[String],
) -> MoveResult {
    let query = format!(
        "select format('alter database %I set default_transaction_read_only = on', datname) {}; \
         select format('alter database %I reset default_transaction_read_only', datname) {} and \
         datname <> all ({})",
        open(archives),
        read_only(databases),
        array(archives)
    );
    target.run_generated(query).await
}

/// Why the source may get further writes.
pub(super) async fn obstacle(
    work: &Move,
    source: &mut Session,
    databases: &[String],
) -> MoveResult<Option<String>> {
    let logins = source.texts(roles::logins(databases)).await?;
    let has_locked = work.memo.borrow().logins.iter().any(|login| !logins.contains(login));
    let (moved, name) = (format!("= any ({})", array(databases)), &work.name);
    let all = source
        .texts(format!(
        "select format('%I can still log in to %I', rolname, datname) from pg_roles r, pg_database d where \
         rolcanlogin and not rolsuper and rolname <> session_user and rolname not in {PROVIDERS} and \
         rolname not in {CLUSTER_ROLES} and \
         datname {moved} and has_database_privilege(r.oid, d.oid, 'connect') limit 1;
         select format('%I can still write: run there `alter database %I set default_transaction_read_only \
         = on`', session_user, datname) {} and not ({has_locked} and pg_has_role(datdba, 'usage'));
         select format('%I has a session in %I', usename, datname) from pg_stat_activity where \
         usename is not null and (usename, application_name) <> ('trine', 'trine_agent') and \
         datname {moved} and usename not in {PROVIDERS} and (usename <> session_user or \
         backend_type !~* 'walsender|launcher|scheduler' \
         and application_name not in ('{APPLICATION}', '{name}'));
         select format('%I has a prepared transaction', database) from pg_prepared_xacts where \
         database {moved};
         select format('it has the subscription %I: end the writes of the publisher, and disable it', \
         subname) from pg_subscription join pg_database d on d.oid = subdbid where subenabled and \
         datname {moved}",
        open(databases)
    ))
        .await?;
    Ok(all.first().map(|why| format!("the source may still get writes: {why}")))
}

pub(super) async fn close(source: &mut Session, databases: &[String]) -> MoveResult {
    for name in source.texts(format!("select datname {}", open(databases))).await? {
        source
            .run(format!(
                "alter database {} set default_transaction_read_only = '{OWN_VALUE}'",
                quoted(&name)
            ))
            .await?;
    }
    Ok(())
}

/// After a promotion that was given up.
pub(super) async fn reopen(work: &Move, source: &mut Session) -> MoveResult {
    // Another cluster may have closed a database that this one does not move.
    source.run_generated(format!(
        "select format('alter database %I reset default_transaction_read_only', datname) from pg_database d \
         where datname = any ({}) and {}",
        array(&work.memo.borrow().schemas.keys().cloned().collect::<Vec<_>>()), has_setting(OWN_VALUE)
    )).await
}

/// How many rows the source has changed in each database, by its statistics. These need no slot.
pub(super) async fn written_rows(work: &Move) -> MoveResult<Vec<(String, u64)>> {
    let (mut all, databases) = (Vec::new(), work.memo.borrow().schemas.clone());
    for database in databases.into_keys() {
        let query = "select coalesce(sum(n_tup_ins + n_tup_upd + n_tup_del), 0) from pg_stat_user_tables \
            where schemaname !~ '^pg_temp'";
        let count = work.source.open(Some(&database)).await?.row(query).await?.number(0)?;
        all.push((database, count));
    }
    Ok(all)
}
