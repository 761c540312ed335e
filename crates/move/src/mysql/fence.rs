//! Finds who can write to a source in spite of `read_only`, and stops them.

use std::collections::BTreeSet;

use super::accounts::{HAS_PASSWORD, OWN_USERS};
use super::requirements::{NO_REPLICA, replicates};
use crate::error::{MoveResult, answer};
use crate::server::Session;
use crate::state::Move;

const SUPERUSERS: &str = "(select cast(substring_index(grantee, '@', 1) as binary) from \
    information_schema.user_privileges where privilege_type in ('SUPER', 'READ_ONLY ADMIN', \
    'CONNECTION_ADMIN'))";
const OWN_NAME: &str = "substring_index(current_user(), '@', 1)";
/// The session of the person who makes the switch has no database, or is local.
const IS_APPLICATION: &str = "db is not null and host <> 'localhost'";

#[derive(Default)]
pub(super) struct Fence {
    /// The users that were seen with the session of an application.
    clients: BTreeSet<String>,
}

/// The setting that stops superusers too. That of MariaDB holds for new sessions.
fn switch(source: &Session) -> &'static str {
    if source.is_mariadb() { "tx_read_only" } else { "super_read_only" }
}

impl Fence {
    /// Why the source may get further writes.
    pub(super) async fn obstacle(
        &mut self,
        source: &mut Session,
        is_read_only: bool,
    ) -> MoveResult<Option<String>> {
        let sessions = format!("from information_schema.processlist where user not rlike '{OWN_USERS}'");
        self.clients.extend(
            source
                .texts(format!("select user {sessions} and {IS_APPLICATION} and user <> {OWN_NAME}"))
                .await?,
        );
        if !is_read_only {
            return Ok(Some("stop its writers, and set read_only there".to_owned()));
        }
        if replicates(source).await? {
            return Ok(Some(format!(
                "it is a replica. End the writes of its primary, and let it catch up. {NO_REPLICA}"
            )));
        }
        let writers = format!(
            "select concat('connection ', trx_mysql_thread_id, ' has an open transaction with changes') from \
             information_schema.innodb_trx where trx_rows_modified > 0;
             select concat(user, ' has a session, and read_only does not stop this user') {sessions} and \
             command not like 'Binlog%' and ({IS_APPLICATION} or user not in ('root', {OWN_NAME})) \
             /*!50708 and not @@super_read_only */ and cast(quote(user) as binary) in {SUPERUSERS}"
        );
        if let Some(first) = source.texts(writers).await?.into_iter().next() {
            return Ok(Some(first));
        }
        let Some(user) = self.idle_writer(source).await? else { return Ok(None) };
        Ok((!may_close(source).await?)
            .then(|| format!("read_only does not stop {user}: set the global {} there", switch(source))))
    }

    /// A superuser who could connect and write, and whom an application uses: it was seen, or there is no
    /// other user.
    async fn idle_writer(&self, source: &mut Session) -> MoveResult<Option<String>> {
        let query = format!(
            "select user, cast(quote(user) as binary) in {SUPERUSERS}, user = {OWN_NAME} from mysql.user \
             where not @@global.{} and user not rlike '{OWN_USERS}' and {HAS_PASSWORD} and \
             (insert_priv = 'Y' or user in (select d.user from mysql.db d union select t.user from \
             mysql.tables_priv t))",
            switch(source)
        );
        let users = source.rows(query).await?;
        let has_no_other = users.iter().all(|user| user.is_true(1) || user.is_true(2));
        let mut superusers = users.iter().filter(|user| user.is_true(1)).map(|user| user.text(0));
        Ok(superusers.find(|name| has_no_other || self.clients.contains(name)))
    }
}

async fn may_close(source: &mut Session) -> MoveResult<bool> {
    let query = "select super_priv = 'Y' from mysql.user where concat(user, '@', host) = current_user()";
    Ok(source.row(query).await?.is_true(0))
}

/// Stops the superusers, if the move's user may. In MySQL, this ends with `read_only`.
pub(super) async fn close(work: &Move, source: &mut Session, target: &mut Session) -> MoveResult {
    if !source.is_mariadb() {
        drop(answer(source.run("set global super_read_only = @@read_only").await)?);
    } else if may_close(source).await? && !source.row("select @@global.tx_read_only").await?.is_true(0) {
        work.remember(target, |memo| memo.has_closed_source = true).await?;
        source.run("set global tx_read_only = on").await?;
    }
    Ok(())
}

/// After a promotion that was given up.
pub(super) async fn reopen(work: &Move) -> MoveResult {
    if work.memo.borrow().has_closed_source {
        work.source.open(None).await?.run("set global tx_read_only = off").await?;
        work.remember(&mut work.target()?.open(None).await?, |memo| memo.has_closed_source = false).await?;
    }
    Ok(())
}
