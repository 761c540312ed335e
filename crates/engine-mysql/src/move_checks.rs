//! What would stop the move of an existing MariaDB or MySQL into a cluster, or would differ afterwards.

use trine_engine_core::MoveCheck;

use crate::Dialect;

/// A query for the names of the accounts that meet a condition, apart from the server's and the cluster's.
macro_rules! accounts {
    ($condition:literal) => {
        concat!(
            "select concat(quote(user), '@', quote(host)) from mysql.user u where host <> '' and \
             user not rlike '^(trine|mysql[.]|mariadb[.]sys|rdsadmin$|rdsrepladmin)' and ",
            $condition,
            " order by 1"
        )
    };
}

/// The same for the users' tables.
macro_rules! tables {
    ($condition:literal) => {
        concat!(
            "select concat(table_schema, '.', table_name) from information_schema.tables t where \
             table_type = 'BASE TABLE' and table_schema not in ('trine', 'mysql', 'sys', \
             'performance_schema') and ",
            $condition,
            " order by 1"
        )
    };
}

/// The condition for the users' tables in `mysql` and `sys`: all but those of a version, a plugin or a
/// provider.
macro_rules! is_users_system_table {
    () => {
        "(table_schema in ('mysql', 'sys') and table_name not rlike '^(\
         (columns|global|procs|proxies|tables)_priv|(column|index|table|innodb_index|innodb_table)_stats|\
         (engine|server)_cost|(general|slow)_log|component|db|default_roles|event|func|global_grants|\
         gtid_executed|host|password_history|plugin|proc|role_edges|roles_mapping|servers|\
         transaction_registry|user|sys_config|heartbeat|time_zone|(audit_log|aurora|az|backup|cloudsql|\
         firewall|gtid_slave|help|ndb|rds|replication|slave|spider|time_zone|wsrep|_)_.*)$')"
    };
}

/// The condition for the users' tables in `mysql` and `sys`, which stay behind in a move.
pub const IS_USERS_SYSTEM_TABLE: &str = is_users_system_table!();

/// The query for all objects of users in `mysql` and `sys`.
pub const IN_SYSTEM_DATABASES: &str = concat!(
    "select concat('table ', table_schema, '.', table_name) from information_schema.tables where ",
    is_users_system_table!(),
    " and table_type not like '%VIEW' union all select concat(kind, ' ', db, '.', name) from (\
     select 'view' kind, table_schema db, table_name name, definer from information_schema.views \
     where table_schema in ('mysql', 'sys') union all \
     select lower(routine_type), routine_schema, routine_name, definer from information_schema.routines \
     where routine_schema in ('mysql', 'sys') union all \
     select 'trigger', trigger_schema, trigger_name, definer from information_schema.triggers \
     where trigger_schema in ('mysql', 'sys') union all \
     select 'event', event_schema, event_name, definer from information_schema.events \
     where event_schema in ('mysql', 'sys')) o \
     where definer not rlike '^((mysql|mariadb)[.]sys|rdsadmin|azure_superuser)@' \
     and name not rlike '^((Add|Drop)GeometryColumn|user|version|(az|cloudsql|rds)_.*)$'"
);

const LEFT_BEHIND: MoveCheck = MoveCheck::warning(
    "objects of users in the databases mysql and sys",
    IN_SYSTEM_DATABASES,
    "Only an adoption keeps them. In an online migration, each counts as a difference.",
    "move them to another database",
);
const SHORT_LOG: MoveCheck = MoveCheck::warning(
    "the binlog is kept for less than a day",
    "show global variables where variable_name = 'binlog_expire_logs_seconds' \
     and value + 0 between 1 and 86399",
    "A migration stops if the server purges binlogs that were written during the initial copy.",
    "set global binlog_expire_logs_seconds = 604800",
);

const RESERVED: MoveCheck = MoveCheck::warning(
    "names that are reserved for the cluster",
    "select concat('the user ', user) from mysql.user where user in ('trine', 'trine_admin', \
     'trine_replication') union select 'the database trine' from information_schema.schemata where \
     schema_name = 'trine'",
    "An adoption drops such users, and refuses such a database.",
    "rename them",
);

const fn settings(query: &'static str) -> MoveCheck {
    MoveCheck::note(
        "settings that differ from the defaults",
        query,
        "A cluster does not read my.cnf. An adoption needs the same lower_case_table_names and \
         innodb_page_size.",
        "pass those that you need to `trine init --set engine.parameters.NAME=VALUE`, above all sql_mode, \
         default_time_zone, event_scheduler and the character set",
    )
}

const MARIADB_SETTINGS: MoveCheck = settings(
    "select concat(lower(variable_name), ' = ', if(variable_name rlike 'passw|auth|token|secret', '...', \
     global_value)) from information_schema.system_variables where global_value_origin in ('CONFIG', \
     'COMMAND-LINE', 'SQL') and variable_name not rlike 'dir$|^ssl|socket|^port|pid_file|bind_|server_id' \
     order by 1",
);
/// MySQL calls a setting dynamic as soon as any session has set it for itself. Those that clients and trine
/// set in this way are left out here; a move lists their global values.
const MYSQL_SETTINGS: MoveCheck = settings(
    "select concat(variable_name, ' = ', if(variable_name rlike 'passw|pwd|token|secret', '...', \
     variable_value)) \
     from performance_schema.variables_info join performance_schema.global_variables using (variable_name) \
     where variable_source <> 'COMPILED' and variable_name not rlike \
     'dir$|^ssl|socket|^port|pid_file|bind_|server_id' and not (variable_source = 'DYNAMIC' and \
     variable_name rlike '^(autocommit|character_set_|collation_|completion_type|foreign_key_checks|\
     max_execution_time|net_write_timeout|print_identified|show_gipk|sql_|time_zone|wait_timeout)') \
     order by 1",
);

const OTHER_ENGINES: MoveCheck = MoveCheck::warning(
    "tables that are not in InnoDB",
    tables!("engine <> 'InnoDB'"),
    "A failover can damage or empty them. MySQL refuses a transaction that also writes to InnoDB, and \
     makes no \
     base backup while it has a MyISAM table.",
    "alter table … engine = InnoDB",
);
const WITHOUT_KEY: MoveCheck = MoveCheck::warning(
    "tables without a primary key",
    tables!(
        "(table_schema, table_name) not in (select table_schema, table_name from \
         information_schema.columns where column_key = 'PRI')"
    ),
    "A standby reads the whole table for each changed row, and a failover waits for it.",
    "alter table … add primary key (…)",
);
const SHADOWING: MoveCheck = MoveCheck::warning(
    "accounts for localhost that keep the others of their name from logging in",
    accounts!(
        "host = 'localhost' and exists (select 1 from mysql.user o where o.user = u.user and o.host <> \
         u.host)"
    ),
    "The database sees each client of an endpoint at localhost, and would take these accounts.",
    "drop or rename these accounts in the cluster. If one is the definer of a view, routine, trigger or \
     event, first create that object again with another definer, or it fails",
);
const SHADOWING_DEFINERS: MoveCheck = MoveCheck::warning(
    "objects whose definer is such an account for localhost",
    "select concat(name, ' of ', definer) from (\
     select concat('the view ', table_schema, '.', table_name) name, definer from information_schema.views \
     union all select concat('the trigger ', trigger_schema, '.', trigger_name), definer \
     from information_schema.triggers union all select concat('the routine ', routine_schema, '.', \
     routine_name), definer from information_schema.routines union all select concat('the event ', \
     event_schema, '.', event_name), definer from information_schema.events) o where binary definer in \
     (select binary concat(user, '@localhost') from mysql.user where host not in ('localhost', '')) \
     and name not rlike '^the [a-z]+ (mysql|sys)[.]' order by 1",
    "Without the account they fail, and so does each write to a table with such a trigger.",
    "create them again with another definer, before you drop or rename the account",
);
const ONLY_LOCAL: MoveCheck = MoveCheck::note(
    "accounts for localhost",
    accounts!("host = 'localhost'"),
    "They can't log in at an endpoint. They still serve as the definers of views and routines.",
    "give their clients accounts for '%', and use `trine sql` for administration",
);
const SPECIFIED_TLS: MoveCheck = MoveCheck::warning(
    "accounts that require a subject, an issuer or a cipher",
    accounts!("binary ssl_type = 'SPECIFIED'"),
    "They can't log in, because a client's TLS ends at the endpoint.",
    "alter user … require x509",
);
const BY_HOST: MoveCheck = MoveCheck::warning(
    "accounts for certain hosts",
    accounts!("host not in ('%', 'localhost')"),
    "They can't log in, because MySQL can't be told a client's address.",
    "rename user … to …@'%'",
);
const BY_HOST_NAME: MoveCheck = MoveCheck::warning(
    "accounts for host names",
    accounts!("host <> 'localhost' and host rlike '[a-z]' and host not like '%:%'"),
    "They can't log in, because the database looks up no names.",
    "rename them to addresses or networks",
);
const OLD_PLUGIN: MoveCheck = MoveCheck::note(
    "accounts with mysql_native_password",
    accounts!("plugin = 'mysql_native_password'"),
    "MySQL 8.4 refuses this plugin by default.",
    "alter user … identified with caching_sha2_password by '…'",
);

/// Checks that mean something only on the old server, while it runs with its own settings.
#[must_use]
pub fn of_old_server(dialect: Dialect) -> &'static [MoveCheck] {
    match dialect {
        Dialect::MariaDb => &[RESERVED, LEFT_BEHIND, SHORT_LOG, ONLY_LOCAL, MARIADB_SETTINGS],
        Dialect::MySql => &[RESERVED, LEFT_BEHIND, SHORT_LOG, ONLY_LOCAL, OLD_PLUGIN, MYSQL_SETTINGS],
    }
}

/// Checks of the data itself. An adoption and an import run them, too.
#[must_use]
pub fn of_data(dialect: Dialect) -> &'static [MoveCheck] {
    match dialect {
        Dialect::MariaDb => {
            &[OTHER_ENGINES, WITHOUT_KEY, SHADOWING, SHADOWING_DEFINERS, SPECIFIED_TLS, BY_HOST_NAME]
        }
        Dialect::MySql => {
            &[OTHER_ENGINES, WITHOUT_KEY, SHADOWING, SHADOWING_DEFINERS, SPECIFIED_TLS, BY_HOST]
        }
    }
}
