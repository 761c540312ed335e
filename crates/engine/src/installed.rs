//! Finds the database that a start would run.

use std::path::PathBuf;

use trine_config::{Config, EngineKind, Secrets};

use crate::mysql::Dialect;
use crate::{EngineError, database_spec, mysql, postgres};

/// The version of the installed database, and the file of its server. A volume has no such file: its version
/// is the checksum of its program, or the id of its image.
///
/// # Errors
/// The programs are missing, or can't be used.
pub async fn installed_database(
    config: &Config,
    secrets: &Secrets,
) -> Result<(String, Option<PathBuf>), EngineError> {
    if let Some(spec) = database_spec(config, secrets)? {
        return Ok((trine_description::program_fingerprint(&spec).await.unwrap_or_default(), None));
    }
    let bin_dir = config.engine.bin_dir.as_deref();
    let (version, server) = match config.engine.kind {
        EngineKind::MySql => mysql::installed_server(Dialect::MySql, bin_dir),
        EngineKind::MariaDb => mysql::installed_server(Dialect::MariaDb, bin_dir),
        _ => postgres::installed_server(bin_dir, &config.data_dir()),
    }?;
    Ok((version, Some(server)))
}
