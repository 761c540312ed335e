//! `trine token`: named tokens for the API and the console.

use trine_api::{ChangedToken, TokenRequest, TokenView};
use trine_platform::{BootClock, Clock as _};

use crate::args::{ClusterArgs, TokenCommand};
use crate::failure::CliResult;
use crate::{connect, local_time, print};

pub(crate) async fn token(command: &TokenCommand) -> CliResult {
    let (args, request, done) = match command {
        TokenCommand::List(target) => return list(target).await,
        TokenCommand::Create { role, expires, token } => {
            let (name, dry_run) = (token.name.clone(), token.dry_run);
            (token, TokenRequest::Create { name, role: *role, expires_s: expires.0, dry_run }, "created")
        }
        TokenCommand::Revoke(token) => {
            (token, TokenRequest::Revoke { name: token.name.clone(), dry_run: token.dry_run }, "revoked")
        }
    };
    let changed = connect::to_cluster(&args.target)?.client.change_token(&request).await?;
    let ChangedToken { view, token, away } = &changed;
    let which = format!("the token {} ({})", view.name, view.role);
    match token {
        _ if args.target.json => print::json(&changed),
        // Only the token goes to stdout, so that a script can store it.
        Some(token) => {
            print::line(token);
            print::note(format!("{which} is shown only this once. Expires: {}", expiry(view)));
        }
        None if args.dry_run => print::line(format!("{which} would be {done}; nothing was changed")),
        None => print::line(format!("{which} is {done}")),
    }
    let meanwhile = if token.is_some() { "refuse" } else { "accept" };
    for node in away {
        print::note(format!(
            "{node} does not answer: it may {meanwhile} the token until it reaches the others"
        ));
    }
    Ok(())
}

async fn list(target: &ClusterArgs) -> CliResult {
    let list = connect::to_cluster(target)?.client.tokens().await?;
    match list.tokens.iter().map(|token| token.name.len().max("NAME".len())).max() {
        _ if target.json => print::json(&list),
        None => print::line("there are no named tokens: `trine token create NAME` makes one"),
        Some(width) => {
            print::line(format!("{:width$}  {:8}  {:19}  EXPIRES", "NAME", "ROLE", "CREATED"));
            for token in &list.tokens {
                let created = local_time::from_ms(token.created_ms);
                print::line(format!(
                    "{:width$}  {:8}  {created:19}  {}",
                    token.name,
                    token.role,
                    expiry(token)
                ));
            }
        }
    }
    Ok(())
}

fn expiry(token: &TokenView) -> String {
    let time = token.expires_ms.map_or_else(|| "never".to_owned(), local_time::from_ms);
    if token.has_expired(BootClock.wall_ms()) { format!("{time} (expired)") } else { time }
}
