//! Copies the accounts of a running server, with the hashes of their passwords and with their rights.

use trine_engine::mysql::Dialect;
use trine_engine_core::common::adoption::APP_KEEPS_PASSWORD;

use crate::examine::Server;
use crate::failure::{CliResult, Failure};
use crate::print;

/// The accounts of a cluster and those of RDS. `OWN` stands for this pattern in the queries.
const OWN: &str = "^(trine(_admin|_replication|_import)?\
    |rds(admin|repladmin.*|proxyadmin|topmgr|writeforwarduser)\
    |rds_(superuser|superuser_role|replication|password|iam|ad|reserved|extension))$";

/// For each role: its name, a tab, and statements. A superuser becomes a role without a login, because the
/// endpoints would open it to the network. `ROLES` stands for the view.
const POSTGRES: &str = r"
    with r as (select *, to_json(rolname::text)::text || E'\t' as label, rolname = 'app' or rolsuper as is_cut
        from ROLES where rolname !~ '^pg_|OWN')
    select format('%screate role %I', label, rolname) from r where rolname <> 'app'
    union all select concat_ws(' ', format('%salter role %I', label, rolname),
        case when rolcanlogin and not rolsuper or rolname = 'app' then 'login' else 'nologin' end,
        case when not rolinherit then 'noinherit' end,
        case when rolbypassrls then 'bypassrls' end,
        case when rolcreatedb and not is_cut then 'createdb' end,
        case when rolcreaterole and not is_cut then 'createrole' end,
        case when rolreplication and not is_cut then 'replication' end,
        'connection limit', rolconnlimit, 'valid until ' || quote_literal(rolvaliduntil),
        'password ' || quote_literal(nullif(rolpassword, '********'))) from r
    union all select format('%sgrant %I to %I %s', label, g.rolname, r.rolname,
        case when admin_option then 'with admin option' end) from r join pg_auth_members on member = r.oid
        join pg_roles g on g.oid = roleid where g.rolname !~ 'OWN'
    union all select format(
        '%sbegin; select set_config(%L, %L, true); alter role %I %s set %I from current; commit',
        label, split_part(c, '=', 1), substr(c, strpos(c, '=') + 1), rolname,
        'in database ' || quote_ident(datname), split_part(c, '=', 1))
        from r join pg_db_role_setting on setrole = r.oid left join pg_database d on d.oid = setdatabase,
        unnest(setconfig) c";

/// An anonymous account would take the place of others. A role of MariaDB has no host.
const MYSQL: &str = "select concat(quote(user), if(host = '', '', concat('@', quote(host)))) from mysql.user \
    where user not rlike '^($|mysql[.]|mariadb[.]sys$|PUBLIC$)|OWN'";

/// Fails on a standby, where the superuser of MariaDB could still write.
const ONLY_ON_PRIMARY: &str = "set @x = (select 1 union select 2 from dual where @@read_only);";

/// A statement for an account. If the first form fails, the next is tried.
#[derive(Clone)]
struct Step {
    account: String,
    forms: Vec<String>,
}

#[derive(Clone)]
pub(crate) struct Accounts {
    /// What has not succeeded yet.
    steps: Vec<Step>,
    notes: Vec<String>,
}

impl Accounts {
    pub(crate) fn read(source: &Server) -> CliResult<Self> {
        let read = match source.dialect {
            None => Self::of_postgres(source),
            Some(dialect) => Self::of_mysql(source, dialect),
        };
        let failed =
            |why| Failure::failed(format!("can't read the accounts: {why}")).hint("nothing was changed");
        let mut this = read.map_err(failed)?;
        let has_app = this.steps.iter().any(|step| ["\"app\"", "'app'@'%'"].contains(&step.account.as_str()));
        this.notes.extend(has_app.then(|| APP_KEEPS_PASSWORD.to_owned()));
        Ok(this)
    }

    fn of_postgres(source: &Server) -> Result<Self, String> {
        let superusers = source.rows(
            None,
            &"select rolname from pg_roles where rolsuper and rolname !~ \
                '^app$|OWN'"
                .replace("OWN", OWN),
        )?;
        let mut notes = Vec::from_iter(
            superusers.iter().map(|name| format!("! {name} is no superuser here, and can't log in")),
        );
        notes.push("! pg_hba.conf is not copied: its host lines belong in engine.hba".to_owned());
        let rows =
            source.rows(None, &POSTGRES.replace("OWN", OWN).replace("ROLES", "pg_authid")).or_else(|_| {
                notes
                    .push("! the server hides the passwords: set each with `trine user password`".to_owned());
                source.rows(None, &POSTGRES.replace("OWN", OWN).replace("ROLES", "pg_roles"))
            })?;
        let steps = rows.iter().filter_map(|row| row.split_once('\t')).map(|(name, statement)| {
            // A role that exists keeps what it owns.
            let exists = statement.strip_prefix("create ").map(|role| format!("alter {role} inherit"));
            Step {
                account: name.to_owned(),
                forms: [statement.to_owned()].into_iter().chain(exists).collect(),
            }
        });
        Ok(Self { steps: steps.collect(), notes })
    }

    fn of_mysql(source: &Server, dialect: Dialect) -> Result<Self, String> {
        let (mut steps, mut notes) = (Vec::new(), Vec::new());
        for account in source.rows(None, &MYSQL.replace("OWN", OWN))? {
            let grants = match source.rows(None, &format!("show grants for {account}")) {
                // With `skip_name_resolve`, a server ignores the accounts with a host name.
                Err(why) if why.contains("ERROR 1141") => continue,
                grants => grants?,
            };
            let mut add = |forms: Vec<String>| steps.push(Step { account: account.clone(), forms });
            if dialect == Dialect::MariaDb && !account.contains("'@'") {
                add(vec![format!("create role if not exists {account}")]);
            } else {
                // It serves as a definer even if the server here lacks its way to log in.
                add(vec![format!("create user if not exists {account} account lock")]);
                let show =
                    format!("/*!80017 set print_identified_with_as_hex = on */; show create user {account}");
                let alter = source.rows(None, &show)?.concat().replacen("CREATE", "ALTER", 1);
                let (alter, role) = split_default_role(&alter.replace(" ACCOUNT UNLOCK", ""));
                // An account without a password stays locked, because it would be open to the network.
                let signs = [" BY PASSWORD '", " USING '", " AS '", " AS 0x"];
                if !signs.iter().any(|sign| alter.contains(sign)) || alter.contains(" USING 'invalid'") {
                    let is_locked = alter.contains(" ACCOUNT LOCK");
                    notes.extend((!is_locked).then(|| format!("! {account} has no password, and is locked")));
                } else {
                    let unlock = format!("; alter user {account} account unlock");
                    add(vec![if alter.contains(" ACCOUNT LOCK") { alter } else { alter + &unlock }]);
                }
                role.into_iter()
                    .for_each(|role| add(vec![format!("alter user {account} default role {role}")]));
            }
            for grant in grants {
                if !grant.starts_with("GRANT PROXY ON ''@") && !grant.starts_with("GRANT PROXY ON ``@") {
                    add(vec![without_login(&grant)]);
                }
            }
        }
        Ok(Self { steps, notes })
    }

    /// Runs the steps that can succeed now. Others need a later role, or a table of the dump. Returns their
    /// errors.
    pub(crate) fn apply(&mut self, target: &Server) -> Vec<String> {
        let guard = if target.dialect.is_some() {
            ONLY_ON_PRIMARY
        } else {
            "set pg_stat_statements.track_utility = off;"
        };
        loop {
            let (mut errors, before) = (Vec::new(), self.steps.len());
            self.steps.retain(|Step { account, forms }| {
                let mut outcomes = forms.iter().map(|form| target.rows(None, &format!("{guard} {form}")));
                let Some(Err(why)) = outcomes.next() else { return false };
                let has_failed = outcomes.all(|outcome| outcome.is_err());
                errors.extend(has_failed.then(|| format!("! {account} is not complete: {why}")));
                has_failed
            });
            if self.steps.len() == before {
                return errors;
            }
        }
    }

    /// Runs the rest, and says what is missing.
    pub(crate) fn finish(mut self, target: &Server) {
        let errors = self.apply(target);
        self.notes.iter().chain(&errors).for_each(|note| print::note(print::inline(note)));
        print::line(if errors.is_empty() {
            "the accounts were copied"
        } else {
            "the other accounts were copied"
        });
    }
}

/// MySQL's `ALTER USER` takes the default roles only in a statement of their own.
fn split_default_role(statement: &str) -> (String, Option<String>) {
    let parts = statement
        .split_once(" DEFAULT ROLE ")
        .and_then(|(head, rest)| Some((head, rest.split_once(" REQUIRE ")?)));
    match parts {
        Some((head, (roles, tail))) => (format!("{head} REQUIRE {tail}"), Some(roles.to_owned())),
        None => (statement.to_owned(), None),
    }
}

/// MariaDB repeats an account's way to log in with its global rights.
fn without_login(grant: &str) -> String {
    match grant.split_once(" IDENTIFIED ").filter(|(rights, _)| rights.contains(" ON *.* TO ")) {
        Some((rights, rest)) if rest.contains(" WITH GRANT OPTION") => format!("{rights} WITH GRANT OPTION"),
        Some((rights, _)) => rights.to_owned(),
        None => grant.to_owned(),
    }
}
