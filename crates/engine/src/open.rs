//! Creates the engine of a node's database.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use trine_clone::CloneFolder;
use trine_config::{Config, EngineKind, Secrets};
use trine_description::{DatabaseSpec, Placeholders};
use trine_engine_core::guard::{GuardCommand, own_program};
use trine_engine_core::{CopyId, Engine, EngineError};
use trine_engine_mysql::{Dialect, MysqlConfig, MysqlEngine, server_id};
use trine_engine_postgres::{PostgresConfig, PostgresEngine};
use trine_engine_volume::{VolumeConfig, VolumeEngine};
use trine_platform::Clock;
use trine_volume::VolumeSettings;

/// Creates the engine for a node's database from the configuration. Starts no process.
///
/// # Errors
/// A setting can't be used, or the database's programs are missing.
pub fn engine(
    config: &Config,
    secrets: &Secrets,
    clock: Arc<dyn Clock>,
) -> Result<Arc<dyn Engine>, EngineError> {
    engine_in(&config.dir, config, secrets, clock)
}

/// Like [`engine`], but the engine keeps its files and sockets in `dir` instead of the node's folder.
///
/// # Errors
/// As [`engine`].
pub fn engine_in(
    dir: &Path,
    config: &Config,
    secrets: &Secrets,
    clock: Arc<dyn Clock>,
) -> Result<Arc<dyn Engine>, EngineError> {
    if config.is_fitted() && config.machine().is_none() {
        return engine_in(dir, &config.clone().on_this_machine(), secrets, clock);
    }
    let engine = open(dir, config, secrets, clock)?;
    if let Some(parameters) = engine.clone().optional_parts().parameters {
        parameters.fit(config.fitted_parameters(), config.replay_memory());
    }
    Ok(engine)
}

fn open(
    dir: &Path,
    config: &Config,
    secrets: &Secrets,
    clock: Arc<dyn Clock>,
) -> Result<Arc<dyn Engine>, EngineError> {
    let program = own_program::PATH.into();
    match config.engine.kind {
        EngineKind::Postgres => {
            if config.shares_certificate() {
                tracing::warn!(
                    missing = %config.database_cert().display(),
                    "the database's user can read the agent's own key: create a certificate for the database \
                     (trine cert)"
                );
            }
            let (cert, key) = config.database_identity();
            let postgres = PostgresConfig {
                me: config.node.clone(),
                dir: dir.to_owned(),
                address: config.listen,
                port: config.ports.database,
                bin_dir: config.engine.bin_dir.clone(),
                allow_unknown_version: config.engine.allow_unknown_version,
                user: config.engine.user.clone(),
                parameters: config.engine.parameters.clone(),
                hba: config.engine.hba.clone(),
                superuser_password: secrets.superuser_password.clone(),
                app_password: secrets.app_password.clone(),
                ca: config.ca_cert(),
                cert,
                key,
                guard: GuardCommand { program, args: vec!["guard".to_owned()] },
            };
            Ok(Arc::new(PostgresEngine::open(postgres, clock)?))
        }
        EngineKind::MariaDb | EngineKind::MySql => {
            check_server_ids(config)?;
            let dialect = match config.engine.kind {
                EngineKind::MySql => Dialect::MySql,
                _ => Dialect::MariaDb,
            };
            let mysql = MysqlConfig {
                dialect,
                me: config.node.clone(),
                dir: dir.to_owned(),
                bin_dir: config.engine.bin_dir.clone(),
                allow_unknown_version: config.engine.allow_unknown_version,
                user: config.engine.user.clone(),
                parameters: config.engine.parameters.clone(),
                superuser_password: secrets.superuser_password.clone(),
                app_password: secrets.app_password.clone(),
                guard: GuardCommand { program, args: vec!["guard".to_owned()] },
                server_id: server_id(&config.node)
                    .saturating_add(u32::try_from(config.get(ID_OFFSET)).unwrap_or(0)),
                identity: CopyId(trine_volume::identity_of(&config.incarnation_id())),
            };
            Ok(Arc::new(MysqlEngine::open(mysql, clock)?))
        }
        EngineKind::Volume => {
            let missing = || EngineError::config("no [database] and no preset is set");
            // Check programs, the user and paths before anything else.
            let spec = database_spec(config, secrets)?.ok_or_else(missing)?;
            let is_lazy = CloneFolder::of_node(&config.dir).exists();
            let settings = config.volume.as_ref().map(|v| VolumeSettings {
                grade: v.grade,
                retain: v.journal_bytes,
                is_lazy,
            });
            let volume = VolumeConfig {
                me: config.node.clone(),
                dir: dir.to_owned(),
                spec,
                settings: settings.unwrap_or_default(),
                guard: GuardCommand { program, args: vec!["guard".to_owned()] },
                identity: trine_volume::identity_of(&config.incarnation_id()),
            };
            Ok(Arc::new(VolumeEngine::open(volume, clock)?))
        }
    }
}

/// A database skips the events that have its own `server_id`, and two sites may have nodes of the same name.
const ID_OFFSET: trine_config::Setting<u64> = trine_config::Setting::number("engine.server_id_offset");

/// Refuses a configuration in which two nodes have the same `server_id`. For MariaDB and MySQL, this number
/// is computed from the node's name.
fn check_server_ids(config: &Config) -> Result<(), EngineError> {
    let mut numbers = BTreeMap::new();
    for member in &config.members {
        if let Some(other) = numbers.insert(server_id(&member.name), &member.name) {
            let why = format!(
                "the nodes {other} and {} would have the same server_id: rename one of them",
                member.name
            );
            return Err(EngineError::config(why));
        }
    }
    Ok(())
}

/// Resolves the description of the database for this machine, if the node has [`EngineKind::Volume`]. Starts
/// no process.
///
/// # Errors
/// A program or the user is missing, or a path or the password can't be used.
pub fn database_spec(config: &Config, secrets: &Secrets) -> Result<Option<DatabaseSpec>, EngineError> {
    let Some(volume) = &config.volume else { return Ok(None) };
    let place = Placeholders::new(&config.dir, config.listen, config.ports.database, &secrets.app_password);
    let place = place.with_names(&config.cluster_id, config.node.as_str());
    Ok(Some(volume.database.resolve(place)?))
}
