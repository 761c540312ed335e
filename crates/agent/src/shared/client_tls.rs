//! The TLS in the URIs that clients get.

use trine_api::Uris;
use trine_config::ClientTls;

use super::Core;

/// Makes the URIs encrypt and check the certificate, unless they stay on this machine's loopback.
pub(crate) fn with_tls(node: &Core, uris: Uris) -> Uris {
    let config = node.config();
    let uris = Uris { tls: config.endpoint.tls != ClientTls::Off, ..uris };
    let nodes = config.members.iter().map(|member| &member.address);
    let is_exempt = config.endpoint.tls != ClientTls::Require && nodes.clone().all(|at| at.is_loopback());
    if !uris.tls || config.endpoint.scheme.is_none() || is_exempt {
        return uris;
    }
    // Only the team knows the authority of its own certificate.
    if let [Some(_), ..] = config.client_tls_files() {
        return uris.with_tls(None);
    }
    let identity = node.peers.identity().current();
    let certified = identity.addresses().iter().chain(nodes).map(ToString::to_string).collect();
    Uris { certified, ..uris.with_tls(Some(&config.ca_cert().to_string_lossy())) }
}
