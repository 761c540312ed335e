//! Asks the installed program whether it would start in this agent's place, and with which database.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::process::Command;
use tokio::sync::OnceCell;
use trine_engine_core::guard::own_program;
use trine_platform::{error_chain, run_program};
use trine_protocol::FeatureLevel;

const TIMEOUT: Duration = Duration::from_secs(60);

/// What `trine agent --probe` prints. The reader may be an older version.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct InstalledPrograms {
    /// The version of trine, as in `trine version`.
    pub trine: String,
    /// The newest level that it knows.
    pub level: FeatureLevel,
    /// The version of the database.
    pub database: String,
    /// The file of the database's server. `None` for a volume.
    pub server: Option<PathBuf>,
    /// `engine.bin_dir`, as the file has it now.
    pub bin_dir: Option<PathBuf>,
    /// `upgrade.command`, as the file has it now.
    pub command: Option<Vec<String>>,
}

/// Runs the installed program with this agent's arguments and `--probe`. `level` is that of the cluster. The
/// error says for people why the agent must not restart.
pub(crate) async fn probe(level: FeatureLevel) -> Result<InstalledPrograms, String> {
    let program = own_program::installed();
    let arguments = std::env::args_os().skip(1).chain(["--probe".into()]).collect();
    let said = output(&program, arguments).await?;
    let found: InstalledPrograms = serde_json::from_str(&said)
        .map_err(|_| format!("{} does not answer like trine: install it again", program.display()))?;
    if found.level < level {
        return Err(format!(
            "{} is too old for feature level {level}: install a newer trine",
            program.display()
        ));
    }
    Ok(found)
}

/// The version of this process. Only the whole program knows its commit.
pub(crate) async fn running_version() -> Result<String, String> {
    static SAID: OnceCell<String> = OnceCell::const_new();
    let said = SAID.get_or_try_init(|| output(Path::new(own_program::PATH), vec!["version".into()])).await?;
    Ok(said.trim().trim_start_matches("trine ").to_owned())
}

async fn output(program: &Path, arguments: Vec<OsString>) -> Result<String, String> {
    let mut command = Command::new(program);
    command.args(arguments);
    let why = match tokio::time::timeout(TIMEOUT, run_program(command, &[])).await {
        Ok(Ok(said)) if said.status.success() => {
            return Ok(String::from_utf8_lossy(&said.stdout).into_owned());
        }
        Ok(Ok(said)) => format!("{} ({})", String::from_utf8_lossy(&said.stderr).trim(), said.status),
        Ok(Err(error)) => error_chain(&error),
        Err(_) => "it hangs".to_owned(),
    };
    Err(format!("{} would not start: {}", program.display(), why.trim_start_matches("trine: ")))
}
