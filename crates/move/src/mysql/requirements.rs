//! What a MariaDB or MySQL needs for a move, and which of its settings the cluster needs.

use std::collections::BTreeMap;

use trine_engine_mysql::{Dialect, installed_server};
use trine_protocol::{MoveOrders, SiteSource};

use super::events::log_end;
use super::schema::{Schema, events};
use super::settings::{ZONE, inherited, zone, zone_offsets};
use super::{accounts, of_users, quoted};
use crate::error::{MoveResult, answer};
use crate::plan::MovePlan;
use crate::server::{Server, Session};

const RIGHTS: [&str; 6] = ["SELECT", "SHOW VIEW", "TRIGGER", "EVENT", "PROCESS", "REPLICATION SLAVE"];

/// Whether the source gets changes from another server, as far as it shows this. `read_only` stops none.
pub(super) async fn replicates(source: &mut Session) -> MoveResult<bool> {
    let query = match source.version {
        _ if source.is_mariadb() => "show all slaves status",
        ..80_022 => "show slave status",
        _ => "show replica status",
    };
    let channels = match answer(source.rows(query).await)? {
        Ok(channels) => channels,
        // MariaDB has a right of its own for this. Without it, each former replica counts as one.
        Err(_) => {
            source
                .rows(
                    "select 1 from information_schema.processlist where command like 'Slave%' \
            union select 1 from dual where @@gtid_slave_pos <> ''",
                )
                .await?
        }
    };
    let group = match source.is_mariadb() {
        true => "show global status where variable_name = 'wsrep_cluster_size' and value > 1",
        false => "select 1 from performance_schema.replication_group_members limit 1 offset 1",
    };
    Ok(!channels.is_empty() || !source.rows(group).await?.is_empty())
}

/// The catalogs leave out what a user has no right for, without an error.
async fn missing_rights(source: &mut Session) -> MoveResult<Vec<String>> {
    let (grants, user) = (source.texts("show grants").await?, own_account(source).await?);
    let names = |verb: &str, right: &str, is_place: fn(&str) -> bool| {
        let mut parts = grants.iter().filter_map(|line| line.strip_prefix(verb)?.split_once(" ON "));
        parts.any(|(rights, place)| {
            is_place(place) && rights.split(", ").any(|own| own == right || own == "ALL PRIVILEGES")
        })
    };
    let is_of_users = |place: &str| !place.starts_with("`mysql`.") && !place.starts_with("`sys`.");
    let missing = RIGHTS.into_iter().filter(|right| {
        !names("GRANT ", right, |place| place.starts_with("*.* ")) || names("REVOKE ", right, is_of_users)
    });
    Ok(missing
        .map(|right| {
            format!("the migration user needs the privilege {right}\ngrant {right} on *.* to {user};")
        })
        .collect())
}

async fn own_account(source: &mut Session) -> MoveResult<String> {
    let account = source.row("select current_user()").await?.text(0);
    let (user, host) = account.rsplit_once('@').unwrap_or((&account, "%"));
    Ok(format!("{}@{}", quoted(user), quoted(host)))
}

/// What would keep changes from the log, or objects from the move's sight.
pub(super) async fn obstacles(source: &mut Session) -> MoveResult<Vec<String>> {
    let mut all = missing_rights(source).await?;
    let of_log = "show global variables where variable_name in ('log_bin', 'binlog_format', \
        'binlog_alter_two_phase', 'binlog_storage_engine')";
    for row in source.rows(of_log).await? {
        all.extend(log_obstacle(&row.text(0), &row.text(1)).map(str::to_owned));
    }
    let tables = format!(
        "select table_schema, table_name, engine = 'InnoDB' from information_schema.tables where table_type \
         not like '%VIEW' and {} and (engine <> 'InnoDB' or table_type like 'SYSTEM V%')",
        of_users("table_schema")
    );
    for row in source.rows(tables).await? {
        let [database, table] = row.texts();
        let (what, remedy) = match row.is_true(2) {
            true => ("has system versioning, and loses its history without it", "drop system versioning"),
            false => ("is not in InnoDB", "engine = InnoDB"),
        };
        all.push(format!(
            "{database}.{table} {what}\nalter table {}.{} {remedy};",
            quoted(&database),
            quoted(&table)
        ));
    }
    if !all.is_empty() {
        return Ok(all);
    }
    if log_end(source).await?.1 {
        all.push("its binlog leaves databases out: remove binlog_do_db and binlog_ignore_db".to_owned());
    }
    let logs_all =
        "show global variables where variable_name rlike '^log_(slave|replica)_updates' and value = 'ON'";
    if replicates(source).await? && source.rows(logs_all).await?.is_empty() {
        let user = own_account(source).await?;
        let sight = format!("\ngrant slave monitor on *.* to {user};");
        all.push(format!(
            "it is a replica, and does not log what it replicates: follow its primary, or run this if it no \
             longer is one\nreset {} all;{}",
            if source.is_mariadb() || source.version < 80_022 { "slave" } else { "replica" },
            if source.is_mariadb() { sight.as_str() } else { "" }
        ));
    }
    Ok(all)
}

fn log_obstacle(setting: &str, value: &str) -> Option<&'static str> {
    Some(match (setting, value) {
        ("log_bin", "OFF") => "it writes no binlog: set log_bin, and restart it",
        ("binlog_format", _) if value != "ROW" => {
            "binlog_format is not ROW: set it, also in my.cnf, and let the clients connect again\n\
             set global binlog_format = 'ROW';"
        }
        ("binlog_alter_two_phase", "ON") => {
            "binlog_alter_two_phase is on\nset global binlog_alter_two_phase = off;"
        }
        ("binlog_storage_engine", _) if !value.is_empty() => {
            "its binlog is in InnoDB, and has no positions: remove binlog_storage_engine, and restart it"
        }
        _ => return None,
    })
}

pub(crate) async fn plan(server: &Server, dialect: Dialect, orders: &MoveOrders) -> MoveResult<MovePlan> {
    let mut source = server.open(None).await?;
    let (engine, oldest) = if dialect == Dialect::MySql { ("mysql", 50_708) } else { ("mariadb", 100_200) };
    let mut plan = MovePlan {
        engine,
        source: SiteSource::Binlog,
        way: "binlog replication".to_owned(),
        settings: BTreeMap::new(),
        obstacles: Vec::new(),
    };
    let series =
        |text: &str| text.split('.').take(2).fold(0, |sum, part| sum * 100 + part.parse().unwrap_or(0));
    let own: Option<u32> =
        installed_server(dialect, server.bin_dir.as_deref()).ok().map(|(text, _)| series(&text));
    plan.obstacles = match source.version {
        version if version < oldest => {
            vec!["it is older than MySQL 5.7 or MariaDB 10.2: upgrade it, or import a dump".to_owned()]
        }
        version if own.is_some_and(|own| own < version / 100) => {
            vec!["it is newer than the nodes: install its version, or set engine.bin_dir".to_owned()]
        }
        _ if !orders.excluded_databases.is_empty() => vec!["--exclude-database is for PostgreSQL".to_owned()],
        _ => obstacles(&mut source).await?,
    };
    if !plan.obstacles.is_empty() {
        return Ok(plan);
    }
    let (_, program) = installed_server(dialect, server.bin_dir.as_deref())?;
    plan.settings = inherited(&mut source, &program).await?;
    if orders.own_settings.iter().any(|name| name == "character_set_server" || name == "collation_server") {
        plan.settings.retain(|name, _| !name.ends_with("_server"));
    }
    let name = source.row("select @@global.time_zone").await?.text(0);
    match zone(&name, &source.row(zone_offsets()).await?.text(1)) {
        _ if orders.own_settings.iter().any(|name| name == ZONE) => {}
        Ok(zone) => plan.settings.extend(zone.map(|zone| (ZONE.to_owned(), zone))),
        Err(why) => plan.obstacles.push(why),
    }
    // One row arrives in one packet.
    let further = source
        .rows(format!(
        "select 'max_allowed_packet', 1 << 30; select 'event_scheduler', if(@@event_scheduler = 'ON', 'ON', \
         'OFF'); select 'plugin_load_add', 'auth_ed25519' from mysql.user where plugin = 'ed25519';
         select 'mysql_native_password', 'ON' from mysql.user where plugin = 'mysql_native_password' and {}",
        dialect == Dialect::MySql && own == Some(804)
    ))
        .await?;
    plan.settings.extend(further.iter().map(|row| (row.text(0), row.text(1))));
    // Only these providers have the table, or the user.
    for retention in [
        "select 'RDS removes its binlog at once\\ncall mysql.rds_set_configuration(''binlog retention \
         hours'', 168);' from mysql.rds_configuration where name = 'binlog retention hours' and value is \
         null",
        "select distinct 'Azure removes its binlog at once: set the server parameter \
         binlog_expire_logs_seconds to 604800' from mysql.user where user = 'azure_superuser' and \
         @@binlog_expire_logs_seconds = 0",
    ] {
        plan.obstacles.extend(answer(source.texts(retention).await)?.unwrap_or_default());
    }
    let user = own_account(&mut source).await?;
    let tried = async {
        Schema::read(&mut source).await?;
        events(&mut source).await?;
        accounts::read(&mut source).await
    };
    plan.obstacles.extend(answer(tried.await)?.err().map(|why| {
        format!("{why}: fix the object, or grant this privilege\ngrant execute on *.* to {user};")
    }));
    Ok(plan)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_in_innodb_is_refused() {
        assert!(log_obstacle("binlog_storage_engine", "innodb").is_some());
        assert_eq!(log_obstacle("binlog_storage_engine", ""), None);
    }
}
