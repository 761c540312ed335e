//! `trine agent --probe`: tells a running agent whether this program would start in its place.

use trine_agent::InstalledPrograms;
use trine_config::{Config, SECRETS_FILE, Secrets};
use trine_protocol::FeatureLevel;

use super::parameters::{Cause, refusals};
use crate::failure::{CliResult, Failure};
use crate::print;

pub(crate) fn probe(config: Config) -> CliResult {
    let secrets = Secrets::load(&config.dir.join(SECRETS_FILE))?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|e| Failure::with_cause("can't start", &e))?;
    let found = runtime.block_on(trine_engine::installed_database(&config, &secrets));
    let (database, server) = found.map_err(|error| Failure::failed(error.chain()))?;
    if !config.engine.parameters.is_empty() || !config.engine.hba.is_empty() {
        let mut all = runtime.block_on(refusals(&config, Some(&config.dir))).into_iter();
        if let Some(refusal) = all.find(|refusal| matches!(refusal.cause, Cause::Certain | Cause::Value)) {
            return Err(Failure::wrong_use(refusal.message));
        }
    }
    print::json(&InstalledPrograms {
        trine: env!("TRINE_VERSION").to_owned(),
        level: FeatureLevel::NEWEST,
        database,
        server,
        bin_dir: config.engine.bin_dir,
        command: config.upgrade_command,
    });
    Ok(())
}
