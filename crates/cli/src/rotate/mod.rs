//! `trine rotate`.

mod ca_files;
mod certificates;
mod secret;

use trine_api::SecretKind;

use crate::args::{PasswordOwner, RotateCommand};
use crate::failure::CliResult;

pub(crate) async fn rotate(command: &RotateCommand) -> CliResult {
    match command {
        RotateCommand::Password { account: PasswordOwner::App, new } => {
            secret::rotate(SecretKind::AppPassword, new).await
        }
        RotateCommand::Password { new, .. } => secret::rotate(SecretKind::SuperuserPassword, new).await,
        RotateCommand::Token(new) => secret::rotate(SecretKind::ApiToken, new).await,
        RotateCommand::Certificate { nodes, issuer } => certificates::rotate_nodes(nodes, issuer).await,
        RotateCommand::Ca { lost_key: true, issuer, .. } => certificates::replace_lost_ca(issuer).await,
        RotateCommand::Ca { prepare, leaked_key, issuer, .. } => {
            certificates::rotate_ca(*prepare, *leaked_key, issuer).await
        }
    }
}
