//! Lets the engine and the database's own program judge the settings, in a temporary folder.

use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use tempfile::TempDir;
use trine_config::typed::shorten;
use trine_config::{Config, EngineKind};
use trine_engine_core::common::safe_fs;
use trine_engine_core::{EngineError, SettingName};
use trine_engine_postgres::missing_libraries;
use trine_platform::BootClock;

use super::file::line_of;
use super::report::{CheckSeverity, Report};
use crate::create::new_secrets;
use crate::failure::{Failure, error_chain};

/// Each refusal costs a run of the database's program.
const MAX_REFUSALS: usize = 20;

pub(super) enum Cause {
    /// trine forbids the setting or the version, or a name is misspelt.
    Certain,
    /// This version of the database refuses the value.
    Value,
    /// Another version or a plugin may know the name.
    UnknownName,
    /// The database's programs or its user are missing.
    Machine,
    /// The temporary folder can't be used.
    NotTried,
}

pub(super) struct Refusal {
    pub(super) cause: Cause,
    pub(super) message: String,
    /// The name of the parameter, or the entry of `engine.hba`.
    setting: Option<String>,
}

/// `text` is the content of the configuration file.
pub(super) async fn check(config: &Config, text: &str, report: &mut Report) {
    if config.volume.is_some() {
        return;
    }
    let (engine, data) = (&config.engine, config.data_dir());
    for Refusal { cause, message, setting } in refusals(config, Some(&config.dir)).await {
        let (line, failure) = (setting.and_then(|s| line_of(text, &s)), Failure::wrong_use(message));
        match cause {
            Cause::Machine => report.error(failure),
            Cause::NotTried => report.warn(failure.hint("engine.parameters were not tried")),
            Cause::UnknownName if data.join("ibdata1").exists() => {
                let hint = "the database starts only if an installed plugin has this setting";
                report.add(CheckSeverity::Warning, line, failure.hint(hint));
            }
            _ => report.add(CheckSeverity::Error, line, failure),
        }
    }
    if engine.kind == EngineKind::Postgres && !engine.parameters.contains_key("dynamic_library_path") {
        for name in ["shared_preload_libraries", "session_preload_libraries"] {
            let Some(list) = engine.parameters.get(name) else { continue };
            for library in missing_libraries(list, engine.bin_dir.as_deref(), &data) {
                let failure = Failure::wrong_use(format!("{name}: the library {library} is not installed"));
                report.add(
                    CheckSeverity::Error,
                    line_of(text, name),
                    failure.hint("install it on every node"),
                );
            }
        }
    }
}

/// Does what an agent does before its first start, and again without each setting that is refused. `node` is
/// the folder whose data the settings must suit.
pub(super) async fn refusals(config: &Config, node: Option<&Path>) -> Vec<Refusal> {
    let folder = match stand_in(node) {
        Ok(folder) => folder,
        Err(e) => return vec![Refusal { cause: Cause::NotTried, message: error_chain(&e), setting: None }],
    };
    let (mut config, mut all) = (config.clone(), Vec::new());
    while all.len() < MAX_REFUSALS {
        let engine = trine_engine::engine_in(folder.path(), &config, &new_secrets(), Arc::new(BootClock));
        let is_open = engine.is_ok();
        let validated = async {
            let Some(parameters) = engine?.optional_parts().parameters else { return Ok(()) };
            parameters.validate_settings().await
        };
        let Err(error) = validated.await else { break };
        let message = error.chain();
        let setting = match &error {
            EngineError::Config(bad) => bad.setting.clone().filter(|refused| remove(&mut config, refused)),
            _ => None,
        };
        let cause = match error {
            EngineError::Config(bad) => match bad.name {
                SettingName::Misspelt => Cause::Certain,
                SettingName::Unknown => Cause::UnknownName,
                SettingName::Accepted if is_open => Cause::Value,
                SettingName::Accepted if setting.is_some() => Cause::Certain,
                SettingName::Accepted => Cause::Machine,
            },
            EngineError::UnknownVersion { .. } => Cause::Certain,
            EngineError::StartRefused { .. } => Cause::NotTried,
            _ => Cause::Machine,
        };
        let is_last = setting.is_none();
        all.push(Refusal { cause, message: shorten(&message), setting });
        if is_last {
            break;
        }
    }
    all
}

/// Returns whether the configuration had this parameter or entry of `engine.hba`.
fn remove(config: &mut Config, setting: &str) -> bool {
    let engine = &mut config.engine;
    engine.hba.extract_if(.., |rule| rule == setting).count() > 0
        || engine.parameters.remove(setting).is_some()
}

/// A folder with the files from which an engine learns the version and the permanent settings of the data.
fn stand_in(node: Option<&Path>) -> io::Result<TempDir> {
    // The database's user may have no access to TMPDIR.
    let folder = TempDir::with_prefix_in("trine-check-", "/tmp")?;
    let Some(node) = node else { return Ok(folder) };
    safe_fs::make_folder(&folder.path().join("conf"), 0o700, None)?;
    // PostgreSQL looks for postgresql.auto.conf there, whatever the umask is.
    safe_fs::make_folder(&folder.path().join("data"), 0o755, None)?;
    let home = trine_platform::data_home(node);
    for (from, file) in [(home.as_path(), "data/PG_VERSION"), (node, "conf/my.cnf")] {
        if let Ok(content) = safe_fs::read(&from.join(file)) {
            fs::write(folder.path().join(file), content)?;
        }
    }
    if home.join("data/ibdata1").exists() {
        fs::write(folder.path().join("data/ibdata1"), "")?;
    }
    Ok(folder)
}
