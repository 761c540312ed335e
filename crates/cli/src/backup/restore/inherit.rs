//! Which settings of the original a new cluster keeps. A restore names each one that it does not keep.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use toml::Value;
use trine_config::{ClientTls, Config};
use trine_restore::RestoreJob;
use trine_store::PrimarySettings;

use crate::failure::{CliResult, error_chain};
use crate::print;

const ARCHIVE: [&str; 3] = ["archive_mode", "archive_command", "archive_library"];
const MEMORY: [&str; 4] = ["shared_buffers", "huge_pages", "innodb_buffer_pool_size", "key_buffer_size"];
const LOG_FILES: [&str; 4] =
    ["general_log_file", "log_slow_query_file", "server_audit_file_path", "slow_query_log_file"];

/// Puts the original's settings before those of `--set`. `is_local`: the new cluster may share this machine
/// with the original.
pub(super) async fn with_original(
    job: &RestoreJob,
    set: &[String],
    is_local: bool,
) -> CliResult<Vec<String>> {
    let mut kept = keep(read(job).await?, is_local);
    let is_set = |key: &str| {
        set.iter().filter_map(|own| own.split_once('=')).any(|(own, _)| own.trim().replace('"', "") == key)
    };
    kept.retain(|(key, _)| !is_set(key));
    // A value may contain a password.
    kept.iter().for_each(|(key, _)| print::note(format!("  keeps        {key}")));
    let setting = |(key, value): (String, Value)| format!("\"{}\"={value}", key.replace('.', "\".\""));
    Ok(kept.into_iter().map(setting).chain(set.iter().cloned()).collect())
}

/// Names the original's settings that a person's own `trine.toml` lacks.
pub(super) async fn compare(job: &RestoreJob, config: &Config) -> CliResult {
    let mut old = read(job).await?;
    old.hba.retain(|line| !config.engine.hba.contains(line));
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
    Ok(())
}

async fn read(job: &RestoreJob) -> CliResult<PrimarySettings> {
    let (all, why) = ("engine.hba, endpoint.tls, [engine.parameters]", "not in the store");
    match job.store.settings_at(job.plan.log.to).await {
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
    if !old.hba.is_empty() {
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

fn note_dropped(what: &str, why: &str) {
    print::note(format!("! drops        {what}: {why}"));
}
