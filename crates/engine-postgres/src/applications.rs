//! The roles and databases of applications.

use trine_engine_core::EngineError;
use trine_engine_core::common::password_hash::scram;
use trine_engine_core::common::quoting::postgres::quoted;
use trine_protocol::{ApplicationChange, ApplicationDatabase, ApplicationUser, Applications, UserRight};

use crate::Postgres;
use crate::session::PgSession;

const ACTION: &str = "change its users and databases";

/// Whoever sets the password of a protected role could become a superuser, or read all databases.
const USERS: &str = "select r.rolname::text, \
    array(select datname::text from pg_database where datdba = r.oid or r.oid in \
        (select grantee from aclexplode(datacl)) order by datdba <> r.oid, 1), \
    coalesce('default_transaction_read_only=on' = any(r.rolconfig), false), \
    exists (select from pg_roles g where pg_has_role(r.oid, g.oid, 'member') and \
        (g.rolsuper or g.rolcreaterole or g.rolname ~ '^pg_.*(_server_|_all_data)')) \
    from pg_roles r order by 1";

const DATABASES: &str = "select datname::text, pg_get_userbyid(datdba)::text, datacl is null \
    from pg_database where not datistemplate order by 1";

/// By default, every role may connect to a database, read its definitions and call its functions. These
/// statements keep this for the present roles only.
const CLOSE_DATABASES: &str = "with d as (select datname from pg_database where datacl is null and \
    not datistemplate and datname <> 'postgres') \
    select format('revoke all on database %I from public', datname) from d union all \
    select format('grant connect, temporary on database %I to %I', datname, rolname) from d, pg_roles \
    where rolcanlogin and not rolsuper and rolname <> 'trine_replication'";

/// The statements that give the role `$1` the rights `$2` on the tables of the database's owner, and `$3` on
/// the sequences. `pg_read_all_data` would also show the hashes of all passwords.
const GRANT_ROWS: &str = "with o as (select datdba from pg_database where datname = current_database()) \
    select format('grant usage on schema %I to %I', nspname, $1::text) from pg_namespace, o \
    where nspowner = datdba or nspname = 'public' union all \
    select format('grant %s on %s to %I', case relkind when 'S' then $3::text else $2::text end, \
    c.oid::regclass, $1::text) from pg_class c, o where relowner = datdba and relpersistence <> 't' and \
    relkind in ('r', 'p', 'v', 'm', 'f', 'S') union all \
    select format('alter default privileges for role %s grant %s on %s to %I', datdba::regrole, rights, \
    kind, $1::text) from o, \
    (values ('usage', 'schemas'), ($2::text, 'tables'), ($3::text, 'sequences')) v (rights, kind)";

/// The databases in which the role `$1` has something, and whether this is more than privileges.
const DEPENDENCIES: &str = "select coalesce(datname::text, 'postgres'), \
    bool_or(deptype = 'o' and classid <> 'pg_default_acl'::regclass) from pg_shdepend \
    left join pg_database d on d.oid = dbid join pg_roles r on r.oid = refobjid \
    where refclassid = 'pg_authid'::regclass and rolname = $1::text group by 1";

/// In a publication, these tables would refuse each update and delete.
const WITHOUT_IDENTITY: &str = "select c.oid::regclass::text from pg_class c where relkind = 'r' and \
    relpersistence = 'p' and c.oid >= 16384 and relreplident <> 'f' and not exists (select from pg_index \
    where \
    indrelid = c.oid and (indisreplident or indisprimary and indimmediate and relreplident = 'd')) \
    order by 1 limit 10";

impl Postgres {
    pub(crate) async fn applications(&self) -> Result<Applications, EngineError> {
        const ACTION: &str = "list its users and databases";
        let session = self.new_session().await?;
        let users = session.client.query(USERS, &[]).await.map_err(EngineError::sql(ACTION))?;
        let databases = session.client.query(DATABASES, &[]).await.map_err(EngineError::sql(ACTION))?;
        let users = users.iter().map(|row| ApplicationUser {
            name: row.get(0),
            databases: row.get(1),
            read_only: row.get(2),
            protected: row.get(3),
        });
        let databases = databases.iter().map(|row| ApplicationDatabase {
            name: row.get(0),
            owner: row.get(1),
            open: row.get(2),
        });
        Ok(Applications { users: users.collect(), databases: databases.collect() })
    }

    pub(crate) async fn change_applications(
        &self,
        change: &ApplicationChange,
        password: &str,
    ) -> Result<(), EngineError> {
        match change {
            ApplicationChange::CreateUser { name, database, read_only } => {
                self.create_user(name, password, database.as_deref(), *read_only).await
            }
            ApplicationChange::SetPassword { name } => {
                let statement = format!("alter role {} password '{}'", quoted(name), scram(password));
                self.run_in("postgres", &statement).await
            }
            ApplicationChange::DropUser { name } => self.drop_user(name).await,
            ApplicationChange::CreateDatabase { name, owner, locale } => {
                self.create_database(name, owner.as_ref().unwrap_or(name), locale.as_deref()).await
            }
            ApplicationChange::DropDatabase { name } => {
                self.run_in("postgres", &format!("drop database {} with (force)", quoted(name))).await
            }
        }
    }

    pub(crate) async fn grant_right(
        &self,
        user: &str,
        databases: &[String],
        right: UserRight,
    ) -> Result<Vec<String>, EngineError> {
        if right != UserRight::ChangeData {
            return Err(EngineError::config("on PostgreSQL, each user can read pg_prepared_xacts"));
        }
        for database in databases {
            let session = self.changing_session(database).await?;
            let rows = session.client.query(WITHOUT_IDENTITY, &[]).await.map_err(EngineError::sql(ACTION))?;
            let tables: Vec<&str> = rows.iter().map(|row| row.get(0)).collect();
            if !tables.is_empty() {
                return Err(EngineError::config(format!(
                    "a publication would make updates and deletes fail in {} of {database}: give each a \
                     primary key, or run `alter table … replica identity full`",
                    tables.join(", ")
                )));
            }
        }
        let (role, mut done) = (quoted(user), vec![format!("{user} may read the stream of changes")]);
        self.run_in("postgres", &format!("alter role {role} replication")).await?;
        for database in databases {
            let session = self.changing_session(database).await?;
            let present =
                session.client.query("select from pg_publication where pubname = $1::text", &[&user]).await;
            if present.map_err(EngineError::sql(ACTION))?.is_empty() {
                session.run(ACTION, &format!("create publication {role} for all tables")).await?;
                done.push(format!("the publication {user} has all tables of {database}"));
            }
        }
        if self.database_pid().is_ok_and(|pid| !self.may_decode(pid)) {
            done.push("before the first consumer, run: trine set engine.parameters.wal_level=logical".into());
        }
        Ok(done)
    }

    /// A session that does not keep clients waiting behind it, and leaves no hash in the statistics.
    async fn changing_session(&self, database: &str) -> Result<PgSession, EngineError> {
        let session = self.new_session_in(database).await?;
        session.run(ACTION, "set lock_timeout = '5s'; set pg_stat_statements.track_utility = off").await?;
        Ok(session)
    }

    async fn run_in(&self, database: &str, statements: &str) -> Result<(), EngineError> {
        self.changing_session(database).await?.run(ACTION, statements).await
    }

    /// Creates the role and its rights in one transaction.
    async fn create_user(
        &self,
        name: &str,
        password: &str,
        database: Option<&str>,
        read_only: bool,
    ) -> Result<(), EngineError> {
        let session = self.changing_session(database.unwrap_or("postgres")).await?;
        let role = quoted(name);
        let mut all = vec![format!("create role {role} login password '{}'", scram(password))];
        let rows = session.client.query(CLOSE_DATABASES, &[]).await;
        all.extend(rows.map_err(EngineError::sql(ACTION))?.iter().map(|row| row.get::<_, String>(0)));
        if let Some(database) = database {
            let (on_database, on_tables, on_sequences) = if read_only {
                all.push(format!("alter role {role} set default_transaction_read_only = on"));
                ("connect", "select", "select")
            } else {
                ("connect, temporary", "select, insert, update, delete", "select, usage")
            };
            all.push(format!("grant {on_database} on database {} to {role}", quoted(database)));
            let rows = session.client.query(GRANT_ROWS, &[&name, &on_tables, &on_sequences]).await;
            all.extend(rows.map_err(EngineError::sql(ACTION))?.iter().map(|row| row.get::<_, String>(0)));
        }
        session.run(ACTION, &all.join(";\n")).await
    }

    pub(crate) async fn check_locale(&self, locale: &str) -> Result<(), EngineError> {
        self.new_session().await?.run("use this locale", &format!("set lc_time = {}", quoted(locale))).await
    }

    async fn create_database(
        &self,
        name: &str,
        owner: &str,
        locale: Option<&str>,
    ) -> Result<(), EngineError> {
        let (database, owner) = (quoted(name), quoted(owner));
        let session = self.changing_session("postgres").await?;
        let asked =
            session.client.query_one("select current_setting('server_version_num')::int >= 150000", &[]);
        // An adopted cluster may have another provider, which would read the name in its own way.
        let provider =
            if asked.await.map_err(EngineError::sql(ACTION))?.get(0) { "locale_provider libc" } else { "" };
        let locale = locale.map(|locale| format!("locale {} {provider}", quoted(locale))).unwrap_or_default();
        // This can't be one transaction, so nobody may connect before the end. Any client could block a copy
        // of template1 with a session there.
        let create = format!(
            "create database {database} owner {owner} template template0 connection limit 0 {locale}"
        );
        session.run(ACTION, &create).await?;
        let open = format!(
            "revoke create on schema public from public; alter schema public owner to {owner}; \
             revoke all on database {database} from public; alter database {database} connection limit -1"
        );
        self.run_in(name, &open).await
    }

    async fn drop_user(&self, name: &str) -> Result<(), EngineError> {
        let (session, role) = (self.changing_session("postgres").await?, quoted(name));
        let places = session.client.query(DEPENDENCIES, &[&name]).await.map_err(EngineError::sql(ACTION))?;
        // Objects are not handed to another role: a function could then run with the rights of that role.
        if let Some(place) = places.iter().find(|place| place.get(1)) {
            return Err(EngineError::config(format!(
                "{name} owns objects in the database {}: drop them first. Temporary tables end with their \
                 sessions",
                place.get::<_, &str>(0)
            )));
        }
        for place in &places {
            self.run_in(place.get(0), &format!("drop owned by {role}")).await?;
        }
        session.run(ACTION, &format!("drop role {role}")).await?;
        let orphans = "select pg_terminate_backend(pid) from pg_stat_activity \
                       where usesysid is not null and usename is null";
        session.run(ACTION, orphans).await
    }
}
