//! Tests valid and invalid certificates.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing)]

use std::fs;

use trine_platform::{HostAddress, error_chain};
use trine_protocol::NodeName;
use trine_transport::{Authority, AuthorityError, Identity};

fn node(n: &str) -> NodeName {
    n.parse().unwrap()
}

#[test]
fn an_authority_survives_being_written_and_read() {
    let ca = Authority::create("0a7e2f44-1111-4222-8333-444455556666").unwrap();
    let (cert, key) = ca.to_pem();
    let again = Authority::from_pem(&cert, &key).unwrap();
    assert_eq!(again.cluster_id(), ca.cluster_id());
    let addresses = ["10.0.0.1", "::1", "db1.example"].map(|at| at.parse::<HostAddress>().unwrap());
    let (node_cert, node_key) = again.issue(&node("n1"), &addresses).unwrap();
    let id = Identity::load(&cert, &node_cert, &node_key, ca.cluster_id()).unwrap();
    assert_eq!(id.name(), &node("n1"));
    assert!(id.expiry() > 1_900_000_000, "{}", id.expiry());
    let certified: Vec<String> = id.addresses().iter().map(ToString::to_string).collect();
    assert_eq!(certified, ["n1", "10.0.0.1", "::1", "db1.example"]);
    assert!(!format!("{ca:?} {id:?}").contains("PRIVATE"));

    let other = Authority::create("c2").unwrap();
    assert!(matches!(Authority::from_pem(&cert, &other.to_pem().1), Err(AuthorityError::KeyMismatch)));
    assert!(matches!(Authority::from_pem(&node_cert, &node_key), Err(AuthorityError::NotAnAuthority)));
    assert!(matches!(Authority::from_pem("no", &key), Err(AuthorityError::Certificate(_))));
    assert!(matches!(Authority::from_pem(&cert, "no"), Err(AuthorityError::Key(_))));
    assert!(matches!(Authority::create("a b"), Err(AuthorityError::ClusterId(_))));
}

/// A handshake with P-384, the library's default, takes several times as long.
#[test]
fn new_keys_are_p256() {
    let ca = Authority::create("c1").unwrap();
    for key in [ca.to_pem().1, ca.issue(&node("n1"), &[]).unwrap().1] {
        assert_eq!(rcgen::KeyPair::from_pem(&key).unwrap().algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
    }
}

#[tokio::test]
async fn a_port_for_clients_must_belong_to_the_expected_node() {
    let ca = Authority::create("c1").unwrap();
    let identity = |name: &str| {
        let (cert, key) = ca.issue(&node(name), &[]).unwrap();
        Identity::load(&ca.to_pem().0, &cert, &key, "c1").unwrap()
    };
    let (n1, n2) = (identity("n1"), identity("n2"));
    for (expected, is_accepted) in [("n2", true), ("n3", false)] {
        let (near, far) = tokio::io::duplex(1 << 16);
        let served = tokio_rustls::TlsAcceptor::from(n2.https()).accept(far);
        let expected = node(expected);
        let encrypted = n1.encrypt_as_client(Box::new(near), &expected, &[b"http/1.1"]);
        let (encrypted, served) = tokio::join!(encrypted, served);
        assert_eq!(encrypted.is_ok(), is_accepted, "{expected}");
        // The library would choose the slow P-384.
        let group = served.ok().and_then(|tls| Some(tls.get_ref().1.negotiated_key_exchange_group()?.name()));
        assert_eq!(group, is_accepted.then_some(rustls::NamedGroup::X25519));
    }
}

#[test]
fn what_is_wrong_is_said_with_the_files_name() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Authority::create("c1").unwrap();
    let other = Authority::create("c1").unwrap();
    let (cert, key) = ca.issue(&node("n1"), &[]).unwrap();
    let paths = ["ca.pem", "node.pem", "node.key"].map(|f| dir.path().join(f));
    let try_with = |ca: &str, cert: &str, key: &str, id: &str| {
        for (path, text) in paths.iter().zip([ca, cert, key]) {
            fs::write(path, text).unwrap();
        }
        error_chain(&Identity::load_files(&paths[0], &paths[1], &paths[2], id).unwrap_err())
    };
    let ca_pem = ca.to_pem().0;

    let said = try_with(&ca_pem, &cert, &key, "c2");
    assert!(said.contains("ca.pem") && said.contains("cluster c1, but this is cluster c2"), "{said}");
    let said = try_with(&ca_pem, "garbage", &key, "c1");
    assert!(said.contains("node.pem") && said.contains("PEM"), "{said}");
    let said = try_with(&ca_pem, &cert, "garbage", "c1");
    assert!(said.contains("node.key") && said.contains("PEM"), "{said}");
    let said = try_with(&ca_pem, &cert, &ca.issue(&node("n1"), &[]).unwrap().1, "c1");
    assert!(said.contains("node.key does not belong to"), "{said}");
    let said = try_with(&other.to_pem().0, &cert, &key, "c1");
    assert!(said.contains("node.pem was not issued by"), "{said}");

    let database = ca.issue_for_database(&node("n1")).unwrap();
    let said = try_with(&ca_pem, &database.0, &database.1, "c1");
    assert!(said.contains("node.pem") && said.contains("n1's database"), "{said}");

    let stale = expired(&ca);
    let said = try_with(&ca_pem, &stale.0, &stale.1, "c1");
    assert!(said.contains("node.pem has expired on"), "{said}");

    fs::remove_file(&paths[1]).unwrap();
    let said = error_chain(&Identity::load_files(&paths[0], &paths[1], &paths[2], "c1").unwrap_err());
    assert!(said.contains("can't read") && said.contains("node.pem"), "{said}");
}

/// A certificate that expired years ago.
fn expired(ca: &Authority) -> (String, String) {
    let issuer_key = rcgen::KeyPair::from_pem(&ca.to_pem().1).unwrap();
    let issuer = rcgen::Issuer::new(rcgen::CertificateParams::default(), issuer_key);
    let mut params = rcgen::CertificateParams::new(vec!["n1".to_owned()]).unwrap();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(rcgen::DnType::CommonName, "n1");
    params.subject_alt_names.push(rcgen::SanType::URI("trine:c1".try_into().unwrap()));
    params.not_after = rcgen::date_time_ymd(2001, 1, 1);
    let key = rcgen::KeyPair::generate().unwrap();
    (params.signed_by(&key, &issuer).unwrap().pem(), key.serialize_pem())
}
