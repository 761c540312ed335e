//! The statements that make the accounts of a server, with the hashes of their passwords and with their
//! rights.

use trine_endpoint::mysql_tokens;

use super::literal;
use crate::definitions::{Definition, Step, step};
use crate::error::MoveResult;
use crate::server::Session;

/// The users of a cluster, of the server and of the providers. An anonymous one would take the place of
/// others.
pub(super) const OWN_USERS: &str = "^(trine(_admin|_replication|_import)?|mysql[.].*|mariadb[.]sys|\
    rds(admin|repladmin(_priv_checks_user)?|proxyadmin|topmgr|writeforwarduser)|azure_superuser|\
    cloudsql(applier|export|import|observabilityadmin|oneshot|replica))?$";
/// An account without a password stays locked, because it would be open to the network.
pub(super) const HAS_PASSWORD: &str =
    "(authentication_string not in ('', 'invalid') /*M! or password not in ('', 'invalid') */)";
/// The cluster looks up no names of hosts. After a restart, MariaDB does not even find such an account.
pub(super) const HAS_HOST_NAME: &str = "(host <> 'localhost' and host rlike '^[^:]*[a-z][^:]*$')";
pub(crate) const APP: &str = "'app'@'%'";

/// Where these words begin, outside of names and texts.
pub(super) fn find(text: &[u8], words: &[&str]) -> Option<usize> {
    let tokens: Vec<_> = mysql_tokens(text, true).collect();
    let mut runs = tokens.windows(words.len());
    runs.find(|run| run.iter().zip(words).all(|((_, token), word)| *token == word.as_bytes()))?
        .first()
        .map(|(at, _)| *at)
}

fn split<'a>(text: &'a str, words: &[&str]) -> Option<(&'a str, &'a str)> {
    text.split_at_checked(find(text.as_bytes(), words)?)
}

pub(crate) async fn read(source: &mut Session) -> MoveResult<Vec<Definition>> {
    // A role of MariaDB has no host.
    let list = format!(
        "select concat(quote(user), if(host = '', '', concat('@', quote(host)))), host = '', {HAS_PASSWORD} \
         from mysql.user where user not rlike '{OWN_USERS}' /*M! and not {HAS_HOST_NAME} */ order by 1"
    );
    let mut all = Vec::new();
    for row in source.rows(list).await? {
        let (name, is_role) = (row.text(0), row.is_true(1) && source.is_mariadb());
        let name = if is_role && name == "'PUBLIC'" { "PUBLIC".to_owned() } else { name };
        let grants = match source.texts(format!("show grants for {name}")).await {
            // With `skip_name_resolve`, a server ignores the accounts with a host name.
            Err(error) if error.has_code("1141") => continue,
            grants => grants?,
        };
        let mut one = Definition {
            grants: grants.iter().flat_map(|grant| parts(grant)).collect(),
            ..Definition::default()
        };
        if name == "PUBLIC" {
            one.removal = "revoke all privileges, grant option from public".to_owned();
        } else if is_role {
            one.removal = format!("drop role if exists {name}");
            one.creation.push(step(format!("create role if not exists {name}")));
        } else {
            one.removal = if name == APP { String::new() } else { format!("drop user if exists {name}") };
            // It serves as a definer even if the server here lacks its way to log in.
            one.creation.push(step(format!("create user if not exists {name} account lock")));
            let mut alter =
                source.row(format!("show create user {name}")).await?.text(0).replacen("CREATE", "ALTER", 1);
            // MySQL takes the default roles only in a statement of their own.
            if let Some((head, rest)) = split(&alter, &["DEFAULT", "ROLE"])
                && let Some((roles, tail)) = split(rest, &["REQUIRE"])
            {
                one.grants.push(step(format!("alter user {name} {roles}")));
                alter = format!("{head}{tail}");
            }
            if split(&alter, &["ACCOUNT", "LOCK"]).is_none() {
                alter += &format!("; alter user {name} account unlock");
            }
            one.creation.extend(row.is_true(2).then(|| step(alter)));
        }
        all.push(Definition { name, reset: one.removal.clone(), ..one });
    }
    Ok(all)
}

/// The steps for one line of `SHOW GRANTS`.
fn parts(grant: &str) -> Vec<Step> {
    if grant.starts_with("GRANT PROXY ON ''@") || grant.starts_with("GRANT PROXY ON ``@") {
        return Vec::new();
    }
    // MariaDB repeats an account's way to log in with its global rights.
    if let Some((rights, rest)) = split(grant, &["IDENTIFIED"]) {
        return vec![step(format!(
            "{rights}{}",
            split(rest, &["GRANT", "OPTION"]).map_or("", |_| "WITH GRANT OPTION")
        ))];
    }
    // Another version of MySQL may lack one of its dynamic rights.
    match grant
        .strip_prefix("GRANT ")
        .and_then(|rest| split(rest, &["ON", "*"]))
        .filter(|(rights, _)| !rights.contains(", "))
    {
        Some((rights, rest)) => {
            rights.split(',').map(|right| step(dynamic_grant(right.trim(), rest))).collect()
        }
        None => vec![step(grant)],
    }
}

fn dynamic_grant(right: &str, rest: &str) -> String {
    let grant = |rights: &str| format!("GRANT {rights} {rest}");
    if right != "SET_USER_ID" {
        return grant(right);
    }
    // MySQL 8.2 has split this right.
    format!(
        "set @g = {} /*!80200 , @g = {} */; prepare g from @g; execute g",
        literal(&grant(right)),
        literal(&grant("SET_ANY_DEFINER, ALLOW_NONEXISTENT_DEFINER"))
    )
}

/// What differs for the accounts in each move.
pub(crate) async fn notes(source: &mut Session) -> MoveResult<Vec<String>> {
    source
        .texts(format!(
            "select concat(quote(user), '@', quote(host), if({HAS_HOST_NAME}, ' is for the name of a host, \
         and can''t log in', ' has no password, and is locked')) from mysql.user where user not rlike \
         '{OWN_USERS}' and host <> '' and ({HAS_HOST_NAME} or not {HAS_PASSWORD}) \
         /*!80000 and account_locked = 'N' */ order by 1"
        ))
        .await
}
