//! Finds the database that a start would run.

use std::path::PathBuf;

use trine_config::{Config, EngineKind, Secrets};

use crate::database_spec;
use trine_engine_core::EngineError;
use trine_engine_mysql::Dialect;

/// The version of the installed database, and the file of its server. A volume has no such file: its version
/// is the checksum of its program, or the id of its image.
///
/// # Errors
/// The programs are missing, or can't be used, or their version is unknown.
pub async fn installed_database(
    config: &Config,
    secrets: &Secrets,
) -> Result<(String, Option<PathBuf>), EngineError> {
    if let Some(spec) = database_spec(config, secrets)? {
        return Ok((trine_description::program_fingerprint(&spec).await.unwrap_or_default(), None));
    }
    installed_server(config).map(|(version, server)| (version, Some(server)))
}

/// Refuses a database whose version is unknown. A machine may also have none.
///
/// # Errors
/// [`EngineError::UnknownVersion`].
pub fn refuse_unknown_version(config: &Config) -> Result<(), EngineError> {
    match config.volume.is_none().then(|| installed_server(config)) {
        Some(Err(error @ EngineError::UnknownVersion { .. })) => Err(error),
        _ => Ok(()),
    }
}

fn installed_server(config: &Config) -> Result<(String, PathBuf), EngineError> {
    let bin_dir = config.engine.bin_dir.as_deref();
    let of =
        |dialect: Dialect| (dialect.newest_known(), trine_engine_mysql::installed_server(dialect, bin_dir));
    let (newest, found) = match config.engine.kind {
        EngineKind::MySql => of(Dialect::MySql),
        EngineKind::MariaDb => of(Dialect::MariaDb),
        _ => (
            trine_engine_postgres::NEWEST_KNOWN,
            trine_engine_postgres::installed_server(bin_dir, &config.data_dir()),
        ),
    };
    let (version, server) = found?;
    newest.check(&version, config.engine.allow_unknown_version).map(|()| (version, server))
}
