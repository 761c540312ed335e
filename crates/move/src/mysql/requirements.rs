//! What a MariaDB or MySQL needs for a move, and which of its settings the cluster needs.

use std::collections::BTreeMap;

use trine_engine::mysql::{Dialect, installed_server};
use trine_protocol::{MoveOrders, SiteSource};

use super::events::log_end;
use super::schema::{Schema, events};
use super::{accounts, of_users};
use crate::error::{MoveResult, answer};
use crate::plan::MovePlan;
use crate::server::{Row, Server, Session};

/// The settings that change what a statement does or returns.
const BEHAVIOUR: &str = "^(activate_all_roles_on_login|auto_increment_(increment|offset)|autocommit|\
    block_encryption_mode|character_set_(server|collations)|collation_server|cte_max_recursion_depth|\
    default_week_format|div_precision_increment|explicit_defaults_for_timestamp|group_concat_max_len|\
    innodb_ft_(enable_stopword|m.._token_size)|innodb_(rollback_on_timeout|strict_mode)|lc_time_names|\
    lower_case_table_names|mandatory_roles|max_recursive_iterations|max_sp_recursion_depth|ngram_token_size|\
    show_gipk_.*|\
    old_mode|partial_revokes|sql_generate_invisible_primary_key|sql_mode|(transaction|tx)_isolation)$";
pub(super) const ZONE: &str = "default_time_zone";
/// Two zones count as one if they agree at these times: in January, March, July and October of 2025.
const TIMES: [i64; 4] = [1_736_899_200, 1_742_428_800, 1_752_537_600, 1_761_782_400];
const RIGHTS: [&str; 6] = ["SELECT", "SHOW VIEW", "TRIGGER", "EVENT", "PROCESS", "REPLICATION SLAVE"];

/// The query for the name [`ZONE`] with the offsets of the server's zone, in minutes.
pub(super) fn zone_offsets() -> String {
    let offset = |time: i64| {
        format!(
            "timestampdiff(minute, from_unixtime({time}), convert_tz(from_unixtime({time}), '+00:00', \
        @@global.time_zone))"
        )
    };
    format!("select '{ZONE}', concat_ws(', ', {})", TIMES.map(offset).join(", "))
}

/// The names and values.
pub(super) async fn settings(session: &mut Session) -> MoveResult<Vec<Row>> {
    let mut rows = session
        .rows(format!("show global variables where variable_name rlike '{BEHAVIOUR}'; {}", zone_offsets()))
        .await?;
    let is_before_utf8mb3 = session.is_mariadb() && session.version < 100_600;
    for row in &mut rows {
        let [name, mut value] = row.texts();
        if name == "old_mode" && is_before_utf8mb3 {
            value = format!("{value},UTF8_IS_UTF8MB3").trim_start_matches(',').to_owned();
        }
        if name == "sql_mode" && !session.is_mariadb() {
            value =
                value.split(',').filter(|mode| *mode != "NO_AUTO_CREATE_USER").collect::<Vec<_>>().join(",");
        }
        if value == "utf8" || value.starts_with("utf8_") {
            value = value.replacen("utf8", "utf8mb3", 1);
        }
        row.values = vec![Some(name.replace("tx_", "transaction_").into()), Some(value.into())];
    }
    Ok(rows)
}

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
    let grants = source.texts("show grants").await?;
    let names = |verb: &str, right: &str, is_place: fn(&str) -> bool| {
        let mut parts = grants.iter().filter_map(|line| line.strip_prefix(verb)?.split_once(" ON "));
        parts.any(|(rights, place)| {
            is_place(place) && rights.split(", ").any(|own| own == right || own == "ALL PRIVILEGES")
        })
    };
    let is_of_users = |place: &str| !place.starts_with("`mysql`.") && !place.starts_with("`sys`.");
    let needed = RIGHTS.into_iter().chain((!source.is_mariadb()).then_some("LOCK TABLES"));
    let missing = needed.filter(|right| {
        !names("GRANT ", right, |place| place.starts_with("*.* ")) || names("REVOKE ", right, is_of_users)
    });
    Ok(missing.map(|right| format!("the move's user needs the right {right} on *.*")).collect())
}

/// What would keep changes from the log, or objects from the move's sight.
pub(super) async fn obstacles(source: &mut Session) -> MoveResult<Vec<String>> {
    let mut all = missing_rights(source).await?;
    all.extend(
        source
            .texts(format!(
                "select 'it writes no binary log: set log_bin' from dual where not @@log_bin;
         select 'binlog_format is not ROW: set it, and let the clients connect again' from dual where \
         @@global.binlog_format <> 'ROW';
         select 'binlog_alter_two_phase is on: turn it off' from dual where false \
         /*M!100801 or @@global.binlog_alter_two_phase */;
         select concat(table_schema, '.', table_name, if(engine = 'InnoDB', \
         ' has system versioning: drop it', ' is not in InnoDB: convert it')) from information_schema.tables \
         where table_type not like '%VIEW' and {} and (engine <> 'InnoDB' or table_type like 'SYSTEM V%')",
                of_users("table_schema")
            ))
            .await?,
    );
    if !all.is_empty() {
        return Ok(all);
    }
    if log_end(source).await?.1 {
        all.push("its binary log leaves databases out: remove binlog_do_db and binlog_ignore_db".to_owned());
    }
    let logs_all =
        "show global variables where variable_name rlike '^log_(slave|replica)_updates' and value = 'ON'";
    if replicates(source).await? && source.rows(logs_all).await?.is_empty() {
        all.push(format!(
            "it is a replica, and does not log what it replicates: follow its primary. {NO_REPLICA}"
        ));
    }
    Ok(all)
}

pub(super) const NO_REPLICA: &str = "If it no longer is one, run `reset replica all` there, and on MariaDB \
    grant slave monitor to the move's user";

/// The setting that gives the nodes the source's time zone. A zone with a name is set after its tables.
async fn zone(source: &mut Session) -> MoveResult<Result<Option<String>, String>> {
    let name = source.row("select @@global.time_zone").await?.text(0);
    let offsets: Vec<i32> = source
        .row(zone_offsets())
        .await?
        .text(1)
        .split(", ")
        .filter_map(|minutes| minutes.parse().ok())
        .collect();
    Ok(match offsets.first() {
        _ if name != "SYSTEM" && name != "UTC" && !name.starts_with(['+', '-']) => Ok(None),
        _ if name == "SYSTEM" && offsets == [0; TIMES.len()] => Ok(None),
        Some(first) if offsets.iter().all(|other| other == first) => Ok(Some(format!(
            "{}{:02}:{:02}",
            if *first < 0 { '-' } else { '+' },
            first.abs() / 60,
            first.abs() % 60
        ))),
        _ => Err("it has the time zone of its machine, whose offset changes in the year: load the zones' \
            tables there and set the global time_zone to its name, or give all machines that zone and set \
            engine.parameters.default_time_zone=SYSTEM"
            .to_owned()),
    })
}

pub(crate) async fn plan(server: &Server, dialect: Dialect, orders: &MoveOrders) -> MoveResult<MovePlan> {
    let mut source = server.open(None).await?;
    let (engine, oldest) = if dialect == Dialect::MySql { ("mysql", 50_708) } else { ("mariadb", 100_200) };
    let mut plan = MovePlan {
        engine,
        source: SiteSource::Binlog,
        way: "its binary log".to_owned(),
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
    plan.settings = settings(&mut source).await?.iter().map(|row| (row.text(0), row.text(1))).collect();
    plan.settings.retain(|name, value| name != ZONE && (!value.is_empty() || name.ends_with("_mode")));
    // Newer nodes must create tables as the source does.
    match (dialect, own) {
        (Dialect::MariaDb, Some(1102..)) => {
            plan.settings.entry("character_set_collations".to_owned()).or_default();
        }
        (Dialect::MySql, Some(804..)) => {
            drop(plan.settings.insert("restrict_fk_on_non_standard_key".to_owned(), "OFF".to_owned()))
        }
        _ => {}
    }
    if orders.own_settings.iter().any(|name| name == "character_set_server" || name == "collation_server") {
        plan.settings.retain(|name, _| !name.ends_with("_server"));
    }
    match zone(&mut source).await? {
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
    let retention = "select 'RDS removes its binary log at once: call mysql.rds_set_configuration(''binlog \
        retention hours'', 168)' from mysql.rds_configuration where name = 'binlog retention hours' and \
        value is null";
    plan.obstacles.extend(answer(source.texts(retention).await)?.unwrap_or_default());
    let tried = async {
        Schema::read(&mut source).await?;
        events(&mut source).await?;
        accounts::read(&mut source).await
    };
    plan.obstacles.extend(
        answer(tried.await)?
            .err()
            .map(|why| format!("{why}. Grant execute on *.* to the move's user, or mend the object")),
    );
    Ok(plan)
}
