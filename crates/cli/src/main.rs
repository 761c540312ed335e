//! The command line of trine.

mod alarms;
mod api_address;
mod applications;
mod args;
mod availability;
mod backup;
mod check;
mod client;
mod clone_files;
mod confirm;
mod connect;
mod console;
mod create;
mod daemon;
mod disk;
mod doctor;
mod drill;
mod endpoints;
mod events;
mod examine;
mod failure;
mod follow;
mod help;
mod import;
mod init;
mod local;
mod local_time;
mod log;
mod logs;
mod members;
mod notify;
mod place;
mod prepare;
mod print;
mod progress;
mod replica;
mod replica_link;
mod replica_status;
mod requests;
mod rollout;
mod rotate;
mod settings;
mod since;
mod solo;
mod specification;
mod sql;
mod status;
mod switchover;
mod token;
mod top;
mod upgrade;
mod user_data;
mod verify;
mod wait;
mod zone;

use std::process::ExitCode;

use clap::Parser;

use args::{Cli, CliCommand, LocalCommand, NodeCommand, NotifyCommand};
use failure::{CliResult, Failure};

fn main() -> ExitCode {
    // The guard is the parent of the database and must stay small. It needs neither the argument parser nor
    // the async runtime.
    if std::env::args_os().nth(1).is_some_and(|word| word == "guard") {
        return trine_engine::guard::main(std::env::args().skip(2));
    }
    std::panic::set_hook(Box::new(|panic| {
        let place = panic.location().map(ToString::to_string).unwrap_or_default();
        let text = failure::panic_text(panic.payload());
        print::note(format!(
            "trine: internal error at {place}: {text}\n  hint: this is a defect, please report it"
        ));
    }));
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(error) => return help::report(error),
    };
    match run(cli.command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}

fn run(command: CliCommand) -> CliResult {
    match command {
        CliCommand::Agent(args) => {
            if args.session {
                // This fails only if the process is already the leader of a process group. Then it does not
                // need a new session.
                let _ = rustix::process::setsid();
            }
            match args.config.as_deref() {
                _ if args.replica.replica => replica::run(&args),
                path if !args.instance.solo => {
                    daemon::agent(path.unwrap_or(args::OWN_CONFIG.as_ref()), args.probe)
                }
                settings => solo::run(&args.instance, settings, args.probe),
            }
        }
        CliCommand::CloneFiles(args) => daemon::clone_files(&args),
        CliCommand::UserData(args) => user_data::user_data(&args),
        CliCommand::Cert(args) => create::cert(&args),
        CliCommand::Completions { shell } => help::completions(shell),
        CliCommand::Man { out } => help::man(&out),
        CliCommand::Guard { .. } => Err(Failure::wrong_use("the guard is started by the agent")),
        CliCommand::Version => {
            print::line(concat!("trine ", env!("TRINE_VERSION")));
            Ok(())
        }
        command => {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .map_err(|e| Failure::with_cause("can't start", &e))?;
            runtime.block_on(run_async(command))
        }
    }
}

/// Runs the commands that need the async runtime.
async fn run_async(command: CliCommand) -> CliResult {
    match command {
        CliCommand::Local(LocalCommand::Up(args)) => local::up(&args).await,
        CliCommand::Local(LocalCommand::Down(args)) => local::down(&args).await,
        CliCommand::Local(LocalCommand::StartNode(args)) => local::start_node(&args).await,
        CliCommand::Local(LocalCommand::KillNode(args)) => local::kill_node(&args).await,
        CliCommand::Local(LocalCommand::Scale(args)) => local::scale(&args).await,
        CliCommand::Local(LocalCommand::StartReplica(args)) => local::start_replica(&args).await,
        CliCommand::Local(LocalCommand::RemoveReplica(args)) => local::remove_replica(&args).await,
        CliCommand::Token(command) => token::token(&command).await,
        CliCommand::ReplicaToken(args) => replica_link::show_token(&args).await,
        CliCommand::Rotate(command) => rotate::rotate(&command).await,
        CliCommand::Check(args) => check::check(&args).await,
        CliCommand::Disk(command) => disk::run(&command),
        CliCommand::Adopt(args) => daemon::adopt(&args).await,
        CliCommand::Status(args) | CliCommand::Node(NodeCommand::List(args)) => status::status(&args).await,
        CliCommand::Logs(args) => logs::logs(&args).await,
        CliCommand::Restart(args) | CliCommand::Node(NodeCommand::Restart(args)) => {
            rollout::restart(&args).await
        }
        CliCommand::Alarms(args) => alarms::alarms(&args).await,
        CliCommand::Notify(NotifyCommand::Test(args)) => notify::test(&args).await,
        CliCommand::Availability(args) => availability::availability(&args).await,
        CliCommand::Examine(args) => examine::examine(&args).await,
        CliCommand::Top(args) => top::top(&args).await,
        CliCommand::Events(args) => events::events(&args).await,
        CliCommand::Console(args) => console::console(&args).await,
        CliCommand::Doctor(args) => doctor::doctor(&args).await,
        CliCommand::Endpoints(args) => endpoints::endpoints(&args).await,
        CliCommand::Failover(args) => requests::failover(&args).await,
        CliCommand::Switchover(args) => switchover::switchover(&args).await,
        CliCommand::Init(args) => init::init(&args).await,
        CliCommand::Promote(args) => follow::promote(&args).await,
        CliCommand::Demote(args) => follow::demote(&args).await,
        CliCommand::Follow(args) => follow::follow(&args).await,
        CliCommand::FollowServer { config } => Ok(trine_move::work(&config, trine_agent::SOURCE_FILE).await?),
        CliCommand::Upgrade(args) => upgrade::upgrade(&args).await,
        CliCommand::Drill(args) => drill::drill(&args).await,
        CliCommand::Verify(args) => verify::verify(&args).await,
        CliCommand::Backup(args) => backup::backup(&args).await,
        CliCommand::Restore(args) => backup::restore(&args).await,
        CliCommand::Clone(args) => backup::clone(&args).await,
        CliCommand::Store(command) => backup::store(&command).await,
        CliCommand::Database(command) => applications::database(command).await,
        CliCommand::User(command) => applications::user(command).await,
        CliCommand::Import(args) => import::import(&args).await,
        CliCommand::Sql(args) => sql::sql(&args).await,
        CliCommand::Settings(args) => specification::settings(&args).await,
        CliCommand::Set(args) => specification::set(&args).await,
        CliCommand::Unset(args) => specification::unset(&args).await,
        CliCommand::Apply(args) => specification::apply(&args).await,
        CliCommand::Pause(args) => requests::pause(&args).await,
        CliCommand::Resume(args) => requests::resume(&args).await,
        CliCommand::Zone(command) => zone::zone(&command).await,
        CliCommand::Cancel(args) => requests::cancel(&args).await,
        CliCommand::Node(NodeCommand::Rebuild(args)) => requests::rebuild(&args.of, args.force).await,
        CliCommand::Node(NodeCommand::Replace(args)) => members::replace(&args).await,
        CliCommand::Node(NodeCommand::Add(args)) => members::add(&args).await,
        CliCommand::Node(NodeCommand::Move(args)) => members::move_node(&args).await,
        CliCommand::Node(NodeCommand::Join(args)) => members::join(&args).await,
        CliCommand::Node(NodeCommand::CreateSecrets(args)) => prepare::create_secrets(&args).await,
        CliCommand::Node(NodeCommand::Prepare(args)) => prepare::prepare(&args).await,
        CliCommand::Node(NodeCommand::Remove(args)) => members::remove(&args).await,
        CliCommand::Agent(_)
        | CliCommand::CloneFiles(_)
        | CliCommand::UserData(_)
        | CliCommand::Cert(_)
        | CliCommand::Guard { .. }
        | CliCommand::Completions { .. }
        | CliCommand::Man { .. }
        | CliCommand::Version => Ok(()),
    }
}
