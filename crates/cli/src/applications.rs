//! `trine user` and `trine database`.

use std::io;
use std::path::Path;

use serde_json::json;
use trine_api::{ApplicationAnswer, ApplicationOutcome, ApplicationRequest, GrantRequest};
use trine_protocol::ApplicationChange::{CreateDatabase, CreateUser, DropDatabase, DropUser, SetPassword};
use trine_protocol::{ApplicationChange, UserRight};

use crate::args::{ClusterArgs, DatabaseCommand, LoginArgs, NamedArgs, Right, UserCommand};
use crate::confirm::confirm;
use crate::create::io_failure;
use crate::failure::CliResult;
use crate::{connect, endpoints, print};

pub(crate) async fn user(command: UserCommand) -> CliResult {
    match command {
        UserCommand::Create { database, read_only, grant: right, args } => {
            let NamedArgs { name, dry_run, target, .. } = &args.named;
            with_password(CreateUser { name: name.clone(), database, read_only }, &args).await?;
            let Some(right) = right.filter(|_| !dry_run) else { return Ok(()) };
            let granted = grant(name, right, target).await.inspect_err(|_| {
                print::note(format!("{name} exists now, without the right: later, run `trine user grant`"));
            });
            granted?.steps.iter().for_each(print::note);
            Ok(())
        }
        UserCommand::Grant { name, right, target } => {
            let outcome = grant(&name, right, &target).await?;
            if target.json {
                print::json(&outcome)
            } else {
                outcome.steps.iter().for_each(print::line)
            }
            Ok(())
        }
        UserCommand::Password(args) => {
            with_password(SetPassword { name: args.named.name.clone() }, &args).await
        }
        UserCommand::Drop(args) => send(DropUser { name: args.name.clone() }, None, &args).await,
        UserCommand::List(target) => {
            let users = connect::to_cluster(&target)?.client.applications().await?.users;
            if target.json {
                print::json(&json!({ "users": users }));
                return Ok(());
            }
            let rows = users.into_iter().map(|user| {
                let note = match (user.protected, user.read_only) {
                    (true, _) => " (protected)",
                    (false, true) => " (read-only)",
                    (false, false) => "",
                };
                let databases =
                    if user.databases.is_empty() { "-".into() } else { user.databases.join(", ") };
                (user.name, databases + note)
            });
            print_pairs(("USER", "DATABASES"), rows);
            Ok(())
        }
    }
}

pub(crate) async fn database(command: DatabaseCommand) -> CliResult {
    match command {
        DatabaseCommand::Create { owner, locale, args } => {
            with_password(CreateDatabase { name: args.named.name.clone(), owner, locale }, &args).await
        }
        DatabaseCommand::Drop(args) => send(DropDatabase { name: args.name.clone() }, None, &args).await,
        DatabaseCommand::List(target) => {
            let databases = connect::to_cluster(&target)?.client.applications().await?.databases;
            if target.json {
                print::json(&json!({ "databases": databases }));
                return Ok(());
            }
            let rows = databases.into_iter().map(|d| (d.name, d.owner.unwrap_or_else(|| "-".into())));
            print_pairs(("DATABASE", "OWNER"), rows);
            Ok(())
        }
    }
}

async fn grant(user: &str, right: Right, target: &ClusterArgs) -> CliResult<ApplicationOutcome> {
    let right = match right {
        Right::ChangeData => UserRight::ChangeData,
        Right::XaRecovery => UserRight::XaRecovery,
    };
    Ok(connect::to_cluster(target)?.client.grant(&GrantRequest::new(user.to_owned(), right)).await?)
}

fn print_pairs(head: (&str, &str), rows: impl Iterator<Item = (String, String)>) {
    let rows: Vec<_> = [(head.0.to_owned(), head.1.to_owned())].into_iter().chain(rows).collect();
    let width = rows.iter().map(|(name, _)| name.chars().count()).max().unwrap_or_default();
    for (name, text) in rows {
        print::line(print::inline(&format!("{name:width$}  {text}")));
    }
}

async fn with_password(change: ApplicationChange, args: &LoginArgs) -> CliResult {
    send(change, args.password_file.as_deref().map(read_password).transpose()?, &args.named).await
}

fn read_password(path: &Path) -> CliResult<String> {
    let is_stdin = path == Path::new("-");
    let text = if is_stdin { io::read_to_string(io::stdin()) } else { trine_config::typed::read_text(path) };
    Ok(text.map_err(|e| io_failure("read", path, &e))?.trim_end_matches(['\r', '\n']).to_owned())
}

async fn send(change: ApplicationChange, password: Option<String>, args: &NamedArgs) -> CliResult {
    let connection = connect::to_cluster(&args.target)?;
    let client = &connection.client;
    let request = ApplicationRequest { change, password, dry_run: args.dry_run };
    if matches!(request.change, DropUser { .. } | DropDatabase { .. }) && !args.yes && !args.dry_run {
        client.change_applications(&ApplicationRequest { dry_run: true, ..request.clone() }).await?;
        confirm(&client.status().await?, &format!("if you go on, {}", request.change))?;
    }
    let mut outcome = client.change_applications(&request).await?;
    outcome.uris = outcome.uris.map(|uris| connection.with_own_ca(uris));
    if args.target.json {
        print::json(&ApplicationAnswer::from(outcome));
        return Ok(());
    }
    if args.dry_run {
        print::line("Nothing was changed. Without --dry-run:");
    }
    outcome.steps.iter().for_each(print::line);
    if let (Some(password), None) = (&outcome.password, &request.password) {
        print::line(format!("password  {password}"));
        print::note("keep the password: trine can't show it again");
    }
    outcome.uris.iter().for_each(endpoints::print_all);
    outcome.hint.iter().for_each(|hint| print::note(format!("hint: {hint}")));
    Ok(())
}
