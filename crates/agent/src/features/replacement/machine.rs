//! Gets a new machine from the operator's program, and hands the program the machine's file.

use std::path::Path;

use trine_config::Config;
use trine_engine_core::guard::own_program;
use trine_platform::{ConfiguredProgram, ProgramError};
use trine_protocol::{Disruption, DisruptionPermit, Replacement, ReplacementStep, admit};

use super::{Context, INTERVAL, run_program, take};
use crate::features::members::machine_edit;

/// Runs the program once. The old machine is shut out only after the program has provided a new one.
pub(crate) async fn provide_machine(node: &Context, of: &Replacement) -> Result<(), String> {
    let (config, id) = (node.config(), of.id.clone());
    let command = config.replace.machine.as_ref();
    let command = command.ok_or_else(|| format!("the trine.toml of {} has no replace.machine", node.me()))?;
    if let Some(address) = &of.new {
        let file = join_file(&config, of, "--yes").await?;
        let delivered = run_program(&config, command, of, &variables("deliver", address), &file).await;
        delivered.map_err(|why| without_file(&why))?;
        take(node, ReplacementStep::Delivered { id }).await;
        return Ok(());
    }
    let state = node.state();
    let admitted = admit(&state, &node.reports.fresh().readiness(&state), Disruption::Replace(of));
    let Ok(permit) = admitted else { return Ok(()) };
    create(node, &permit, of, command).await
}

/// The program may end the old machine. So the CA must work, and this node must not be a deposed leader.
async fn create(
    node: &Context,
    _: &DisruptionPermit,
    of: &Replacement,
    command: &[String],
) -> Result<(), String> {
    let (config, id) = (node.config(), of.id.clone());
    join_file(&config, of, "--dry-run").await?;
    let Ok(state) = node.consensus.read(INTERVAL).await else { return Ok(()) };
    if state.replacements.current.as_ref() != Some(of) || state.check_give_up(of).is_err() {
        return Ok(());
    }
    let old = config.member(&of.node).map(|member| member.address.to_string()).unwrap_or_default();
    let answer = run_program(&config, command, of, &variables("create", &old), "").await?;
    let new = if answer.is_empty() { old.clone() } else { answer };
    let edit = machine_edit(node, &node.state(), &of.node, &new)
        .map_err(|error| format!("replace.machine must print an address or nothing: {}", error.message))?;
    take(node, ReplacementStep::GiveUp { id, old, new, edit: Some(Box::new(edit)) }).await;
    Ok(())
}

fn variables(action: &str, address: &str) -> [(&'static str, String); 2] {
    [("TRINE_ACTION", action.to_owned()), ("TRINE_ADDRESS", address.to_owned())]
}

/// Makes the file of `trine node join` in another process, so that the agent never has the key of the CA.
async fn join_file(config: &Config, of: &Replacement, flag: &str) -> Result<String, String> {
    let mut args = ["node", "replace", of.node.as_str(), "--print-file", flag].map(str::to_owned).to_vec();
    args.push(format!("--config={}", std::path::absolute(&config.file).unwrap_or_default().display()));
    args.extend(config.replace.ca_dir.iter().map(|dir| format!("--ca-dir={}", dir.display())));
    let (path, timeout) = (Path::new(own_program::PATH), config.replace.timeout);
    let made = ConfiguredProgram { path, args: &args, environment: Vec::new(), timeout }.run(&[]).await;
    made.map_err(|error| {
        let why = if let ProgramError::Failed { output, .. } = error { output } else { error.to_string() };
        format!("{} can't make the file for a new machine with replace.ca_dir: {why}", config.node)
    })
}

/// A shell that traces its commands repeats the file, which is JSON and has the cluster's secrets.
fn without_file(message: &str) -> String {
    message.split('{').next().unwrap_or_default().to_owned()
}
