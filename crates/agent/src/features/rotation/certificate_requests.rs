//! Gives nodes the certificates that a person has issued.
//!
//! # Invariants
//! Wherever a change stops, each node trusts the certificates of all others.

use std::time::Duration;

use futures::future::join_all;
use trine_api::{ApiError, CertificateRotation, ClusterCertificates, NodeTlsFiles, Rotated};
use trine_protocol::{Actor, AuthorityRotation, NodeName, Record, SpecificationEdit};
use trine_transport::pem::{is_issued, issued_ms, sections};

use super::Context;
use super::secret_requests::revisable_state;
use super::tls_files::{LOAD_TIMEOUT, install, record_key, view};
use crate::features::members::wanted_members;
use crate::shared::{read_state, revise};

const CALL_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) async fn list_certificates(node: &Context) -> Result<ClusterCertificates, ApiError> {
    let state = revisable_state(node).await?;
    let mut members = wanted_members(node, &state);
    members.extend(state.members.clone());
    let ask = |member: NodeName| async move {
        let answer = if member == *node.me() {
            Some(view(node))
        } else {
            node.peers.call(&member, "certificates/view", &(), CALL_TIMEOUT).await.ok()
        };
        (member, answer)
    };
    Ok(ClusterCertificates { nodes: join_all(members.into_keys().map(ask)).await.into_iter().collect() })
}

pub(crate) async fn rotate_certificates(
    node: &Context,
    request: CertificateRotation,
    actor: Actor,
) -> Result<Rotated, ApiError> {
    let present = list_certificates(node).await?;
    let summary = check(&request, &present).map_err(ApiError::not_safe)?;
    let planned = Rotated { effects: vec![summary.clone()], ..Rotated::default() };
    if request.dry_run {
        return Ok(planned);
    }
    let mut edit = SpecificationEdit { summary, ..SpecificationEdit::default() };
    // A group of one has no peers, and makes a new certificate at each start.
    for (name, files) in request.nodes.iter().filter(|_| node.claim.is_none()) {
        let Some(Some(old)) = present.nodes.get(name) else { continue };
        let valid_from = issued_ms(&old.certificate).saturating_add(1).min(issued_ms(&files.certificate));
        edit.records.insert(record_key(name), Some(valid_from.to_string()));
    }
    let (key, rotation) = AuthorityRotation::default().entry();
    let trusts_two = request.nodes.values().any(|files| sections(&files.ca).len() > 1);
    edit.records.insert(key, rotation.filter(|_| trusts_two));
    let give = |(member, files): (NodeName, NodeTlsFiles)| async move {
        let outcome = if member == *node.me() {
            install(node, files).await
        } else {
            let call = node.peers.call(&member, "certificates/install", &files, LOAD_TIMEOUT + CALL_TIMEOUT);
            call.await.unwrap_or_else(|error| Err(error.to_string()))
        };
        outcome.map_err(|why| ApiError::failed(format!("{member}: {why}. Run the command again")))
    };
    join_all(request.nodes.into_iter().map(give)).await.into_iter().collect::<Result<(), _>>()?;
    let state = read_state(node).await?;
    Ok(Rotated { revision: Some(revise(node, Some(actor), &state, edit).await?), ..planned })
}

/// Refuses a change that could lock a node out. Returns what it does.
fn check(request: &CertificateRotation, present: &ClusterCertificates) -> Result<String, String> {
    let new_ca = &request.nodes.values().next().ok_or("no node is named")?.ca;
    let is_new_trust = present.nodes.values().flatten().any(|now| sections(&now.ca) != sections(new_ca));
    for (name, files) in &request.nodes {
        if !present.nodes.contains_key(name) || files.ca != *new_ca {
            return Err(format!("{name} is no member, or would get another ca.pem than the others"));
        }
        if !present.nodes.values().flatten().all(|now| is_issued(&files.certificate, &now.ca, name)) {
            return Err(
                "not every node trusts this CA: use the directory of the cluster's present CA".to_owned()
            );
        }
    }
    for (name, now) in &present.nodes {
        match now {
            None if is_new_trust || request.nodes.contains_key(name) => {
                return Err(format!(
                    "{name} is away, and could be locked out: bring it back or remove it first. If its \
                     certificate has expired, copy the files of `trine cert` to its tls/"
                ));
            }
            Some(now) if !is_issued(&now.certificate, new_ca, name) => {
                return Err(format!("{name} has a certificate of another CA, and would be locked out"));
            }
            _ => {}
        }
    }
    let names: Vec<&str> = request.nodes.keys().map(NodeName::as_str).collect();
    let trust = match (is_new_trust, sections(new_ca).len()) {
        (false, _) => "",
        (true, 1) => ", which trust only one CA",
        (true, _) => ", which trust the old and the new CA",
    };
    Ok(format!("new certificates for {}{trust}", names.join(", ")))
}

#[cfg(test)]
mod tests {
    use trine_api::CertificateView;
    use trine_transport::Authority;

    use super::*;

    #[test]
    fn no_phase_of_a_new_authority_can_be_skipped() {
        let [old, new] = [(); 2].map(|()| Authority::create("c").unwrap());
        let (name, both): (NodeName, _) = ("n1".parse().unwrap(), old.to_pem().0 + &new.to_pem().0);
        let phases = [(old.to_pem().0, &old), (both.clone(), &old), (both, &new), (new.to_pem().0, &new)]
            .map(|(ca, issuer)| (ca, issuer.issue(&name, &[]).unwrap().0));
        for (from, (ca, certificate)) in phases.clone().into_iter().enumerate() {
            let view = CertificateView { ca, certificate, addresses: Vec::new() };
            let present = ClusterCertificates { nodes: [(name.clone(), Some(view))].into() };
            for (to, (ca, certificate)) in phases.clone().into_iter().enumerate() {
                let files = NodeTlsFiles { ca, certificate, ..NodeTlsFiles::default() };
                let request = CertificateRotation { nodes: [(name.clone(), files)].into(), dry_run: true };
                assert_eq!(check(&request, &present).is_ok(), from.abs_diff(to) <= 1, "{from} to {to}");
            }
        }
    }
}
