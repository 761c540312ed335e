//! What a restore of a volume needs beside the data: the right database, and its password.
//!
//! A database that finds none of its files starts empty, without an error. So a restore does not guess the
//! database.

use std::fs;
use std::path::Path;

use trine_config::{Config, EngineKind, SECRETS_FILE, Secrets};
use trine_description::{PRESETS, PRESETS_WITH_STORED_PASSWORD};
use trine_store::Descriptor;

use crate::create::io_failure;
use crate::failure::{CliResult, Failure};
use crate::print;

const DESCRIBE_HINT: &str = "give each key of the old [database] with --set database.KEY=VALUE; or run \
    `trine init --engine volume --config FILE` with this table in FILE, and restore with --config";

/// The settings of the cluster that `trine restore` or `trine clone` creates.
pub(super) fn new_settings(
    old: &Descriptor,
    set: &[String],
    password_file: Option<&Path>,
) -> CliResult<Vec<String>> {
    let settings = with_preset(old, set)?;
    if let Some(preset) = old.preset.as_deref().filter(|preset| PRESETS_WITH_STORED_PASSWORD.contains(preset))
        && password_file.is_none()
    {
        return Err(Failure::wrong_use(format!("the preset {preset} keeps the password of app in its data"))
            .hint("write the old password into a file, and add --password-file FILE"));
    }
    Ok(settings)
}

/// Adds the preset of the backups to the settings `set`, unless these describe the database.
pub(crate) fn with_preset(old: &Descriptor, set: &[String]) -> CliResult<Vec<String>> {
    if old.engine != EngineKind::Volume.as_str() {
        return Ok(set.to_vec());
    }
    let sets =
        |key: &str| set.iter().any(|setting| setting.split(['.', '=']).next().map(str::trim) == Some(key));
    match old.preset.as_deref() {
        // Nothing authenticates the descriptor, so no other text of it may become a setting.
        Some(preset) if !PRESETS.contains(&preset) => {
            Err(Failure::wrong_use(format!("the backups are of the unknown preset {preset:?}"))
                .hint("use the version of trine that has made the backups"))
        }
        Some(preset) if old.is_customized && !sets("database") && !sets("preset") => Err(no_table(preset)
            .hint(format!("{DESCRIBE_HINT}. If the preset alone finds the data: --set preset={preset}"))),
        Some(preset) => Ok([&[format!("preset={preset}")], set].concat()),
        None if sets("database") => Ok(set.to_vec()),
        None => Err(no_preset()),
    }
}

fn no_table(preset: &str) -> Failure {
    Failure::wrong_use(format!("the old cluster has changed the preset {preset} with a table [database]"))
}

/// Refuses a node that a person has set up without the old cluster's `[database]`. Its preset alone may look
/// for other files.
pub(super) fn check_table(old: &Descriptor, config: &Config) -> CliResult {
    let unchanged = config.volume.as_ref().filter(|volume| !volume.is_customized());
    match unchanged.and_then(|volume| volume.preset.as_deref()) {
        Some(preset) if old.is_customized && old.preset.as_deref() == Some(preset) => Err(no_table(preset)
            .hint("without it the database may start empty: add this table to trine.toml on each node")
            .add_hint(format!(
                "if the preset alone finds the data, restore with --out and --set preset={preset}"
            ))),
        _ => Ok(()),
    }
}

fn no_preset() -> Failure {
    Failure::wrong_use(
        "the backups are of a database without a preset, and the store does not have its command",
    )
    .hint(DESCRIBE_HINT)
}

/// Refuses a node that would start another database on the data.
pub(super) fn check_database(old: &Descriptor, config: &Config) -> CliResult {
    let Some(volume) = &config.volume else { return Ok(()) };
    match (&old.preset, &volume.preset) {
        (Some(found), Some(wanted)) if found != wanted => {
            let message = format!("the backups are of the preset {found:?}, but this node runs {wanted:?}");
            return Err(Failure::wrong_use(message).hint("use the preset of the backups"));
        }
        (None, _) if !volume.is_customized() => return Err(no_preset()),
        _ => {}
    }
    if old.is_customized || volume.is_customized() {
        print::note("! [database] must name the same files in {data} as in the old cluster");
    }
    Ok(())
}

/// Says what to do if the data may contain the old password.
pub(super) fn note_password(old: &Descriptor) {
    if old.is_customized
        || old.preset.as_deref().is_some_and(|name| PRESETS_WITH_STORED_PASSWORD.contains(&name))
    {
        print::note(
            "! a password in the data is still the old one: write it into app_password in the secrets.toml \
             of every node",
        );
    }
}

/// Reads the password of `--password-file`.
pub(super) fn read_password(file: &Path) -> CliResult<String> {
    let text = trine_config::typed::read_text(file).map_err(|e| io_failure("read", file, &e))?;
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

/// Gives all nodes of a new local cluster the password in `file`. `seed` is one of these nodes.
pub(super) fn set_password(seed: &Config, file: &Path) -> CliResult {
    let app_password = read_password(file)?;
    let secrets = Secrets { app_password, ..Secrets::load(&seed.dir.join(SECRETS_FILE))? };
    for member in &seed.members {
        let path = seed.dir.with_file_name(member.name.as_str()).join(SECRETS_FILE);
        let written = fs::remove_file(&path).and_then(|()| secrets.create(&path));
        written.map_err(|e| io_failure("write", &path, &e))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn descriptor(preset: Option<&str>, is_customized: bool) -> Descriptor {
        let old = serde_json::json!({
            "format": 1, "series": "s", "cluster": "c", "engine": "volume", "created_ms": 0, "key_id": "k",
            "instance": "i", "preset": preset, "is_customized": is_customized,
        });
        serde_json::from_value(old).unwrap()
    }

    fn settings(preset: Option<&str>, is_customized: bool, set: &[&str]) -> Result<String, String> {
        let set: Vec<String> = set.iter().map(|setting| (*setting).to_owned()).collect();
        let found = with_preset(&descriptor(preset, is_customized), &set);
        found.map(|all| all.join(" ")).map_err(|failure| failure.message)
    }

    #[test]
    fn only_an_unchanged_preset_is_chosen_without_a_person() {
        assert_eq!(settings(Some("redis"), false, &["a=1"]).unwrap(), "preset=redis a=1");
        assert!(settings(Some("redis"), true, &["a=1"]).unwrap_err().contains("[database]"));
        assert_eq!(
            settings(Some("redis"), true, &["database.user=u"]).unwrap(),
            "preset=redis database.user=u"
        );
        assert!(settings(None, true, &["preset=redis"]).unwrap_err().contains("without a preset"));
        assert_eq!(settings(None, true, &["database.command=x"]).unwrap(), "database.command=x");
    }

    #[test]
    fn a_node_without_the_old_table_is_refused() {
        let is_refused = |is_customized, table: &str| {
            let mut text = "cluster = 'c'\ncluster_id = 'c'\nnode = 'n1'\ndir = '/n1'\npreset = 'redis'\n\
                engine.kind = 'volume'\n"
                .to_owned();
            text += table;
            for n in 1..=3 {
                text += &format!("[[members]]\nname = 'n{n}'\nzone = 'z{n}'\naddress = '127.0.0.{n}'\n");
            }
            let config = Config::parse(Path::new("trine.toml"), &text).unwrap();
            check_table(&descriptor(Some("redis"), is_customized), &config).is_err()
        };
        assert!(is_refused(true, "") && !is_refused(false, "") && !is_refused(true, "database.user = 'u'\n"));
    }

    #[test]
    fn a_forged_descriptor_sets_no_command() {
        let forged = "'redis'\ndatabase.command='evil'";
        assert!(settings(Some(forged), false, &[]).unwrap_err().contains("unknown preset"));
    }
}
