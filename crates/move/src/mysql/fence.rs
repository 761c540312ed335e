//! Finds who can write to a source in spite of `read_only`, and stops them.

use std::collections::BTreeSet;

use trine_endpoint::mysql_tokens;

use super::accounts::{HAS_PASSWORD, OWN_USERS};
use super::requirements::replicates;
use super::{literal, of_users};
use crate::error::{MoveResult, answer};
use crate::server::{Row, Session};
use crate::state::Move;

/// Whether `user` has a right of its own that `read_only` does not stop.
const IS_SUPERUSER: &str = "cast(quote(user) as binary) in (select cast(substring_index(grantee, '@', 1) as \
    binary) from information_schema.user_privileges where privilege_type in ('SUPER', 'READ_ONLY ADMIN', \
    'CONNECTION_ADMIN'))";
/// Since MariaDB 12, `read_only` has a value for this.
pub(super) const STOPS_SUPERUSERS: &str =
    "(concat(@@read_only) = 'NO_LOCK_NO_ADMIN' /*!50708 or @@super_read_only */)";
/// Stands for all users as the member of a role.
const EVERYBODY: &str = "";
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
    match source.version {
        _ if !source.is_mariadb() => "super_read_only",
        ..110_200 => "tx_read_only",
        _ => "transaction_read_only",
    }
}

/// Those who have a role, and have the right of one of the `holders`. `grants` has each role with a member.
fn heirs(mut holders: BTreeSet<String>, grants: &[[String; 2]]) -> BTreeSet<String> {
    while let Some([_, member]) =
        grants.iter().find(|[role, member]| holders.contains(role) && !holders.contains(member))
    {
        holders.insert(member.clone());
    }
    holders.retain(|name| grants.iter().any(|[_, member]| member == name));
    holders
}

/// The condition that `user` is a superuser with roles. Each role counts, because a session can activate it.
async fn superusers_with_roles(source: &mut Session) -> MoveResult<String> {
    let holders = format!("select user from mysql.user where user <> '' and {IS_SUPERUSER}");
    let (holders, grants) = match source.version {
        // The view has no roles here. The bit is READ_ONLY ADMIN.
        _ if source.is_mariadb() => (
            holders
                + " or is_role = 'Y' and super_priv = 'Y' /*M!100502 union select user from \
                mysql.global_priv where host = '' and \
                cast(json_value(priv, '$.access') as unsigned) & 1 << 33 */",
            "select role, user from mysql.roles_mapping where user <> '' \
            /*M!101100 union select 'PUBLIC', '' */",
        ),
        ..80_000 => return Ok("false".to_owned()),
        _ => (holders, "select from_user, to_user from mysql.role_edges where to_user <> ''"),
    };
    let mut grants: Vec<[String; 2]> = source.rows(grants).await?.iter().map(Row::texts).collect();
    let mandatory = source.row("select concat('' /*!80000 , @@mandatory_roles */)").await?.text(0);
    let tokens: Vec<&[u8]> = mysql_tokens(mandatory.as_bytes(), true).map(|(_, token)| token).collect();
    for role in tokens.split(|token| *token == b",") {
        let name: Vec<u8> = role
            .iter()
            .take_while(|token| !token.starts_with(b"@"))
            .flat_map(|token| token.to_vec())
            .collect();
        let name = String::from_utf8_lossy(&name).trim_matches(['`', '\'', '"']).to_owned();
        grants.extend((!name.is_empty()).then(|| [name, EVERYBODY.to_owned()]));
    }
    let heirs = heirs(source.texts(holders).await?.into_iter().collect(), &grants);
    let names: String = heirs.iter().map(|name| format!(", {}", literal(name))).collect();
    Ok(format!("({} or cast(user as binary) in (''{names}))", heirs.contains(EVERYBODY)))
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
            return Ok(Some(
                "it is a replica. End the writes of its primary, and let it catch up. If it no longer is \
                 one, run `reset replica all` there, and on MariaDB grant slave monitor to the migration user"
                    .to_owned(),
            ));
        }
        let with_roles = superusers_with_roles(source).await?;
        // `read_only` looks at the definer of a routine, so each caller may write like a superuser.
        let routines = format!(
            "select name from (select concat(routine_schema, '.', routine_name) name, \
             substring_index(definer, '@', 1) user from information_schema.routines where security_type = \
             'DEFINER' and {}) r where {IS_SUPERUSER} or {with_roles} limit 1",
            of_users("routine_schema")
        );
        let (with_roles, how) = match source.texts(routines).await?.first() {
            Some(name) => ("true".to_owned(), format!(" in routines of a superuser, such as {name}")),
            None => (with_roles, String::new()),
        };
        let writers = format!(
            "select concat('connection ', trx_mysql_thread_id, ' has an open transaction with changes') from \
             information_schema.innodb_trx where trx_rows_modified > 0;
             select concat(user, ' has a session, and read_only does not stop this user', {}) {sessions} and \
             command not like 'Binlog%' and ({IS_APPLICATION} or user not in ('root', {OWN_NAME})) \
             and not {STOPS_SUPERUSERS} and ({IS_SUPERUSER} or {with_roles})",
            literal(&how)
        );
        if let Some(first) = source.texts(writers).await?.into_iter().next() {
            return Ok(Some(first));
        }
        let Some(user) = self.idle_writer(source, &with_roles).await? else { return Ok(None) };
        Ok((!may_close(source).await?)
            .then(|| format!("read_only does not stop {user}{how}: set the global {} there", switch(source))))
    }

    /// A superuser who could connect and write, and whom an application uses: it was seen, or there is no
    /// other user.
    async fn idle_writer(&self, source: &mut Session, with_roles: &str) -> MoveResult<Option<String>> {
        let query = format!(
            "select user, {IS_SUPERUSER} or {with_roles}, user = {OWN_NAME} from mysql.user \
             where not @@global.{} and not {STOPS_SUPERUSERS} and user not rlike '{OWN_USERS}' and \
             {HAS_PASSWORD} and (insert_priv = 'Y' or {with_roles} or user in (select d.user from mysql.db d \
             union select t.user from mysql.tables_priv t))",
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
    let switch = switch(source);
    if !source.is_mariadb() {
        drop(answer(source.run("set global super_read_only = @@read_only").await)?);
    } else if may_close(source).await? && !source.row(format!("select @@global.{switch}")).await?.is_true(0) {
        work.remember(target, |memo| memo.has_closed_source = true).await?;
        source.run(format!("set global {switch} = on")).await?;
    }
    Ok(())
}

/// After a promotion that was given up.
pub(super) async fn reopen(work: &Move) -> MoveResult {
    if work.memo.borrow().has_closed_source {
        let mut source = work.source.open(None).await?;
        let switch = switch(&source);
        source.run(format!("set global {switch} = off")).await?;
        work.remember(&mut work.target()?.open(None).await?, |memo| memo.has_closed_source = false).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_right_passes_through_nested_roles() {
        let grants = [["team", "web"], ["admin", "team"], ["web", "admin"], ["reader", "report"]];
        let grants = grants.map(|pair| pair.map(String::from));
        let found = heirs(["admin", "root"].map(String::from).into(), &grants);
        assert_eq!(found.into_iter().collect::<Vec<_>>(), ["admin", "team", "web"]);
    }
}
