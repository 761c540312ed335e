//! `trine rotate password` and `trine rotate token`.

use std::io::{self, Read};
use std::path::Path;
use std::time::Duration;

use trine_api::{SecretKind, SecretRotation};

use crate::args::NewSecretArgs;
use crate::confirm::confirm;
use crate::create::io_failure;
use crate::failure::{CliResult, Failure};
use crate::{connect, local, print, rollout};

/// More than any secret may have.
const MAX_INPUT_BYTES: u64 = 4096;

pub(super) async fn rotate(secret: SecretKind, args: &NewSecretArgs) -> CliResult {
    let (options, value) = (&args.options, args.from.as_deref().map(read_value).transpose()?);
    let cluster = connect::to_cluster(&options.target)?;
    let (mut client, is_json) = (cluster.client, options.target.json);
    let request = SecretRotation { secret, value, grace_s: args.grace, dry_run: true };
    let plan = client.rotate_secret(&request).await?;
    let effects = plan.effects.join(". ");
    if options.dry_run {
        if is_json {
            print::json(&plan);
        } else {
            print::line(format!("{effects}.\nThis was a dry run: nothing was changed."));
        }
        return Ok(());
    }
    if options.yes {
        print::note(format!("{effects}."));
    } else {
        confirm(&client.status().await?, &effects)?;
    }
    let mut done = client.rotate_secret(&SecretRotation { dry_run: false, ..request }).await?;
    let token = done.value.clone().filter(|_| secret == SecretKind::ApiToken);
    done.value = done.value.filter(|_| args.from.is_none());
    // The change goes on even if this command does not, so the new value comes first.
    match &done.value {
        _ if is_json => print::json(&done),
        Some(value) => print::line(value),
        None => {}
    }
    if let Some(token) = token {
        cluster.local.iter().try_for_each(|local| local::renew_replica_tokens(local, &token))?;
        client = client.with_token(token);
    }
    rollout::follow(&client, done.revision.unwrap_or_default(), Duration::from_secs(args.timeout)).await?;
    print::note(match secret {
        SecretKind::AppPassword => "app has the new password. `trine endpoints` shows the new URIs.",
        SecretKind::SuperuserPassword => "The new password is in force, and in the nodes' secrets.toml.",
        SecretKind::ApiToken => "The new token is in the nodes' secrets.toml. Replace your own copies of it.",
    });
    Ok(())
}

/// Only the end of the line is no part of the value.
fn read_value(file: &Path) -> CliResult<String> {
    let text = if file == Path::new("-") {
        io::read_to_string(io::stdin().take(MAX_INPUT_BYTES))
    } else {
        trine_config::typed::read_text(file)
    };
    let text = text.map_err(|e| io_failure("read", file, &e))?;
    if text.len() as u64 >= MAX_INPUT_BYTES {
        return Err(Failure::wrong_use(format!("{} is too long: use one line", file.display())));
    }
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}
