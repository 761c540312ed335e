//! A read replica's link to its cluster, and `trine replica-token`.

use trine_config::typed;
use trine_replica::{ClusterLink, ClusterLinkError, ReplicaSettings};

use crate::args::{ClusterArgs, ReplicaArgs};
use crate::create::io_failure;
use crate::failure::{CliResult, Failure, error_chain};
use crate::{connect, print};

/// Opens the link to the cluster. `None`: the replica serves only its own port.
pub(crate) async fn open(args: &ReplicaArgs, settings: &ReplicaSettings) -> CliResult<Option<ClusterLink>> {
    let Some(ca) = &args.ca else { return Ok(None) };
    let ca_pem = typed::read_text(ca).map_err(|e| io_failure("read", ca, &e))?;
    let (api, token_file) = (args.api.clone(), args.token_file.clone());
    let target = ClusterArgs { api, token_file, ca: Some(ca.clone()), ..ClusterArgs::default() };
    let client = connect::to_cluster(&target)?.client;
    ClusterLink::open(settings, client, &ca_pem).await.map(Some).map_err(|error| match error {
        ClusterLinkError::Listen { .. } => Failure::failed(error_chain(&error)),
        ClusterLinkError::Refused(_) => Failure::wrong_use(error_chain(&error)),
        _ => Failure::wrong_use(format!("--ca {}: {}", ca.display(), error_chain(&error)))
            .hint("use tls/ca.pem of a node whose backups are in --store"),
    })
}

/// `trine replica-token`.
pub(crate) async fn show_token(target: &ClusterArgs) -> CliResult {
    let token = connect::to_cluster(target)?.client.replica_token().await?;
    if target.json {
        print::json(&token);
    } else {
        print::line(&token.token);
    }
    Ok(())
}
