//! Checks whether the database's program accepts the user's settings.
//!
//! If there is data, the program may know more settings than in this check: those of plugins that are
//! installed in the data.

use trine_engine_core::EngineError;
use trine_engine_core::common::files::remove_file;
use trine_engine_core::common::parameters::{Parameters, refusal, unknown_name};
use trine_engine_core::common::tool::Tool;

use crate::settings::{normalize_name, render, value_of};
use crate::state::Mysql;

/// The dot in the names of settings that belong to components. The program knows these settings only once the
/// component is installed.
const COMPONENT_SEPARATOR: char = '.';

impl Mysql {
    /// Returns the program's warnings.
    pub(crate) async fn validate_settings(&self, mut parameters: Parameters) -> Result<String, EngineError> {
        let _lock = self.trial_lock.lock().await;
        self.check_installed()?;
        parameters.retain(|name, _| !name.contains(COMPONENT_SEPARATOR));
        if parameters.is_empty() {
            return Ok(String::new());
        }
        let path = self.paths.conf.join("trial.cnf");
        // In a temporary folder, AppArmor lets the server read only files that it owns.
        let text = render(&self.config, &self.binaries.with_basedir(parameters.clone()), &self.paths);
        self.account.write_without_sync(&path, text.as_bytes())?;
        let tool =
            Tool { program: self.binaries.server(), account: &self.account, workdir: &self.paths.tools };
        let mut args = vec![format!("--defaults-file={}", path.display())];
        // The data directory may not exist yet, or be in use.
        args.push(format!("--datadir={}", self.paths.tools.display()));
        args.extend(self.info().check_settings_args.iter().map(|&a| a.to_owned()));
        let said = tool.run(&args, |_| {}).await?;
        remove_file(&path)?;
        if let Some(error) = self.apparmor_error(&said.stderr).filter(|_| !said.ok) {
            return Err(error);
        }
        let from = format!("(message from {})", self.info().product);
        let Some(((name, value), why)) = refusal_in_output(&parameters, said.ok, &said.stderr) else {
            let why = errors(&said.stderr).next().map(message).unwrap_or_default();
            let refused = || EngineError::config(format!("engine.parameters can't be used: {why} {from}"));
            return if said.ok { Ok(said.stderr) } else { Err(refused()) };
        };
        let why = format!("{why} {from}");
        if !why.contains("unknown variable") {
            return Err(refusal(name, value, &why));
        }
        let datadir = format!("--datadir={}", self.paths.tools.display());
        let args = ["--no-defaults", &datadir, "--help", "--verbose"].map(str::to_owned);
        // The help ends with a table of all settings.
        let mut known = Vec::new();
        tool.run(&args, |line| known.extend(line.split(' ').next().map(normalize_name))).await?;
        Err(unknown_name(name, value, &why, &known))
    }

    /// Refuses a change of the settings that the data was created with.
    pub(crate) fn check_permanent_settings(&self, parameters: &Parameters) -> Result<(), EngineError> {
        let Ok(last) = std::fs::read_to_string(self.paths.settings()) else { return Ok(()) };
        if !self.paths.data.join("ibdata1").exists() {
            return Ok(());
        }
        let number = |text: &str| match text.strip_suffix(['k', 'K']) {
            Some(kib) => kib.parse::<u64>().ok()?.checked_mul(1024),
            None => text.parse().ok(),
        };
        for (name, default) in [("lower_case_table_names", "0"), ("innodb_page_size", "16k")] {
            let made = last.lines().filter_map(|l| l.split_once('=')).find(|(key, _)| key.trim() == name);
            let made = made.map_or(default, |(_, value)| value.trim());
            let wanted = value_of(parameters, name).unwrap_or(default);
            if number(made) != number(wanted) {
                let why = format!(
                    "the existing data was created with {made}, which can't be changed. For another value \
                     create a new cluster, and restore a dump there"
                );
                return Err(refusal(name, wanted, &why));
            }
        }
        Ok(())
    }
}

/// A parameter's name and value, and the database's reason for refusing it.
type Refused<'a> = ((&'a String, &'a String), String);

/// The lines of the program's output that are errors.
fn errors(said: &str) -> impl Iterator<Item = &str> {
    said.lines().filter(|l| !l.contains("[Warning]") && !l.contains("[Note]"))
}

/// Returns the parameter that the program has refused in a trial.
fn refusal_in_output<'a>(parameters: &'a Parameters, succeeded: bool, said: &str) -> Option<Refused<'a>> {
    // The program does not always name the setting. Its value in the message may show which setting is meant.
    let by_value = |line: &str| parameters.iter().find(|(_, value)| line.contains(&format!("'{value}'")));
    refused_setting(parameters, said).or_else(|| {
        errors(said).filter(|_| !succeeded).find_map(|line| Some((by_value(line)?, message(line))))
    })
}

/// Returns which of the user's settings the database has refused at a start, and why. Another start would not
/// help.
pub(crate) fn refused_setting<'a>(parameters: &'a Parameters, said: &str) -> Option<Refused<'a>> {
    if said.contains("unknown default time zone")
        && let Some(zone) = parameters.iter().find(|(name, _)| normalize_name(name) == "default_time_zone")
    {
        return Some((zone, "start without it, and load the tables of the time zones first".to_owned()));
    }
    const REFUSALS: [&str; 3] = ["unknown variable", "unknown option", "Error while setting value"];
    said.lines().filter(|line| REFUSALS.iter().any(|r| line.contains(r))).find_map(|line| {
        let plain = normalize_name(line);
        // One name can be a part of another.
        let named = parameters.iter().filter(|(name, _)| plain.contains(&normalize_name(name)));
        Some((named.max_by_key(|(name, _)| name.len())?, message(line)))
    })
}

/// Returns the message of a log line, without the time and the level:
/// `2026-12-18 19:27:47 0 [ERROR] mariadbd: unknown variable 'max_conections=5'`.
pub(super) fn message(line: &str) -> String {
    trine_platform::strip_os_error_codes(line.rsplit("] ").next().unwrap_or(line).trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_complaint_names_the_setting() {
        let parameters = |all: &[(&str, &str)]| -> Parameters {
            all.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect()
        };
        let ours = parameters(&[
            ("max-conections", "5"),
            ("character_set_server", "nope"),
            ("max_connections", "50"),
        ]);
        let of = |said: &str| {
            refusal_in_output(&ours, false, said).map(|((name, _), why)| format!("{name}: {why}"))
        };
        let unknown = "2026-12-18 19:27:47 0 [Warning] Could not increase number of max_open_files\n\
            2026-12-18 19:27:47 0 [ERROR] mariadbd: unknown variable 'max_conections=5'\n";
        assert_eq!(of(unknown).unwrap(), "max-conections: mariadbd: unknown variable 'max_conections=5'");
        let by_value = of("mariadbd: Character set 'nope' is not a compiled character set\n");
        assert!(by_value.unwrap().starts_with("character_set_server: "));
        assert_eq!(of("out of order\n"), None);
        // With this error MariaDB goes on without InnoDB, and succeeds.
        let buffer = parameters(&[("innodb_buffer_pool_size", "abc")]);
        let said = "0 [ERROR] mariadbd: Error while setting value 'abc' to 'innodb-buffer-pool-size'\n";
        assert_eq!(refusal_in_output(&buffer, true, said).unwrap().0.0, "innodb_buffer_pool_size");
        assert_eq!(
            refusal_in_output(&buffer, true, "0 [ERROR] Couldn't load plugins from 'nothere.so'.\n"),
            None
        );
    }
}
