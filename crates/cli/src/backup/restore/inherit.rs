//! Which settings of the original a new cluster keeps. A restore names each one that it does not keep.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use toml::Value;
use trine_agent::{fit_specification, hand_down};
use trine_config::{ACCOUNT_HOSTS, ClientTls, Config, EngineKind};
use trine_protocol::{NodeSpecification, Values};
use trine_restore::RestoreJob;
use trine_store::{PrimarySettings, Store};

use crate::failure::{CliResult, Failure, error_chain};
use crate::print;

const ARCHIVE: [&str; 3] = ["archive_mode", "archive_command", "archive_library"];
const MEMORY: [&str; 4] = ["shared_buffers", "huge_pages", "innodb_buffer_pool_size", "key_buffer_size"];
const LOG_FILES: [&str; 4] =
    ["general_log_file", "log_slow_query_file", "server_audit_file_path", "slow_query_log_file"];

/// The beginnings of the keys with which a new cluster would pass for the original, or start machines.
const OF_ORIGINAL: [&str; 5] = ["alarms.", "api.", "autoscaling.", "dns.", "notify"];

/// What runs by itself: the engine or library, the parameter, its values for off and on, and a name.
const JOBS: [(&str, &str, &str, &str, &str); 6] = [
    ("mariadb", "event_scheduler", "OFF", "ON", "scheduled events"),
    ("mysql", "event_scheduler", "OFF", "ON", "scheduled events"),
    ("postgres", "max_logical_replication_workers", "0", "4", "subscriptions"),
    ("pg_cron", "cron.launch_active_jobs", "off", "on", "the jobs of pg_cron"),
    ("timescaledb", "timescaledb.max_background_workers", "0", "16", "the jobs of TimescaleDB"),
    ("pg_partman_bgw", "pg_partman_bgw.dbname", "", "app", "the jobs of pg_partman"),
];

/// The values that the specification of a new cluster begins with. It has its own members and tokens.
pub(crate) struct InheritedValues(pub(crate) Values);

impl InheritedValues {
    /// Takes the specification's keys out of `old`, so that the new files do not get them.
    fn take(old: &mut PrimarySettings, is_local: bool) -> Self {
        let mut values = old.specification.take().unwrap_or_default().values;
        old.parameters.retain(|name, _| !values.contains_key(&format!("engine.parameters.{name}")));
        old.hba.retain(|_| !values.contains_key("engine.hba"));
        old.requires_tls &= !values.contains_key("endpoint.tls");
        values.retain(|key, _| {
            let is_in =
                |list: &[&str]| key.strip_prefix("engine.parameters.").is_some_and(|n| list.contains(&n));
            let is_for_machine = is_in(&MEMORY)
                || is_in(&LOG_FILES)
                || key.starts_with("endpoint.proxy_")
                || key == trine_config::MACHINE_PERCENT;
            if is_in(&ARCHIVE) || OF_ORIGINAL.iter().any(|start| key.starts_with(start)) {
                note_dropped(key, "it belongs to the original");
            } else if is_local && is_for_machine {
                note_dropped(key, "it is meant for a machine of its own");
            } else {
                return true;
            }
            false
        });
        Self(values)
    }

    /// Gives the values to the seed node, and to the nodes whose folders are in `others`. Returns the seed
    /// node's configuration with them.
    pub(super) fn give_to(self, seed: &Config, others: Option<&Path>) -> CliResult<Config> {
        let mut first = NodeSpecification { values: self.0, ..Default::default() };
        let (config, dropped) = fit_specification(seed, &mut first);
        first.values.keys().for_each(|key| note_kept(key));
        dropped.iter().for_each(|(key, why)| note_dropped(key, why));
        let others = seed.other_members().filter_map(|member| Some(others?.join(member.name.as_str())));
        for folder in others.filter(|folder| folder.is_dir()).chain([seed.dir.clone()]) {
            hand_down(&folder, &first)?;
        }
        Ok(config)
    }
}

/// Puts the settings of the original's files before those of `--set`. `local`: the folder of a new
/// cluster that may share this machine with the original.
pub(crate) async fn with_original(
    (store, end): (&Store, u64),
    set: &[String],
    local: Option<&Path>,
) -> CliResult<(Vec<String>, InheritedValues)> {
    let (mut old, is_local) = (read(store, end).await?, local.is_some());
    let jobs = local.map(|dir| job_switches(&store.descriptor().engine, &old, dir)).unwrap_or_default();
    let mut values = InheritedValues::take(&mut old, is_local);
    let is_said = old.hba.iter().any(|line| line == ACCOUNT_HOSTS) || values.0.contains_key(ACCOUNT_HOSTS);
    if !is_said && ["mariadb", "mysql"].contains(&store.descriptor().engine.as_str()) {
        note_dropped(
            "endpoint.account_hosts = false",
            "accounts for localhost could log in from the network",
        );
    }
    old.hba.retain(|line| line != ACCOUNT_HOSTS);
    let mut kept = keep(old, is_local);
    let is_set = |key: &str| {
        set.iter().filter_map(|own| own.split_once('=')).any(|(own, _)| own.trim().replace('"', "") == key)
    };
    let is_replaced = |key: &str| is_set(key) || jobs.iter().any(|(switch, ..)| switch == key);
    values.0.retain(|key, _| !is_replaced(key));
    kept.retain(|(key, _)| !is_replaced(key));
    kept.iter().for_each(|(key, _)| note_kept(key));
    for (key, off, note) in jobs.iter().filter(|(key, ..)| !is_set(key)) {
        print::note(note);
        kept.push((key.clone(), (*off).into()));
    }
    let setting = |(key, value): (String, Value)| format!("\"{}\"={value}", key.replace('.', "\".\""));
    Ok((kept.into_iter().map(setting).chain(set.iter().cloned()).collect(), values))
}

/// The keys and values that keep a copy from changing its data by itself, and what to tell the person. A job
/// could delete what is to be rescued, and a subscription would take changes away from the original.
fn job_switches(engine: &str, old: &PrimarySettings, dir: &Path) -> Vec<(String, &'static str, String)> {
    let specified = |name: &str| old.specification.as_ref()?.values.get(&format!("engine.parameters.{name}"));
    let value = |name: &str| old.altered.get(name).or(specified(name)).or(old.parameters.get(name));
    let libraries = value("shared_preload_libraries").map_or("", String::as_str);
    let applies = |of: &str| of == engine || libraries.contains(of);
    let switch = |&(_, name, off, on, what): &(&str, &str, &'static str, &str, &str)| {
        let key = format!("engine.parameters.{name}");
        let on = value(name).map_or(on, |value| value.trim_matches('"'));
        let note = match old.altered.contains_key(name) && engine == "postgres" {
            true => format!("! runs         {what}: {name} was set with ALTER SYSTEM, which is in the data"),
            false => {
                format!("! holds        {what}; to run them: trine set --dir {} {key}={on}", dir.display())
            }
        };
        (key, off, note)
    };
    JOBS.iter().filter(|(of, ..)| applies(of)).map(switch).collect()
}

/// Names the settings of the original's files that a person's own `trine.toml` lacks. The rules for clients
/// are kept unless this file has its own.
pub(super) async fn compare(job: &RestoreJob, config: &Config) -> CliResult<InheritedValues> {
    let mut old = read(&job.store, job.plan.log.to).await?;
    let mut values = InheritedValues::take(&mut old, false);
    if config.engine.kind == EngineKind::Postgres && !old.hba.is_empty() && !config.is_in_file("engine.hba") {
        let lines = Value::from(std::mem::take(&mut old.hba)).to_string();
        let rules =
            NodeSpecification { values: [("engine.hba".to_owned(), lines)].into(), ..Default::default() };
        config.with_specification(&rules).map_err(|error| {
            Failure::not_safe(format!("can't keep the original's rules for clients: {}", error_chain(&error)))
                .hint("write engine.hba into the trine.toml of every node; nothing was changed")
        })?;
        values.0.extend(rules.values);
    }
    if !config.is_in_file("endpoint.tls") && std::mem::take(&mut old.requires_tls) {
        values.0.insert("endpoint.tls".to_owned(), Value::from("require").to_string());
    }
    old.hba.retain(|line| !config.engine.hba.contains(line));
    old.hba.retain(|line| line != ACCOUNT_HOSTS || !config.keeps_account_hosts());
    old.requires_tls &= config.endpoint.tls != ClientTls::Require;
    old.parameters.retain(|name, value| config.engine.parameters.get(name) != Some(value));
    old.bin_dir.take_if(|_| config.engine.bin_dir.is_some());
    for (key, value) in keep(old, false) {
        let text = value.to_string();
        let lower = format!("{key}{text}").to_ascii_lowercase();
        let is_secret = ["passw", "secret", "token", "_key"].iter().any(|word| lower.contains(word));
        let shown = if is_secret { "(hidden)" } else { &text };
        note_dropped(&format!("{key} = {shown}"), "to keep it, write it into the trine.toml of every node");
    }
    Ok(values)
}

async fn read(store: &Store, end: u64) -> CliResult<PrimarySettings> {
    let (all, why) = ("engine.hba, endpoint.tls, [engine.parameters]", "not in the store");
    match store.settings_at(end).await {
        Ok(Some(old)) => {
            if old.since.is_none() {
                note_dropped("[engine.parameters], and any archive_command", why);
            }
            return Ok(old);
        }
        Ok(None) => note_dropped(all, why),
        Err(error) if error.is_damage() => note_dropped(all, &error_chain(&error)),
        Err(error) => return Err(error.into()),
    }
    Ok(PrimarySettings::default())
}

/// Returns keys and values for `trine.toml`, and names the rest.
fn keep(old: PrimarySettings, is_local: bool) -> Vec<(String, Value)> {
    let mut kept = Vec::new();
    if old.hba == [ACCOUNT_HOSTS] {
        kept.push((ACCOUNT_HOSTS.to_owned(), true.into()));
    } else if !old.hba.is_empty() {
        kept.push(("engine.hba".to_owned(), old.hba.into()));
    }
    if old.requires_tls {
        kept.push(("endpoint.tls".to_owned(), "require".into()));
    }
    match old.bin_dir {
        Some(dir) if is_trusted(Path::new(&dir)) => kept.push(("engine.bin_dir".to_owned(), dir.into())),
        Some(dir) => note_dropped("engine.bin_dir", &format!("{dir:?} is missing, or is another user's")),
        None => {}
    }
    for name in ARCHIVE {
        if old.parameters.contains_key(name) || old.altered.contains_key(name) {
            note_dropped(name, "the new cluster must not write into the original's archive");
        }
    }
    for (name, value) in old.parameters {
        let is_in = |list: &[&str]| list.iter().any(|other| other.eq_ignore_ascii_case(&name));
        if is_local && (is_in(&MEMORY) || is_in(&LOG_FILES)) {
            note_dropped(&format!("{name} = {value:?}"), "it is meant for a machine of its own");
        } else if !is_in(&ARCHIVE) {
            kept.push((format!("engine.parameters.{name}"), value.into()));
        }
    }
    kept
}

/// The store alone must not make this user run the programs of another one.
fn is_trusted(folder: &Path) -> bool {
    let owners = [0, rustix::process::geteuid().as_raw()];
    let is_own = |path: &Path| path.symlink_metadata().is_ok_and(|found| owners.contains(&found.uid()));
    folder.ancestors().all(is_own)
}

/// A value may contain a password, so only the key is shown.
fn note_kept(key: &str) {
    print::note(format!("  keeps        {key}"));
}

fn note_dropped(what: &str, why: &str) {
    print::note(format!("! drops        {what}: {why}"));
}
