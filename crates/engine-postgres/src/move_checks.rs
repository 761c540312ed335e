//! What would stop the move of an existing PostgreSQL into a cluster, or would differ afterwards.

use trine_engine_core::MoveCheck;

/// The databases in which [`OF_EACH_DATABASE`] runs.
pub const DATABASES: &str = "select datname::text from pg_database where datallowconn and not datistemplate \
    and datname not in ('rdsadmin', 'cloudsqladmin', 'alloydbadmin', 'alloydbmetadata', \
    'azure_maintenance', 'azure_sys') order by 1";

/// Views and rules reach a foreign table with the user mapping of their owner.
macro_rules! superuser_code {
    () => {
        "select format(E'%s\\nalter role %I superuser;', what, rolname), what, quote_ident(rolname) from \
         (select tableoid, oid, proowner from pg_proc where prosecdef and oid >= 16384 union select \
         c.tableoid, c.oid, relowner from pg_class c join pg_rewrite w on ev_class = c.oid join pg_depend on \
         (classid, objid, refclassid) = (w.tableoid, w.oid, c.tableoid) join pg_foreign_table on ftrelid = \
         refobjid) x (class, id, owner) join pg_roles r on r.oid = owner, pg_identify_object(class, id, 0) \
         o, translate(format('the %s %I.%s', o.type, current_database(), o.identity), chr(10) || chr(13), \
         '  ') what where rolsuper and rolname not in ('trine', 'trine_admin') and o.schema !~ '^pg_temp' \
         and not exists (select from pg_depend where (classid, objid, deptype) = (class, id, 'e'))"
    };
}

/// The code in a database that needs its owner to be a superuser. Each row has the statement that lets it go
/// on, the object, and the owner.
pub const SUPERUSER_CODE: &str = superuser_code!();

/// Checks that mean something only on the old server, while it runs with its own settings.
pub const OF_OLD_SERVER: &[MoveCheck] = &[
    MoveCheck::warning(
        "`trine adopt` would refuse the data directory",
        "select 'PostgreSQL ' || current_setting('server_version') where \
         current_setting('server_version_num')::int < 130000 union all select 'it is a standby' where \
         pg_is_in_recovery() union all select 'the tablespace ' || spcname from pg_tablespace where \
         spcname !~ '^pg_'",
        "It needs the directory of a primary of version 13 or later, without tablespaces.",
        "migrate with a dump and `trine import`, or by logical replication",
    ),
    MoveCheck::warning(
        "roles that the cluster would change",
        "select rolname::text from pg_roles where rolname in ('trine', 'trine_admin', \
         'trine_replication') or \
         rolname = 'app' and (rolsuper or rolcreaterole or rolcreatedb or rolreplication) order by 1",
        "Names that begin with trine are the cluster's. app loses superuser, createrole, createdb and \
         replication.",
        "alter role … rename to …, or let another role do that work",
    ),
    MoveCheck::warning(
        "privileges that an import does not carry over",
        "select 'those of the superuser ' || rolname from pg_roles where rolsuper and oid <> 10 and \
         rolname <> \
         'rdsadmin' union all select 'those on the database app' from pg_database where datname = 'app' and \
         (datacl is not null or pg_get_userbyid(datdba) <> 'app')",
        "A superuser becomes a plain role, also for its views and functions. The database app is the \
         cluster's.",
        "grant what these need after the import, and revoke connect on database app from public",
    ),
    MoveCheck::warning(
        "prepared transactions",
        "select gid from pg_prepared_xacts order by 1",
        "No dump has them, and they keep their locks in an adopted directory.",
        "commit prepared '…', or rollback prepared '…'",
    ),
    MoveCheck::note(
        "settings that differ from PostgreSQL's defaults",
        "select name || ' = ' || case when name ~ '\\.|command|conninfo' then '…' else \
         current_setting(name) end \
         from pg_settings where source in ('configuration file', 'command line') and setting is distinct \
         from \
         boot_val and name !~ \
         '^(ssl|unix_socket|listen_|port$|cluster_name|external_pid|dynamic_shared|.*_file$)' \
         order by 1",
        "A cluster does not read postgresql.conf. An adoption keeps the time zone, the styles and the \
         locales.",
        "pass those that you need to `trine init --set engine.parameters.NAME=VALUE`",
    ),
    MoveCheck::note(
        "databases with another encoding or collation than a new one",
        "select concat(datname, ' (', pg_encoding_to_char(encoding), ', ', datcollate, ')') from pg_database \
         where not datistemplate and (encoding <> pg_char_to_encoding('UTF8') or datcollate !~* \
         '^C\\.utf-?8$') \
         order by 1",
        "Each node needs these locales. A dump that goes into a database of trine is sorted as in C.UTF-8.",
        "install the locales, and make dumps with pg_dump --create",
    ),
    MoveCheck::note(
        "replication slots",
        "select slot_name::text from pg_replication_slots order by 1",
        "No dump has them, and a change of the primary drops a physical one.",
        "plan how their consumers will start over",
    ),
];

/// The libraries that a database needs, for [`missing_libraries`](crate::missing_libraries).
pub const LIBRARIES: MoveCheck = MoveCheck::warning(
    "libraries of extensions that this machine lacks",
    "select distinct probin from pg_proc where oid >= 16384 and probin <> '' order by 1",
    "The extensions' functions and types would fail, and so would the restore of a dump.",
    "install the extensions' packages on every node",
);

/// Checks of the data itself. An adoption and an import run them, too.
pub const OF_EACH_DATABASE: &[MoveCheck] = &[
    MoveCheck::warning(
        "code that runs as a superuser",
        // An adoption, which asks as `trine`, keeps the superusers.
        concat!(superuser_code!(), " and session_user <> 'trine'"),
        "After logical replication or an import, its owner is not a superuser, so `trine promote` refuses.",
        "give it another owner; or, if you trust all code that it calls, run these in the cluster with \
         `trine sql`",
    ),
    MoveCheck::warning(
        "roles without a password",
        "select rolname::text from pg_authid where rolcanlogin and rolpassword is null and not rolsuper and \
         rolname !~ '^trine' order by 1",
        "No endpoint accepts peer, ident, trust or a certificate alone.",
        "alter role … password '…'",
    ),
    MoveCheck::warning(
        "collations whose library has changed",
        "select current_database() || '.' || collname from pg_collation c where collversion <> \
         pg_collation_actual_version(c.oid) and exists (select from pg_depend where refobjid = c.oid) \
         order by 1",
        "Indexes on such text may miss rows, so a cluster admits no client before it has checked them.",
        "reindex, then alter collation … refresh version",
    ),
    MoveCheck::warning(
        "unlogged tables",
        "select current_database() || '.' || oid::regclass from pg_class where relpersistence = 'u' and \
         relkind = 'r' order by 1",
        "A failover or a migration by streaming replication empties them, and they lengthen the pause of a \
         switchover.",
        "alter table … set logged",
    ),
];
