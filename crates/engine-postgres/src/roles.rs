//! The cluster's own roles and their privileges. They are created with the first copy, and corrected on each
//! primary.

use std::sync::Arc;
use std::time::Duration;

use trine_engine_core::common::password_hash::scram;
use trine_engine_core::common::quoting::postgres::{literal, quoted};
use trine_engine_core::{EngineError, Finding};

use super::Postgres;
use super::session::PgSession;

/// How often the roles of a primary are checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The functions that the replication role may call: all functions that pg_rewind calls.
const REWIND_FUNCTIONS: [&str; 4] = [
    "pg_catalog.pg_ls_dir(text, boolean, boolean)",
    "pg_catalog.pg_stat_file(text, boolean)",
    "pg_catalog.pg_read_binary_file(text)",
    "pg_catalog.pg_read_binary_file(text, bigint, bigint, boolean)",
];

/// The members of the cluster's roles. Also the roles that `app` is a member of and that would give it the
/// rights of the database's user on the node's machine.
const MEMBERS: &str = "select g.rolname::text as taken, m.rolname::text as member \
    from pg_catalog.pg_auth_members a join pg_catalog.pg_roles g on g.oid = a.roleid \
    join pg_catalog.pg_roles m on m.oid = a.member \
    where g.rolname in ('trine', 'trine_admin', 'trine_replication') or m.rolname = 'app' and g.rolname in \
    ('pg_execute_server_program', 'pg_read_server_files', 'pg_write_server_files')";

/// Roles that are not superusers, but can run programs, or read and write files, as the database's user.
/// Before PostgreSQL 16, a role that can create roles can create such a role.
const PRIVILEGED_ROLES: &str = "select r.rolname::text from pg_roles r where not r.rolsuper and r.rolname !~ \
    '^pg_' and (r.rolcreaterole and current_setting('server_version_num')::int < 160000 or exists (select \
    from pg_roles g where g.rolname in ('pg_execute_server_program', 'pg_read_server_files', \
    'pg_write_server_files') and pg_has_role(r.oid, g.oid, 'member'))) order by 1";

/// Whether the replication role may log in to the agent's database, as pg_rewind does.
const MAY_CONNECT: &str = "(select has_database_privilege(to_regrole('trine_replication'), d.oid, 'connect') \
    and datconnlimit = -1 from pg_catalog.pg_database d where datname = 'postgres')";

/// The parts of `pg_monitor` that show no statements of other roles.
const GRANT_MONITORING: &str = "grant pg_read_all_settings, pg_stat_scan_tables to app";

/// Whether `app` has `pg_monitor` from release 33c4ff34. An operator's grant comes on top of its parts.
const HAS_OLD_GRANT: &str = "(select array_agg(roleid::regrole::text) = '{pg_monitor}' from \
    pg_catalog.pg_auth_members where member = to_regrole('app') and roleid::regrole::text in ('pg_monitor', \
    'pg_read_all_settings', 'pg_stat_scan_tables'))";

/// The grants through which `app` sees the statements of other roles.
const REVEALING_GRANTS: &str = "select roleid::regrole::text from pg_auth_members where member = \
    to_regrole('app') and pg_has_role(roleid, 'pg_read_all_stats', 'member') order by 1";

/// The query for the roles that are not as they must be. The first column is the role with which the agent
/// itself is logged in.
fn wrong_roles_query() -> String {
    let may =
        REWIND_FUNCTIONS.map(|f| format!("has_function_privilege(oid, '{f}', 'execute')")).join(" and ");
    format!(
        "with r as (select * from pg_catalog.pg_roles where rolvaliduntil is null or \
         rolvaliduntil = 'infinity') select session_user::text, array_remove(array[ case when not exists \
         (select from r where rolname = 'trine' and rolsuper and rolcanlogin) then 'trine' end, case when \
         not exists (select from r where rolname = 'trine_admin' and rolsuper and rolcanlogin) then \
         'trine_admin' end, case when not exists (select from r where rolname = 'trine_replication' and \
         rolcanlogin and rolreplication and not rolsuper and rolconnlimit = -1 and {may} and \
         {MAY_CONNECT}) then \
         'trine_replication' end, case when exists (select from pg_catalog.pg_roles where rolname = 'app' \
         and (rolsuper or rolcreaterole or rolcreatedb or rolreplication)) or {HAS_OLD_GRANT} \
         then 'app' end], null) || \
         array(select member || ' (a member of ' || taken || ')' from ({MEMBERS}) m)"
    )
}

/// Gives a role another name if it is not a superuser. Called before a role of this name becomes a superuser:
/// whoever has made the present one may own functions that run with its rights.
pub(super) fn set_aside(role: &str) -> String {
    format!(
        "do $$ declare r record; begin for r in select oid from pg_catalog.pg_roles where rolname = '{role}' \
         and not rolsuper loop execute 'alter role {role} rename to former_{role}_' || r.oid::text; end \
         loop; end $$;\n"
    )
}

fn create_role(role: &str) -> String {
    format!(
        "do $$ begin if not exists (select from pg_catalog.pg_roles where rolname = '{role}') \
         then create role {role}; end if; end $$;\n"
    )
}

/// Creates the roles of the agent (`trine`), of administrators (`trine_admin`) and of the nodes where they
/// are missing, and gives all roles exactly the rights that they must have. The role `app` belongs to the
/// users: they decide on its password, and on whether it exists.
fn statements(superuser: &str) -> String {
    let password = literal(&scram(superuser));
    format!(
        "{}alter role trine superuser login valid until 'infinity' password {password};\n\
         {}{}alter role trine_admin superuser login valid until 'infinity' password {password};\n\
         {}alter role trine_replication nosuperuser replication login connection limit -1 valid until \
         'infinity';\n\
         do $$ begin if exists (select from pg_catalog.pg_roles where rolname = 'app') then alter role app \
         nosuperuser nocreatedb nocreaterole noreplication; end if; end $$;\n\
         do $$ begin if {HAS_OLD_GRANT} then revoke pg_monitor from app; {GRANT_MONITORING}; end if; \
         end $$;\n\
         grant execute on function {} to trine_replication;\n\
         do $$ begin if not {MAY_CONNECT} then grant connect on database postgres to trine_replication; \
         alter database postgres connection limit -1; end if; end $$;\n\
         do $$ declare r record; begin for r in {MEMBERS} loop execute format('revoke %I from %I cascade', \
         r.taken, r.member); end loop; end $$;\n",
        create_role("trine"),
        set_aside("trine_admin"),
        create_role("trine_admin"),
        create_role("trine_replication"),
        REWIND_FUNCTIONS.join(", "),
    )
}

/// Creates the roles and the application's database, where they are missing.
/// Without a password for `app`, this role stays as it is.
pub(super) async fn set_up(
    session: &PgSession,
    superuser: &str,
    app: Option<&str>,
) -> Result<(), EngineError> {
    let login = app.map(|app| format!("alter role app login password {};\n", literal(&scram(app))));
    let first = format!("{}{GRANT_MONITORING};\n", create_role("app"));
    session.run("set up the roles", &(first + &statements(superuser) + &login.unwrap_or_default())).await?;
    let there =
        session.client.query_opt("select from pg_catalog.pg_database where datname = 'app'", &[]).await;
    if there.map_err(EngineError::sql("look for the database app"))?.is_none() {
        session.run("create the database app", "create database app owner app").await?;
    }
    Ok(())
}

impl Postgres {
    /// Corrects the roles on a primary where somebody has changed them. The connections of the standbys may
    /// depend on these roles, so the commit waits for no standby.
    pub(super) async fn repair_roles(&self, session: &PgSession) -> Result<(), EngineError> {
        let row = session
            .client
            .query_one(&wrong_roles_query(), &[])
            .await
            .map_err(EngineError::sql("report its roles"))?;
        let (agent, wrong): (String, Vec<String>) = (row.get(0), row.get(1));
        if wrong.is_empty() {
            return Ok(());
        }
        tracing::warn!(
            roles = ?wrong,
            "roles of the cluster were changed, or have too many privileges: correcting them"
        );
        // A role can't rename the role with which it is logged in.
        let back = if agent != "trine" && wrong.iter().any(|w| w == "trine") {
            format!(
                "create role trine_mender superuser;\nset session authorization trine_mender;\n\
                 alter role {} rename to trine;\nreset session authorization;\ndrop role trine_mender;\n",
                quoted(&agent)
            )
        } else {
            String::new()
        };
        self.change_roles(session, &(back + &statements(&self.credentials.get().superuser))).await
    }

    pub(super) async fn change_roles(
        &self,
        session: &PgSession,
        statements: &str,
    ) -> Result<(), EngineError> {
        // This is one transaction. No client hears of the commit, so it may be lost with this primary. The
        // next primary then corrects the roles again.
        let alone = "set local synchronous_commit = local;\nset local lock_timeout = '500ms';\n";
        // Even a hash helps to guess a password.
        let untracked = "set local pg_stat_statements.track_utility = off;\n";
        session.run("correct the cluster's roles", &format!("{alone}{untracked}{statements}")).await
    }

    /// Starts a check of the roles, unless the last check began less than `CHECK_INTERVAL` ago. Does not wait
    /// for the check.
    pub(super) fn start_role_check(self: &Arc<Self>) {
        let now = self.clock.now();
        {
            let mut last = self.roles_checked.lock();
            if last.is_some_and(|last| now.since(last) < CHECK_INTERVAL) {
                return;
            }
            *last = Some(now);
        }
        let this = Arc::clone(self);
        tokio::spawn(async move {
            if let Err(e) = this.check_roles().await {
                tracing::warn!(error = %e.chain(), "can't check the cluster's roles");
            }
        });
    }

    pub(super) async fn check_roles(&self) -> Result<(), EngineError> {
        // The check uses a connection that is already open: if the agent's role was changed, the agent may
        // get no other connection.
        let session = self.session().await?;
        let done = self.check_roles_with(&session).await;
        // The connection is given back even after a failure, because it may be the last one.
        self.return_session(session);
        done
    }

    async fn check_roles_with(&self, session: &PgSession) -> Result<(), EngineError> {
        if self.primary_state(session).await?.is_none() {
            // A standby gets the roles from its primary.
            return Ok(());
        }
        self.repair_roles(session).await?;
        let password = &self.credentials.get().superuser;
        match PgSession::open(&self.paths.sockets, self.config.port, password, "postgres").await {
            Err(e) if e.refused_login().is_some() => {
                tracing::warn!(
                    error = %e.chain(),
                    "the database refuses the agent's role: setting its password again"
                );
                self.change_roles(session, &statements(&self.credentials.get().superuser)).await
            }
            _ => Ok(()),
        }
    }

    /// Why the database refuses the role `app` with the password that is configured on this node. `None`: no
    /// refusal is known.
    pub(super) async fn client_login_error(&self) -> Option<String> {
        self.database_pid().ok()?;
        let (sockets, port) = (&self.paths.sockets, self.config.port);
        let login = PgSession::login(sockets, port, ("app", &self.credentials.get().app), "app").await;
        login.err()?.refused_login().map(str::to_owned)
    }

    pub(super) async fn client_error(&self) -> Option<String> {
        let query = async {
            let session =
                PgSession::as_client(&self.paths.sockets, self.config.port, &self.credentials.get().app)
                    .await?;
            session.run("answer a client", "select count(*) from pg_catalog.pg_namespace").await
        };
        let Err(EngineError::Sql { source, .. }) = query.await else { return None };
        // A wrong password, a conflict with the replay, no connection left, and a start or stop.
        let passes = |code: &str| {
            ["28P01", "40", "53", "57P01", "57P02", "57P03"].iter().any(|class| code.starts_with(class))
        };
        source.as_db_error().filter(|error| !passes(error.code().code())).map(|e| e.message().to_owned())
    }

    /// Findings about the roles that users would want to know.
    pub(super) async fn role_findings(&self, session: &PgSession) -> Result<Vec<Finding>, EngineError> {
        const READ_ONLY_DATABASES: &str = "select datname::text from pg_database d, pg_db_role_setting, \
            unnest(setconfig) c where (setdatabase, setrole) = (d.oid, 0) \
            and c ~* '^default_transaction_read_only=(on|t|y|1)'";
        let rows =
            session.client.query(PRIVILEGED_ROLES, &[]).await.map_err(EngineError::sql("be examined"))?;
        let powerful = Finding::note(
            "roles with the privileges of the database's operating system user",
            rows.iter().map(|row| row.get(0)).collect(),
            "They can run programs or read files on the nodes' machines, or give themselves the right to do \
             so.",
            "alter role … nocreaterole; revoke pg_execute_server_program from …; likewise \
             pg_read_server_files and pg_write_server_files",
        );
        let refused = Finding::warning(
            "clients can't log in as `trine endpoints` says",
            self.client_login_error().await.into_iter().collect(),
            "The password of the role app differs from app_password in secrets.toml, or the role may not log \
             in.",
            "give the cluster the new password with `trine rotate password app --from FILE`; \
             or: alter role app login valid until 'infinity' password '…'",
        );
        let rows =
            session.client.query(REVEALING_GRANTS, &[]).await.map_err(EngineError::sql("be examined"))?;
        let grants: Vec<String> = rows.iter().map(|row| row.get(0)).collect();
        let revealing = Finding::note(
            "app sees the statements of other roles",
            grants.iter().map(|role| format!("grant {role} to app")).collect(),
            "pg_stat_activity and pg_stat_statements show them, with the passwords that they contain.",
            &format!("revoke {} from app; {GRANT_MONITORING}", grants.join(", ")),
        );
        let rows =
            session.client.query(READ_ONLY_DATABASES, &[]).await.map_err(EngineError::sql("be examined"))?;
        let read_only = Finding::warning(
            "databases are read-only by default",
            rows.iter().map(|row| row.get(0)).collect(),
            "The writes of their clients fail, although the cluster is healthy.",
            "alter database … reset default_transaction_read_only",
        );
        Ok(powerful.into_iter().chain(revealing).chain(refused).chain(read_only).collect())
    }
}
