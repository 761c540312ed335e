//! The arguments of `trine token`.

use std::time::Duration;

use clap::{Args, Subcommand};
use trine_api::TokenRole;
use trine_config::typed;

use super::cluster::ClusterArgs;

pub(super) const TOKEN_HELP: &str = "\
Give people and programs tokens of their own, for the API and the console.

A viewer reads everything but secrets. An operator may also switch over, fail over, pause, drill, back up, \
rebuild and acknowledge. An admin may also change settings, members, tokens, secrets and versions, read \
passwords, and accept data loss. The api_token of secrets.toml is an admin.";

#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Create a token, and print it: the cluster keeps only its hash
    Create {
        /// What the token permits: viewer, operator or admin
        #[arg(long, default_value = "viewer", value_parser = role)]
        role: TokenRole,
        /// How long the token lasts, in days or with a unit (12h), or "never"
        #[arg(long, default_value = "90d", value_name = "DURATION", value_parser = lifetime)]
        expires: Lifetime,
        #[command(flatten)]
        token: TokenArgs,
    },
    /// Show the names, roles and times of the tokens
    List(ClusterArgs),
    /// Revoke a token now, and end its console sessions
    Revoke(TokenArgs),
}

#[derive(Debug, Args)]
pub(crate) struct TokenArgs {
    /// The token's name, which events show
    pub(crate) name: String,
    /// Only say what would be done
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Nothing is asked, but scripts give this flag to all commands that change the cluster
    #[arg(long = "yes", hide = true)]
    _yes: bool,
    #[command(flatten)]
    pub(crate) target: ClusterArgs,
}

/// In seconds. `None`: without an end.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lifetime(pub(crate) Option<u64>);

fn lifetime(text: &str) -> Result<Lifetime, &'static str> {
    if text.trim().eq_ignore_ascii_case("never") {
        return Ok(Lifetime(None));
    }
    let time = typed::duration(text, Duration::from_secs(86_400));
    time.map(|time| Lifetime(Some(time.as_secs()))).or(Err("use a duration such as 12h or 365d, or never"))
}

fn role(text: &str) -> Result<TokenRole, &'static str> {
    serde_json::from_value(text.trim().to_ascii_lowercase().into()).or(Err("use viewer, operator or admin"))
}
