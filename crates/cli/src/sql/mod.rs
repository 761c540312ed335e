//! `trine sql`: opens the database's own shell on a node of this machine, as a superuser.

mod shell;
mod volume;

use trine_config::{Config, ConfigError, EngineKind};

use crate::args::SqlArgs;
use crate::failure::{CliResult, Failure};
use crate::local::LocalCluster;
use crate::print;
use shell::Shell;

/// `trine sql`. Returns only after a failure: the shell takes the place of this process.
pub(crate) async fn sql(args: &SqlArgs) -> CliResult {
    let config = node(args).await?;
    let shell = match config.engine.kind {
        EngineKind::Postgres => Shell::postgres(&config),
        EngineKind::MariaDb | EngineKind::MySql => Shell::mysql(&config),
        EngineKind::Volume => volume::shell(&config)?,
    };
    let role = if shell.is_standby()? { "a standby, which can only be read" } else { "the primary" };
    print::note(format!("{} ({}) of cluster {}: {role}", config.node, config.me.address, config.cluster));
    Err(shell.replace_this_process(&args.args))
}

/// The configuration of the node that the arguments name.
async fn node(args: &SqlArgs) -> CliResult<Config> {
    let Some(dir) = &args.dir else {
        return Config::load(&args.config).map_err(|e| match e {
            ConfigError::Read { .. } => Failure::from(e).hint(
                "use --config with the trine.toml of this machine's node, or --dir for a local cluster",
            ),
            e => e.into(),
        });
    };
    if let Some(config) = crate::solo::config_in(dir)? {
        return Ok(config);
    }
    let cluster = LocalCluster::open(dir)?;
    if let Some(name) = &args.node {
        return cluster.node(name)?.config();
    }
    let primary = cluster.client()?.status().await?.primary;
    let primary = primary
        .ok_or_else(|| Failure::failed("there is no primary now").hint("choose another node with --node"))?;
    cluster.node(&primary)?.config()
}
