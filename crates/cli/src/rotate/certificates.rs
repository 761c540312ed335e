//! `trine rotate certificate` and `trine rotate ca`. The key of the CA never leaves this command.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use trine_api::{CertificateRotation, Client, NodeTlsFiles, Rotated};
use trine_protocol::NodeName;
use trine_transport::pem::issued_ms;
use trine_transport::pem::sections;

use super::ca_files::{CaFiles, Phase};
use crate::args::{ClusterArgs, IssuerArgs};
use crate::client::variable;
use crate::confirm::confirm;
use crate::failure::{CliResult, Failure};
use crate::place::Place;
use crate::{connect, print};

const PHASES: [(Phase, &str); 3] = [
    (Phase::TrustBoth, "1 of 3: the nodes trust the old and the new CA"),
    (Phase::Reissue, "2 of 3: the nodes have certificates of the new CA"),
    (Phase::DropOld, "3 of 3: the nodes refuse the old CA"),
];

const FOR_CLIENTS: &str =
    "Clients that check certificates, and read replicas, need the new tls/ca.pem of a node";

pub(super) async fn rotate_nodes(nodes: &[NodeName], args: &IssuerArgs) -> CliResult {
    let (client, ca) = (connect::to_cluster(&args.options.target)?.client, find_ca(args).await?);
    let request = issue(&client, &ca, nodes, args.options.dry_run).await?;
    show(&client.rotate_certificates(&request).await?, args);
    Ok(())
}

pub(super) async fn rotate_ca(only_prepares: bool, has_leaked: bool, args: &IssuerArgs) -> CliResult {
    let (options, target) = (&args.options, &args.options.target);
    let (cluster, mut ca) = (connect::to_cluster(target)?, find_ca(args).await?);
    let status = cluster.client.status().await?;
    if ca.phase().is_none() {
        // Nobody can have a CA that does not exist yet. The clients of a local cluster read its own file.
        if !only_prepares && !has_leaked && cluster.local.is_none() {
            return Err(Failure::not_safe(
                "clients and read replicas that check certificates would refuse the nodes",
            )
            .hint("nothing was changed; add --prepare, give them the new ca.pem, and run this again")
            .add_hint("if the old CA's key has leaked and can't wait for that, add --leaked-key"));
        }
        ca.advance()?;
    }
    let phases = PHASES.into_iter().skip_while(|(phase, _)| Some(*phase) != ca.phase());
    let phases: Vec<_> = phases.take(if only_prepares { 1 } else { PHASES.len() }).collect();
    let mut done = cluster.client.rotate_certificates(&issue(&cluster.client, &ca, &[], true).await?).await?;
    done.effects.clear();
    if !options.dry_run && !options.yes && !only_prepares {
        confirm(&status, &format!("{FOR_CLIENTS}, or they are locked out"))?;
    }
    for (phase, text) in phases {
        if options.dry_run {
            done.effects.push(text.to_owned());
            continue;
        }
        ca.save().await?;
        // This client trusts what the last phase has written.
        let client = connect::to_cluster(target)?.client;
        done.revision = client.rotate_certificates(&issue(&client, &ca, &[], false).await?).await?.revision;
        own_copies(target).iter().try_for_each(|copy| ca.update_copy(copy))?;
        print::note(text);
        ca.advance()?;
        if phase == Phase::DropOld {
            ca.save().await?;
        }
    }
    let next = if only_prepares { " Then run this again without --prepare." } else { "" };
    done.effects.push(format!("{FOR_CLIENTS}.{next}"));
    show(&done, args);
    Ok(())
}

/// Begins the replacement of a CA whose key is lost. A token alone must not bring in a CA, so a person copies
/// the file to the nodes.
pub(super) async fn replace_lost_ca(args: &IssuerArgs) -> CliResult {
    let folder =
        args.ca_dir.as_ref().ok_or_else(|| Failure::wrong_use("name a new directory with --ca-dir"))?;
    let client = connect::to_cluster(&args.options.target)?.client;
    let (cluster_id, views) = (client.status().await?.cluster_id, client.certificates().await?.nodes);
    let old = views.into_values().flatten().map(|view| view.ca).find(|ca| sections(ca).len() == 1);
    let old = old.ok_or_else(|| {
        Failure::not_safe("the nodes trust two CAs already")
            .hint("run `trine rotate ca` with the newer one's directory")
    })?;
    if !args.options.dry_run {
        CaFiles::create_successor(folder, &old, &cluster_id)?;
    }
    let folder = folder.display();
    let effects = vec![
        format!("The new CA is in {folder}. Next:"),
        format!(
            "  copy {folder}/ca.pem over tls/ca.pem on each node, and over the copies of clients and replicas"
        ),
        format!("  some seconds later: trine rotate ca --ca-dir {folder}"),
    ];
    show(&Rotated { effects, ..Rotated::default() }, args);
    Ok(())
}

fn show(done: &Rotated, args: &IssuerArgs) {
    if args.options.target.json {
        return print::json(done);
    }
    done.effects.iter().for_each(print::line);
    if args.options.dry_run {
        print::line("This was a dry run: nothing was changed.");
    }
}

/// The files with which this person's commands check the nodes.
fn own_copies(target: &ClusterArgs) -> Vec<PathBuf> {
    let folder = target.config.as_deref().and_then(Path::parent).or(target.dir.as_deref());
    let named =
        [target.ca.clone(), variable("TRINE_CA").map(PathBuf::from), folder.map(|f| f.join("tls/ca.pem"))];
    named.into_iter().flatten().collect()
}

async fn find_ca(args: &IssuerArgs) -> CliResult<CaFiles> {
    let target = &args.options.target;
    let is_here = target.addresses().is_empty();
    let place = if is_here { Place::find(target.config.as_deref(), target.dir.as_deref())? } else { None };
    let folder = match (&args.ca_dir, place) {
        (_, Some(place @ Place::Solo(_))) => return CaFiles::in_store(&place.config()?).await,
        (Some(folder), _) => Some(folder.clone()),
        (None, Some(Place::Local(cluster))) => Some(cluster.dir.join("ca")),
        (None, _) => {
            let keys = own_copies(target).into_iter().map(|copy| copy.with_file_name("ca.key"));
            keys.filter(|key| key.exists()).map(|key| key.with_file_name(".")).next()
        }
    };
    CaFiles::in_folder(&folder.ok_or_else(|| {
        Failure::wrong_use("new certificates need the key of the CA, which no node has")
            .hint("add --ca-dir with the ca/ directory that `trine init` has created")
    })?)
}

/// Issues the files of `nodes`, or of all members.
async fn issue(
    client: &Client,
    ca: &CaFiles,
    nodes: &[NodeName],
    dry_run: bool,
) -> CliResult<CertificateRotation> {
    let (authority, members) = (ca.authority()?, client.certificates().await?.nodes);
    if let Some(stranger) = nodes.iter().find(|node| !members.contains_key(*node)) {
        return Err(Failure::wrong_use(format!("there is no node {stranger}")).hint("see `trine status`"));
    }
    // Later than the certificates that they replace, whatever this machine's clock says.
    let later = members.values().flatten().map(|view| issued_ms(&view.certificate).saturating_add(1));
    let time_ms = later.fold(authority.time_ms(), u64::max);
    let authority = authority.at_time(time_ms);
    let mut issued = BTreeMap::new();
    for (node, view) in members.iter().filter(|(node, _)| nodes.is_empty() || nodes.contains(node)) {
        let failed = |e| Failure::with_cause(format!("can't create the certificate of {node}"), &e);
        let addresses = view.iter().flat_map(|view| &view.addresses).filter_map(|text| text.parse().ok());
        let (certificate, key) = authority.issue(node, &addresses.collect::<Vec<_>>()).map_err(failed)?;
        let (database_certificate, database_key) = authority.issue_for_database(node).map_err(failed)?;
        let ca = authority.to_pem().0;
        issued
            .insert(node.clone(), NodeTlsFiles { ca, certificate, key, database_certificate, database_key });
    }
    Ok(CertificateRotation { nodes: issued, dry_run })
}
