//! Finds out why PostgreSQL does not start: because of its data, or because of its environment.
//!
//! Only data that can't be used is a reason for a new copy. PostgreSQL checks its settings, its libraries,
//! the machine's memory and its port before it begins to recover, and writes a file after these checks. For a
//! later failure, only messages of the startup process count. No client can write a log line that begins like
//! these messages.

use std::collections::BTreeMap;

use trine_engine_core::EngineError;
use trine_engine_core::common::files::{remove_file, write_readable};
use trine_engine_core::common::login_check::is_server_fault;
use trine_engine_core::common::parameters::{Parameters, refusal, unknown_name};
use trine_engine_core::common::safe_fs;
use trine_engine_core::common::tool::Tool;

use crate::Postgres;
use crate::binaries::data_major;
use crate::config::{self, main_file};
use crate::replication::follow::without_prefix;

/// The file that PostgreSQL writes into the data directory when only the recovery is left to do.
pub(crate) const RECOVERY_MARKER: &str = "postmaster.opts";

/// Texts in the messages of the startup process that show that the data is not the reason for the failure.
const ENVIRONMENT_ERRORS: [&str; 15] = [
    "No space left on device",
    "Disk quota exceeded",
    "Read-only file system",
    "Permission denied",
    "Too many open files",
    "Cannot allocate memory",
    "out of memory",
    "out of shared memory",
    "was terminated by signal 9",
    "insufficient parameter settings",
    "hot standby is not possible",
    "not registered",
    "too many replication slots",
    " exists, but ",
    "maximum number of prepared transactions",
];

/// The settings that may ask for more memory than there is. PostgreSQL does not say which setting is the
/// reason, so the first of these settings that is set is reported.
const MEMORY_SETTINGS: [&str; 5] = [
    "huge_pages",
    "shared_buffers",
    "max_connections",
    "max_locks_per_transaction",
    "min_dynamic_shared_memory",
];

/// Why a database that had begun to recover does not come up.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum StartFailure {
    /// The data can't be used.
    Data,
    /// The environment of the database is the reason.
    Environment,
    /// The log creates a tablespace that can't exist on this node.
    Tablespace(String),
}

/// Makes a failed start of a refused first session, if the server can't read its own files for it.
pub(super) fn blame_data(error: EngineError) -> EngineError {
    let EngineError::Sql { source, .. } = &error else { return error };
    let Some(said) = source.as_db_error().filter(|_| is_server_fault(&error)) else { return error };
    // A new copy brings no library and no configuration file.
    let is_environment = said.file() == Some("dfmgr.c") || said.code().code().starts_with("F0");
    let why = said.to_string();
    if is_environment || ENVIRONMENT_ERRORS.iter().any(|text| why.contains(text)) {
        return error;
    }
    EngineError::StartFailed { why, log: String::new() }
}

/// Finds the reason for a failed start in the log lines since the start.
pub(crate) fn classify_failure(log: &str) -> StartFailure {
    let lines: Vec<&str> = log.lines().filter_map(without_prefix).collect();
    let is_end = |line: &&str| {
        ["startup FATAL:  ", "startup PANIC:  ", "postmaster LOG:  startup process (PID "]
            .iter()
            .any(|start| line.starts_with(start))
    };
    let Some(at) = lines.iter().position(is_end) else { return StartFailure::Data };
    let own = lines.get(at..).unwrap_or_default();
    let why = own.first().copied().unwrap_or_default();
    let context = own
        .iter()
        .skip(1)
        .take_while(|line| line.starts_with("startup "))
        .find(|l| l.contains(" CONTEXT:  "));
    let full = why.contains("No space left") || why.contains("Disk quota");
    match context.and_then(|line| line.split_once(" for Tablespace/CREATE: ")) {
        Some((_, space)) if !full => {
            let why = why.split_once(":  ").map_or(why, |(_, why)| why);
            StartFailure::Tablespace(format!(
                "it can't create the tablespace {space} at the same path as the primary: {why}"
            ))
        }
        _ if ENVIRONMENT_ERRORS.iter().any(|s| why.contains(s)) => StartFailure::Environment,
        _ => StartFailure::Data,
    }
}

/// The setting that PostgreSQL complains about, its value, and the message.
pub(crate) fn setting_in_error<'a>(
    settings: &'a BTreeMap<String, String>,
    log: &str,
) -> Option<(&'a String, &'a String, String)> {
    let errors = || log.lines().filter(|l| ["LOG:  ", "ERROR:  ", "FATAL:  "].iter().any(|e| l.contains(e)));
    let named = |line: &str| {
        settings.iter().find(|(name, _)| line.to_lowercase().contains(&format!("parameter \"{name}\"")))
    };
    // For a library, PostgreSQL names the file, but not the setting that asks for it.
    let loads = |(name, value): &(&String, &String), line: &str| {
        let mut files =
            value.split(',').map(|file| file.trim().trim_matches('"')).filter(|file| !file.is_empty());
        name.ends_with("_libraries")
            && files.any(|file| line.contains(&format!("\"{file}\"")) || line.contains(&format!("/{file}\"")))
    };
    let loaded = |line: &str| settings.iter().find(|setting| loads(setting, line));
    let memory = |line: &str| {
        // "No space left" means that the machine has no segment left, however small.
        let asks = line.contains("could not map anonymous shared memory")
            || (line.contains("could not create shared memory") && !line.contains("No space left"));
        MEMORY_SETTINGS.iter().filter(|_| asks).find_map(|name| settings.get_key_value(*name))
    };
    let find = |which: &dyn Fn(&str) -> Option<(&'a String, &'a String)>| {
        errors().find_map(|line| which(line).map(|(name, value)| (name, value, message(line))))
    };
    find(&named).or_else(|| find(&loaded)).or_else(|| find(&memory))
}

/// The message of a log line, without the prefix of the line and without the name of the file that trine has
/// written.
fn message(line: &str) -> String {
    let words = line.split_once(":  ").map_or(line, |(_, words)| words);
    trine_platform::strip_os_error_codes(words.split(" in file \"").next().unwrap_or(words).trim())
}

impl Postgres {
    /// Checks that PostgreSQL itself accepts the user's settings. Needs no data.
    pub(crate) async fn validate_settings(&self, parameters: &Parameters) -> Result<(), EngineError> {
        let _lock = self.trial_lock.lock().await;
        let binaries = self.binaries()?;
        let chosen = self.chosen(parameters)?;
        let path = self.paths.conf.join("trial.conf");
        write_readable(&path, &main_file::render(&self.config, &self.paths, binaries.major, &chosen))?;
        let tool = Tool {
            program: binaries.program("postgres"),
            account: &self.account,
            workdir: &self.paths.tools,
        };
        // With `-C`, PostgreSQL reads all settings in order to print one of them. Any folder will do as
        // the data directory.
        let args = [
            "-C".to_owned(),
            "data_directory".to_owned(),
            format!("-D{}", self.paths.tools.display()),
            format!("--config_file={}", path.display()),
        ];
        let said = tool.run(&args, |_| {}).await?;
        remove_file(&path)?;
        if said.ok {
            return Self::check_reserved_connections(&chosen);
        }
        let Some((name, value, why)) = setting_in_error(parameters, &said.text) else {
            let why = trine_platform::strip_os_error_codes(&said.last_lines());
            return Err(EngineError::config(format!("engine.parameters can't be used: {why}")));
        };
        if why.starts_with("unrecognized conf") {
            let mut known = Vec::new();
            let add = |line: &str| known.extend(line.split('\t').next().map(str::to_lowercase));
            tool.run(&["--describe-config".to_owned()], add).await?;
            return Err(unknown_name(name, value, &why, &known));
        }
        let next_line = said.text.lines().skip_while(|line| !line.contains(&why)).nth(1);
        let hint = next_line.and_then(|line| line.split_once("HINT:  ")).map(|(_, hint)| format!(". {hint}"));
        Err(refusal(name, value, &(why + &hint.unwrap_or_default())))
    }

    /// PostgreSQL compares these settings only in a real start.
    fn check_reserved_connections(chosen: &Parameters) -> Result<(), EngineError> {
        let number = |name: &str| chosen.get(name)?.trim().parse::<u32>().ok();
        match (number("max_connections"), number("superuser_reserved_connections")) {
            (Some(most), Some(reserved)) if most <= reserved => {
                let why = format!("it must be above superuser_reserved_connections, which is {reserved}");
                Err(refusal("max_connections", &most.to_string(), &why))
            }
            _ => Ok(()),
        }
    }

    /// The error for the setting that PostgreSQL has refused, according to its messages in `log`.
    pub(crate) fn refused_setting(&self, log: &str) -> Option<EngineError> {
        if let Some((name, value, why)) = setting_in_error(&self.parameters(), log) {
            return Some(refusal(name, value, &why));
        }
        data_major(&self.paths.data)?;
        let path = self.paths.data.join("postgresql.auto.conf");
        let by_alter_system = config::settings_in(&safe_fs::read_to_string(&path).ok()?);
        let (name, value, why) = setting_in_error(&by_alter_system, log)?;
        Some(EngineError::config(format!(
            "{name} = {value:?} can't be used: {why}. ALTER SYSTEM has set it: correct the value, or remove \
             its line from {}",
            path.display()
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(words: &str) -> String {
        format!("2026-12-19 00:53:01.694 UTC [31327] {words}\n")
    }

    #[test]
    fn only_data_that_can_not_be_used_are_broken() {
        let end = line("postmaster LOG:  startup process (PID 7) exited with exit code 1");
        let of = |words: &str| {
            classify_failure(&(line("startup LOG:  entering standby mode") + &line(words) + &end))
        };
        assert_eq!(of("startup PANIC:  could not locate a valid checkpoint record"), StartFailure::Data);
        assert_eq!(
            of("startup FATAL:  could not write to file \"x\": No space left on device"),
            StartFailure::Environment
        );
        assert_eq!(
            of("startup FATAL:  recovery aborted because of insufficient parameter settings"),
            StartFailure::Environment
        );
        assert_eq!(
            classify_failure(&line(
                "postmaster LOG:  startup process (PID 7) was terminated by signal 9: Killed"
            ),),
            StartFailure::Environment
        );
        assert_eq!(
            classify_failure(&line("postmaster LOG:  startup process (PID 7) was terminated by signal 11")),
            StartFailure::Data
        );
        assert_eq!(classify_failure(""), StartFailure::Data);
        // The text of a client is not a message of the startup process.
        let client = "client backend ERROR:  startup FATAL:  x: Permission denied";
        assert_eq!(classify_failure(&(line(client) + &line("startup PANIC:  x") + &end)), StartFailure::Data);
    }

    #[test]
    fn a_tablespace_that_can_not_be_here_needs_a_copy() {
        let context =
            line("startup CONTEXT:  WAL redo at 0/3000318 for Tablespace/CREATE: 16384 \"/mnt/ts\"");
        let missing = line("startup FATAL:  directory \"/mnt/ts\" does not exist")
            + &line("startup HINT:  Create this directory for the tablespace before restarting the server.");
        let StartFailure::Tablespace(why) = classify_failure(&(missing + &context)) else {
            panic!("a copy is needed")
        };
        assert!(why.contains("16384 \"/mnt/ts\"") && why.ends_with("does not exist"), "{why}");
        let locked =
            line("startup FATAL:  could not create symbolic link \"pg_tblspc/16384\": Permission denied");
        assert!(matches!(classify_failure(&(locked + &context)), StartFailure::Tablespace(_)));
        let full =
            line("startup FATAL:  could not create directory \"/mnt/ts/PG_15\": No space left on device");
        assert_eq!(classify_failure(&(full + &context)), StartFailure::Environment);
    }

    #[test]
    fn a_complaint_names_the_setting() {
        let ours: BTreeMap<String, String> = [
            ("shared_bufers", "1GB"),
            ("shared_preload_libraries", "pg_stat_statements, not_there"),
            ("shared_buffers", "1TB"),
            ("work_mem", "1"),
        ]
        .map(|(k, v)| (k.to_owned(), v.to_owned()))
        .into();
        let of =
            |words: &str| setting_in_error(&ours, &line(words)).map(|(name, _, why)| (name.as_str(), why));
        let typo = "LOG:  unrecognized configuration parameter \"shared_bufers\" in file \
            \"/x/postgresql.conf\" line 3";
        let expected = "unrecognized configuration parameter \"shared_bufers\"".to_owned();
        assert_eq!(of(typo), Some(("shared_bufers", expected)));
        let library = "postmaster FATAL:  could not access file \"not_there\": No such file or directory";
        let expected = "could not access file \"not_there\": No such file or directory".to_owned();
        assert_eq!(of(library), Some(("shared_preload_libraries", expected)));
        let memory = "postmaster FATAL:  could not map anonymous shared memory: Cannot allocate memory";
        assert_eq!(of(memory).unwrap().0, "shared_buffers");
        let ids = "postmaster FATAL:  could not create shared memory segment: No space left on device";
        assert_eq!(of(ids), None);
        let range =
            "postmaster LOG:  1 kB is outside the valid range for parameter \"work_mem\" (64 .. 2147483647)";
        assert_eq!(of(range).unwrap().0, "work_mem");
        assert_eq!(of("postmaster FATAL:  could not create any TCP/IP sockets"), None);
        assert_eq!(of("startup LOG:  database system was shut down"), None);
    }
}
