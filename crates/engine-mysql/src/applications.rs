//! The users and databases of applications. A database's owner is the user who may create tables in it.

use trine_engine_core::EngineError;
use trine_protocol::{ApplicationChange, ApplicationDatabase, ApplicationUser, Applications, UserRight};

use crate::dialect::Dialect;
use crate::session::{ADMIN, MysqlSession, column, literal, quoted};
use crate::state::Mysql;

const ACTION: &str = "change its users and databases";

/// A row of `mysql.db`.
struct Grant {
    user: String,
    pattern: String,
    creates: bool,
    writes: bool,
}

impl Grant {
    fn covers(&self, database: &str) -> bool {
        let by_prefix = self.pattern == r"app\_%" && database.starts_with("app_");
        by_prefix || self.pattern == database || self.pattern == pattern(database)
    }
}

/// A grant names databases by a pattern: one for `a_b` would also open `axb`.
fn pattern(database: &str) -> String {
    database.replace('\\', r"\\").replace('_', r"\_").replace('%', r"\%")
}

fn account(user: &str) -> String {
    format!("{}@'%'", literal(user))
}

/// The first column of each row.
async fn names(session: &mut MysqlSession, query: &str) -> Result<Vec<String>, EngineError> {
    let rows = session.rows("list its users and databases", query).await?;
    Ok(rows.iter().filter_map(|row| column(row, 0)).collect())
}

async fn grants(session: &mut MysqlSession) -> Result<Vec<Grant>, EngineError> {
    let query = "select user, db, create_priv = 'Y', insert_priv = 'Y' from mysql.db where host = '%' \
                 order by 3 desc, 1, 2";
    let rows = session.rows("list its privileges", query).await?;
    let grants = rows.iter().filter_map(|row| {
        let (user, pattern) = (column(row, 0)?, column(row, 1)?);
        Some(Grant { user, pattern, creates: column(row, 2)?, writes: column(row, 3)? })
    });
    Ok(grants.collect())
}

impl Mysql {
    pub(crate) async fn applications(&self) -> Result<Applications, EngineError> {
        let mut session = self.new_session().await?;
        let grants = grants(&mut session).await?;
        let databases = names(&mut session, "show databases").await?;
        let users = names(&mut session, "select distinct user from mysql.user order by 1").await?;
        let protected = self.protected_users(&mut session).await?;
        let users = users.into_iter().map(|name| {
            let own: Vec<&Grant> = grants.iter().filter(|grant| grant.user == name).collect();
            let usable = own.iter().flat_map(|grant| databases.iter().filter(|d| grant.covers(d)));
            ApplicationUser {
                databases: usable.cloned().collect(),
                read_only: !own.is_empty() && own.iter().all(|grant| !grant.writes),
                protected: protected.contains(&name),
                name,
            }
        });
        let owned = databases.iter().map(|name| ApplicationDatabase {
            name: name.clone(),
            owner: grants.iter().find(|g| g.creates && g.covers(name)).map(|g| g.user.clone()),
            open: false,
        });
        Ok(Applications { users: users.collect(), databases: owned.collect() })
    }

    /// The users with accounts for certain hosts, and those who could get a superuser's rights.
    async fn protected_users(&self, session: &mut MysqlSession) -> Result<Vec<String>, EngineError> {
        let mut all = Vec::new();
        for query in [
            "select user from mysql.user where host <> '%'",
            "select user from mysql.db where 'mysql' like db",
            "select user from mysql.tables_priv where db = 'mysql'",
            "select user from mysql.proxies_priv",
            // A grantee is written 'user'@'%'.
            "select substring(grantee, 2, char_length(grantee) - 6) from information_schema.user_privileges \
             where privilege_type not in ('USAGE', 'SHOW DATABASES', 'PROCESS', 'XA_RECOVER_ADMIN', \
             'REPLICATION SLAVE', 'REPLICATION CLIENT', 'BINLOG MONITOR')",
            match self.config.dialect {
                Dialect::MariaDb => "select user from mysql.roles_mapping",
                Dialect::MySql => "select to_user from mysql.role_edges",
            },
        ] {
            all.extend(names(session, query).await?);
        }
        Ok(all)
    }

    pub(crate) async fn change_applications(
        &self,
        change: &ApplicationChange,
        password: &str,
    ) -> Result<(), EngineError> {
        // The agent's own user could still write after this node has handed over.
        let mut session = self.log_in_as(ADMIN).await?;
        session.run(ACTION, "set session lock_wait_timeout = 5, names utf8mb4").await?;
        let grant = |rights: &str, database: &str, user: &str| {
            format!("grant {rights} on {}.* to {}", quoted(&pattern(database)), account(user))
        };
        match change {
            ApplicationChange::CreateUser { name, database, read_only } => {
                self.set_user_password(&mut session, name, password).await?;
                session.run(ACTION, &format!("alter user {} password expire never", account(name))).await?;
                let Some(database) = database else { return Ok(()) };
                // A routine runs with the rights of its definer, so a reader may not call it.
                let writing = ", insert, update, delete, execute, lock tables, create temporary tables";
                let rights = format!("select, show view{}", if *read_only { "" } else { writing });
                session.run(ACTION, &grant(&rights, database, name)).await
            }
            ApplicationChange::SetPassword { name } => {
                self.set_user_password(&mut session, name, password).await
            }
            ApplicationChange::DropUser { name } => {
                session.run(ACTION, &format!("drop user {}", account(name))).await?;
                session.kill_others(ACTION, self.info(), |other| other.user == *name).await
            }
            ApplicationChange::CreateDatabase { name, owner, locale } => {
                revoke_all(&mut session, name).await?;
                let collate =
                    locale.as_ref().map(|name| format!("collate {}", quoted(name))).unwrap_or_default();
                session.run(ACTION, &format!("create database {} {collate}", quoted(name))).await?;
                session.run(ACTION, &grant("all", name, owner.as_ref().unwrap_or(name))).await
            }
            ApplicationChange::DropDatabase { name } => {
                session.run(ACTION, &format!("drop database {}", quoted(name))).await?;
                revoke_all(&mut session, name).await
            }
        }
    }

    pub(crate) async fn check_locale(&self, collation: &str) -> Result<(), EngineError> {
        let statement = format!("set session collation_server = {}", quoted(collation));
        self.new_session().await?.run("use this collation", &statement).await
    }

    pub(crate) async fn grant_right(
        &self,
        user: &str,
        databases: &[String],
        right: UserRight,
    ) -> Result<Vec<String>, EngineError> {
        let (rights, done) = match (right, self.config.dialect) {
            (UserRight::ChangeData, _) => {
                ("replication slave, replication client", "may read the binlog, with all databases")
            }
            (_, Dialect::MySql) => ("xa_recover_admin", "may list prepared XA transactions"),
            (_, Dialect::MariaDb) => {
                return Err(EngineError::config("on MariaDB, each user may run xa recover"));
            }
        };
        let mut session = self.log_in_as(ADMIN).await?;
        session.run(ACTION, "set session lock_wait_timeout = 5, names utf8mb4").await?;
        session.run(ACTION, &format!("grant {rights} on *.* to {}", account(user))).await?;
        // A consumer's first snapshot locks the tables while it reads their definitions.
        for database in databases.iter().filter(|_| right == UserRight::ChangeData) {
            let grant = format!("grant lock tables on {}.* to {}", quoted(&pattern(database)), account(user));
            session.run(ACTION, &grant).await?;
        }
        Ok(vec![format!("{user} {done}")])
    }

    async fn set_user_password(
        &self,
        session: &mut MysqlSession,
        user: &str,
        password: &str,
    ) -> Result<(), EngineError> {
        let mut outcome = Ok(());
        // The last statement restores a global setting, so it runs after a failure, too.
        for statement in self.config.dialect.password_statements(&account(user), password) {
            outcome = outcome.and(session.run(ACTION, &statement).await);
        }
        outcome
    }
}

/// Privileges outlive their database, and would open the next one with its name.
async fn revoke_all(session: &mut MysqlSession, database: &str) -> Result<(), EngineError> {
    for grant in grants(session).await? {
        if grant.pattern == database || grant.pattern == pattern(database) {
            let revoke = format!("revoke all on {}.* from {}", quoted(&grant.pattern), account(&grant.user));
            session.run(ACTION, &revoke).await?;
        }
    }
    Ok(())
}
