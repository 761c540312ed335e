//! `trine drill`: causes failures in a real cluster on purpose, and measures what clients notice.

mod command;
mod failure;
mod on_agent;
mod report;
mod terminal;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use trine_api::{Client, ClientError, ErrorCode, Request, Status};
use trine_drill::{
    CustomFault, Drill, DrillAgent, DrillDatabase, DrillOptions, DrillPlan, DrillProtocol, known_database,
    volume_rows,
};

use crate::args;
use crate::confirm::confirm;
use crate::connect;
use crate::failure::{CliResult, Failure, error_chain};
use crate::print;

use command::ShellCommand;
use terminal::Terminal;

/// The label of the drill's table.
const LABEL: &str = "trine drill";

/// `trine drill`.
pub(crate) async fn drill(args: &args::DrillArgs) -> CliResult {
    let connection = connect::to_cluster(&args.target)?;
    let client = connection.client.clone();
    let before = client.status().await?;
    let operations = &before.operations;
    if let Some(other) = operations.iter().find(|other| other.stage < trine_protocol::OperationStage::Waiting)
    {
        return Err(
            trine_drill::DrillError::Refused(format!("another operation is under way: {other}")).into()
        );
    }
    let options = options(args)?;
    let command = options.fault.as_ref().map(|fault| fault.name());
    let plan = DrillPlan::new(options, &before)?;
    let consequence = match &args.run {
        Some(_) => Some("The command may end the sessions of the primary's clients"),
        None => Request::StartDrill { primary: args.primary, node: args.node.clone() }.consequence(&before),
    };
    if let Some(consequence) = consequence.filter(|_| !args.yes) {
        confirm(&before, consequence)?;
    }
    let uri = match &args.connect {
        Some(uri) => uri.clone(),
        None => {
            let uris = match client.uris().await {
                Err(ClientError::Refused(refusal)) if refusal.code == ErrorCode::Unauthorized => {
                    if args.run.is_none() && args.aim.is_none() {
                        return on_agent::drill(&client, args).await;
                    }
                    let hint = "--run and --aim need an admin's token, or --connect with a password";
                    return Err(Failure::failed(refusal.message).hint(hint));
                }
                uris => connection.with_own_ca(uris?),
            };
            let uris = uris.for_libpq().unwrap_or(uris);
            // If a URI can name only one node, there is one URI for each node.
            if uris.writers.is_empty() { uris.writer } else { uris.writers.join(",") }
        }
    };
    let database = database(&client, &before, &uri, args)?;
    let drill = Drill::open(plan, database, LABEL, &before, jiff::Timestamp::now()).await?;
    let (terminal, began) = (Terminal::default(), Instant::now());
    let (report, verdict) = tokio::select! {
        outcome = drill.run(&client, &terminal) => outcome,
        never = command::announce(&client), if args.run.is_some() => match never {},
    };
    if args.target.json {
        print::json(&report);
    } else {
        print::line(report::lines(&report).join("\n"));
    }
    let problem = verdict.as_ref().err().map(|e| error_chain(e));
    let finished = terminal.finish(report, problem, began.elapsed(), command.as_deref());
    tokio::select! {
        recorded = client.record_drill(&finished) => {
            if let Err(error) = recorded {
                print::note(format!("the web console will not show this drill: {}", error_chain(&error)));
            }
        }
        _ = tokio::signal::ctrl_c() => {}
    }
    verdict.map_err(Failure::from)
}

/// Where the drill's clients write: to the database if they speak its protocol, and otherwise to its volume.
fn database(
    client: &Client,
    status: &Status,
    uri: &str,
    args: &args::DrillArgs,
) -> CliResult<Arc<dyn DrillDatabase>> {
    let known = DrillProtocol::of(&status.engine).map(|protocol| protocol.database(uri));
    let database = match known.or_else(|| known_database(uri)) {
        Some(database) => database,
        None if args.connect.is_some() => {
            return Err(Failure::wrong_use("--connect takes a postgresql://, mysql:// or redis:// URI"));
        }
        None => {
            print::note("the drill has no client for this database: the agents write its rows to the volume");
            let each = status.nodes.iter().filter_map(|n| client.for_url(status.api_url(&n.name)?).ok());
            // The given address comes last, for a machine that reaches the nodes only through it.
            volume_rows(each.chain([client.clone()]).map(DrillAgent::Remote).collect())
        }
    };
    database.map_err(|e| Failure::wrong_use(error_chain(&e)))
}

/// What the arguments ask for.
fn options(args: &args::DrillArgs) -> CliResult<DrillOptions> {
    if args.aim.is_some_and(|a| !a.is_finite() || a <= 0.0) {
        return Err(Failure::wrong_use("--aim takes a number of seconds greater than 0"));
    }
    let fault =
        args.run.as_ref().map(|command| -> Box<dyn CustomFault> { Box::new(ShellCommand(command.clone())) });
    Ok(DrillOptions {
        standby: args.node.clone(),
        include_primary: args.primary,
        fault,
        aim_s: args.aim,
        timeout: Duration::from_secs(args.timeout),
    })
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::failure::Exit;

    fn options_of(words: &[&str]) -> CliResult<DrillOptions> {
        let line = ["trine", "drill", "--dir", "/d"].iter().chain(words);
        let args::CliCommand::Drill(args) = args::Cli::try_parse_from(line).unwrap().command else {
            unreachable!()
        };
        options(&args)
    }

    #[test]
    fn the_arguments_say_what_the_drill_does() {
        let all = options_of(&["--primary", "--node", "n3", "--aim", "1.5"]).unwrap();
        assert_eq!((all.standby, all.include_primary, all.aim_s), ("n3".parse().ok(), true, Some(1.5)));
        assert!(all.fault.is_none());
        let command = options_of(&["--run", "reboot n1"]).unwrap();
        assert_eq!(command.fault.unwrap().name(), "`reboot n1`");
        assert_eq!(options_of(&["--aim", "0"]).err().unwrap().exit, Exit::WrongUse);
    }
}
