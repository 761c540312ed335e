//! The settings that may decide what a statement does: all but those in `settings.txt`. Each comes along, or
//! is a difference.

use std::collections::BTreeMap;
use std::path::Path;

use tokio::process::Command;

use super::is_listed;
use crate::error::MoveResult;
use crate::server::{Row, Session, output};

type Settings = BTreeMap<String, String>;

pub(super) const ZONE: &str = "default_time_zone";
/// Two zones count as one if they agree at these times: in January, March, July and October of 2025.
const TIMES: [i64; 4] = [1_736_899_200, 1_742_428_800, 1_752_537_600, 1_761_782_400];
/// The value with which a newer server behaves like one that lacks the setting.
const FORMERLY: [(&str, &str); 5] = [
    ("activate_mandatory_roles", "OFF"),
    ("character_set_collations", ""),
    ("explain_json_format_version", "1"),
    ("innodb_snapshot_isolation", "OFF"),
    ("restrict_fk_on_non_standard_key", "OFF"),
];
/// These need objects or keys that a new cluster lacks, or may hinder its own sessions. So a person decides.
const ONLY_COMPARED: &str = "init_connect *_stopword_table *_storage_engine default_table_encryption \
    transaction_read_only completion_type sql_safe_updates sql_select_limit sql_big_selects max_join_size \
    secure_timestamp innodb_force_primary_key lc_messages *password_lifetime password_* old_passwords";

fn matters(name: &str) -> bool {
    let mut lines = include_str!("settings.txt").lines().filter(|line| !line.starts_with('#'));
    FORMERLY.iter().any(|(own, _)| *own == name) || !lines.any(|line| is_listed(line, name))
}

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

/// The setting that gives the nodes a time zone with these [offsets](zone_offsets). A zone with a name is set
/// after its tables.
pub(super) fn zone(name: &str, offsets: &str) -> Result<Option<String>, String> {
    let offsets: Vec<i32> = offsets.split(", ").filter_map(|minutes| minutes.parse().ok()).collect();
    match offsets.first() {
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
    }
}

/// The names and values, as each version would write them.
pub(super) async fn read(session: &mut Session) -> MoveResult<Vec<Row>> {
    let mut rows = session.rows(format!("show global variables; {}", zone_offsets())).await?;
    let is_before_utf8mb3 = session.is_mariadb() && session.version < 100_600;
    for row in &mut rows {
        let [mut name, mut value] = row.texts();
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
        if name.starts_with("tx_") {
            name = name.replacen("tx_", "transaction_", 1);
        }
        row.values = vec![Some(name.into()), Some(value.into())];
    }
    // In MariaDB, this one is a part of the switch.
    let is_switch = |name: &str| session.is_mariadb() && name == "transaction_read_only";
    rows.retain(|row| matters(&row.text(0)) && !is_switch(&row.text(0)));
    for (name, value) in FORMERLY {
        if rows.iter().all(|row| row.bytes(0) != Some(name.as_bytes())) {
            let names = ["variable_name", "value"].map(String::from).into();
            rows.push(Row { names, values: vec![Some(name.into()), Some(value.into())] });
        }
    }
    Ok(rows)
}

/// The names of the settings that a person has set. MySQL 5.7 does not say.
pub(super) async fn chosen(source: &mut Session) -> MoveResult<Vec<String>> {
    let query = match source.version {
        _ if source.is_mariadb() => {
            "select lower(variable_name) from information_schema.system_variables \
             where global_value_origin in ('CONFIG', 'COMMAND-LINE', 'SQL')"
        }
        ..80_000 => return Ok(Vec::new()),
        _ => {
            "select variable_name from performance_schema.variables_info where variable_source <> 'COMPILED'"
        }
    };
    source.texts(query).await
}

/// Those of the source's settings that nodes with this program need, and can be given.
pub(super) async fn inherited(source: &mut Session, program: &Path) -> MoveResult<Settings> {
    let mut help = Command::new(program);
    // MariaDB would look for plugins in the data of this machine's own server.
    let help = output(help.args(["--no-defaults", "--datadir=/nonexistent", "--verbose", "--help"])).await?;
    Ok(beyond_defaults(read(source).await?.iter().map(|row| (row.text(0), row.text(1))).collect(), &help))
}

/// The `help` of a server ends with a table of its options and their defaults.
fn beyond_defaults(mut settings: Settings, help: &str) -> Settings {
    let table =
        help.lines().skip_while(|line| !line.starts_with("-----")).take_while(|line| !line.is_empty());
    let defaults: BTreeMap<String, &str> = table
        .map(|line| line.split_once(' ').unwrap_or((line, "")))
        .map(|(name, value)| (name.replace('-', "_"), value.trim()))
        .collect();
    settings.retain(|name, value| {
        let is_default = |default: &str| match default {
            "TRUE" => *value == "ON",
            "FALSE" => *value == "OFF",
            "(No default value)" => value.is_empty(),
            _ => value.eq_ignore_ascii_case(default) || value.strip_suffix(".000000") == Some(default),
        };
        // A cluster has a character set of its own, and the default collation depends on it.
        let is_needed = |default: &&str| name.ends_with("_server") || !is_default(default);
        defaults.get(name).is_some_and(is_needed)
            && !is_listed(ONLY_COMPARED, name)
            && name != ZONE
            && !value.contains(|sign: char| sign.is_control() || "'\"#\\".contains(sign))
    });
    settings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_setting_matters() {
        for name in ["innodb_snapshot_isolation", "innodb_of_tomorrow", "sql_mode", "max_sort_length"] {
            assert!(matters(name), "{name}");
        }
        for name in ["innodb_buffer_pool_size", "datadir", "server_id", "read_only", "ldap_bind_root_pwd"] {
            assert!(!matters(name), "{name}");
        }
    }

    #[test]
    fn the_nodes_get_only_what_they_know_and_lack() {
        let help = "  --removed  A text\n\n------ ---\nautocommit    TRUE\nof-tomorrow   TRUE\n\
            max-statement-time 0\ninit-connect \nold-mode  A\nquoted  a\ndefault-time-zone \n\
            character-set-server latin1\n";
        let all = "autocommit=ON of_tomorrow=OFF max_statement_time=0.000000 init_connect=x old_mode= \
            quoted='b' character_set_server=latin1 removed=1 default_time_zone=0";
        let all = all.split(' ').filter_map(|pair| pair.split_once('='));
        let kept = beyond_defaults(all.map(|(name, value)| (name.into(), value.into())).collect(), help);
        assert_eq!(kept.keys().collect::<Vec<_>>(), ["character_set_server", "of_tomorrow", "old_mode"]);
    }

    #[test]
    fn the_zone_of_a_machine_is_refused_if_its_offset_changes() {
        assert!(zone("SYSTEM", "60, 60, 120, 60").is_err());
        assert!(zone("SYSTEM", "").is_err());
        assert_eq!(zone("SYSTEM", "-210, -210, -210, -210"), Ok(Some("-03:30".to_owned())));
        assert_eq!(zone("SYSTEM", "0, 0, 0, 0"), Ok(None));
        assert_eq!(zone("Europe/Berlin", "60, 60, 120, 60"), Ok(None));
    }
}
