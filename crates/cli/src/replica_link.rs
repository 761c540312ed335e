//! A read replica's link to its cluster, `trine replica-token`, and the choice whether readers use replicas.

use std::time::Duration;

use trine_api::{Client, SettingSource};
use trine_config::{READER_CONSISTENCY, REPLICA_CHOICE, typed};
use trine_replica::{ClusterLink, ClusterLinkError, ReplicaSettings};

use crate::args::{ClusterArgs, ReplicaArgs};
use crate::create::io_failure;
use crate::failure::{CliResult, Failure, error_chain};
use crate::{connect, print};

/// The pause between two looks at the files of the token and the CA.
const REREAD_INTERVAL: Duration = Duration::from_millis(500);

/// Opens the link to the cluster. `None`: the replica serves only its own port.
pub(crate) async fn open(args: &ReplicaArgs, settings: &ReplicaSettings) -> CliResult<Option<ClusterLink>> {
    let Some(ca) = &args.ca else { return Ok(None) };
    let ca_pem = typed::read_text(ca).map_err(|e| io_failure("read", ca, &e))?;
    let (api, token_file) = (args.api.clone(), args.token_file.clone());
    let target = ClusterArgs { api, token_file, ca: Some(ca.clone()), ..ClusterArgs::default() };
    let client = connect::to_cluster(&target)?.client;
    let link = ClusterLink::open(settings, client, &ca_pem).await.map_err(|error| match error {
        ClusterLinkError::Listen { .. } => Failure::failed(error_chain(&error)),
        ClusterLinkError::Refused(_) => Failure::wrong_use(error_chain(&error)),
        _ => Failure::wrong_use(format!("--ca {}: {}", ca.display(), error_chain(&error)))
            .hint("use tls/ca.pem of a node whose backups are in --store"),
    })?;
    let renew = link.renewal();
    let reader = std::thread::Builder::new().spawn(move || follow_files(&target, renew));
    reader.map_err(|e| Failure::with_cause("can't start", &e))?;
    Ok(Some(link))
}

/// Gives the link the token and the CA whenever their files change.
fn follow_files(target: &ClusterArgs, renew: impl Fn(Client, &str) -> Result<(), ClusterLinkError>) {
    let mut known = [None, None];
    loop {
        std::thread::sleep(REREAD_INTERVAL);
        let found = [&target.ca, &target.token_file].map(|file| typed::read_text(file.as_ref()?).ok());
        if let [Some(ca), _] = &found
            && found != known
        {
            let cluster = connect::to_cluster(target).map_err(|failure| failure.message);
            if let Err(error) = cluster.and_then(|c| renew(c.client, ca).map_err(|e| error_chain(&e))) {
                tracing::warn!(error, "the replica goes on with its earlier --ca and --token-file");
            }
        }
        known = found;
    }
}

/// `trine replica-token`.
pub(crate) async fn show_token(target: &ClusterArgs) -> CliResult {
    let client = connect::to_cluster(target)?.client;
    let token = client.replica_token().await?;
    // Scripts fetch the token whether or not there will be replicas.
    if lacks_choice(&client).await.unwrap_or(false) {
        print::note(format!("! {REPLICA_CHOICE}"));
    }
    if target.json {
        print::json(&token);
    } else {
        print::line(&token.token);
    }
    Ok(())
}

/// Whether read replicas would get no readers, although nobody has decided so.
async fn lacks_choice(client: &Client) -> CliResult<bool> {
    let mut settings = client.specification().await?.settings.into_iter();
    Ok(settings.any(|of| of.key == READER_CONSISTENCY && of.source == SettingSource::Default)
        && client.status().await?.engine != "volume")
}

/// Refuses a step after which read replicas would be idle, until somebody has chosen.
pub(crate) async fn require_choice(client: &Client) -> CliResult {
    if lacks_choice(client).await? {
        return Err(Failure::not_safe("the read replicas would get no readers").hint(REPLICA_CHOICE));
    }
    Ok(())
}
