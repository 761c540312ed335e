//! `trine check`: tries a configuration and its machine, and changes nothing.

mod file;
mod logind;
mod machine;
mod parameters;
mod probe;
mod report;

use std::net::UdpSocket;

use trine_config::{Config, ConfigError, EngineKind, typed};

use crate::args::CheckArgs;
use crate::failure::{CliResult, Failure};
use crate::print;
use parameters::{Cause, refusals};
pub(crate) use probe::probe;
use report::{CheckSeverity, Report};

/// `trine check`.
pub(crate) async fn check(args: &CheckArgs) -> CliResult {
    let (path, mut report) = (&args.config, Report::default());
    match typed::read_text(path) {
        Err(source) => {
            let failure = Failure::from(ConfigError::Read { path: path.clone(), source });
            report.add(
                CheckSeverity::Error,
                None,
                failure.add_hint("name a node's trine.toml with --config"),
            );
        }
        Ok(text) => {
            if let Some(config) = file::parse(path, &text, &mut report) {
                // As another user than the agent's, most checks would fail for no fault of the node.
                let secrets = config.dir.join(trine_config::SECRETS_FILE);
                if let Err(source) = typed::read_text(&secrets)
                    && source.kind() == std::io::ErrorKind::PermissionDenied
                {
                    report.error(ConfigError::Read { path: secrets, source });
                    return report.finish(path, args.json);
                }
                report.ok(config.clone().with_stored_specification());
                parameters::check(&config, &text, &mut report).await;
                machine::check(&config, &mut report).await;
                let tls = trine_transport::check_client_tls(&config.client_tls_files());
                report.ok(tls.map_err(|error| Failure::failed(error.to_string())));
                for why in trine_agent::unusable_spares(&config).await {
                    let failure = Failure::failed(format!("replace.spares: {why}"));
                    report.warn(failure.hint("mount an empty disk there before a disk fails"));
                }
            }
        }
    }
    report.finish(path, args.json)
}

/// Tries the database's settings on the node's own machine.
pub(crate) async fn check_on_node(config: &Config) -> CliResult {
    if config.engine.parameters.is_empty() && config.engine.hba.is_empty() {
        return Ok(());
    }
    let mut errors = Vec::new();
    for refusal in refusals(config, Some(&config.dir)).await {
        match refusal.cause {
            Cause::Certain | Cause::Value => errors.push(refusal.message),
            // In MariaDB and MySQL, the data may name a plugin that has the setting.
            Cause::UnknownName if config.engine.kind == EngineKind::Postgres => errors.push(refusal.message),
            _ => print::note(format!("warning: {}", refusal.message)),
        }
    }
    if errors.is_empty() { Ok(()) } else { Err(Failure::wrong_use(errors.join("\n"))) }
}

/// Tries the database's settings for `trine init`. This machine may have another version of the database
/// than the nodes will have, or none, so what depends on the version is only a warning.
pub(crate) async fn check_planned(config: &Config) -> CliResult {
    if config.engine.parameters.is_empty() && config.engine.hba.is_empty() {
        return Ok(());
    }
    let is_node =
        config.members.iter().filter_map(|m| m.address.ip()).any(|ip| UdpSocket::bind((ip, 0)).is_ok());
    let mut errors = Vec::new();
    for refusal in refusals(config, None).await {
        match refusal.cause {
            Cause::Certain => errors.push(refusal.message),
            Cause::Value if is_node => errors.push(refusal.message),
            Cause::Value | Cause::UnknownName => print::note(format!(
                "warning: {}\n  hint: the nodes' database may differ from this machine's: run `trine check` \
                 there",
                refusal.message
            )),
            Cause::Machine | Cause::NotTried => {
                print::note("This machine can't try engine.parameters: run `trine check` on each node.");
            }
        }
    }
    if errors.is_empty() { Ok(()) } else { Err(Failure::wrong_use(errors.join("\n"))) }
}
