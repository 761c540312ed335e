//! Updates of a small DNS server that checks signatures and prerequisites.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use hickory_proto::op::{Message, OpCode, ResponseCode};
use hickory_proto::rr::rdata::tsig::TsigAlgorithm;
use hickory_proto::rr::rdata::{SOA, TXT};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType, TSigResponseContext, TSigner};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use trine_dns::{DnsUpdater, DnsView, UpdateError, UpdateKey};
use trine_platform::{BootClock, Clock, HostPort, TcpNetwork};
use trine_protocol::Epoch;

use super::{view, zone};

/// The records of the zone `test`: the data of all records of a name.
type Records = Arc<Mutex<BTreeMap<Name, Vec<RData>>>>;

const KEY: &str = "key \"trine\" { algorithm hmac-sha256; secret \"c2VjcmV0\"; };";

/// The server moves the records of this name to the name of the epoch, once somebody has asked for the zone.
/// An update reads the epoch before, and writes it afterwards.
const OVERTAKES: &str = "overtakes.test.";

fn name(text: &str) -> Name {
    Name::from_ascii(text).unwrap()
}

/// Starts the server. It answers one request on each connection.
async fn start(records: Records) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = vec![0; usize::from(stream.read_u16().await.unwrap())];
            stream.read_exact(&mut request).await.unwrap();
            let reply = respond(&records, &request);
            stream.write_u16(u16::try_from(reply.len()).unwrap()).await.unwrap();
            stream.write_all(&reply).await.unwrap();
        }
    });
    address
}

fn respond(records: &Records, request: &[u8]) -> Vec<u8> {
    let message = Message::from_vec(request).unwrap();
    let mut records = records.lock().unwrap();
    let mut reply = Message::response(message.metadata.id, message.metadata.op_code);
    if message.metadata.op_code == OpCode::Query {
        let question = &message.queries[0];
        let found = records.get(&question.name).into_iter().flatten();
        let found = found.filter(|data| data.record_type() == question.query_type);
        reply.add_answers(found.map(|data| Record::from_rdata(question.name.clone(), 1, data.clone())));
        if question.query_type == RecordType::SOA
            && let Some(newer) = records.remove(&name(OVERTAKES))
        {
            records.insert(name("_trine.db.test."), newer);
        }
        if reply.answers.is_empty() {
            reply.metadata.response_code = ResponseCode::NXDomain;
            let soa = SOA::new(name("ns.test."), name("admin.test."), 1, 1, 1, 1, 1);
            reply.add_authority(Record::from_rdata(name("test."), 1, RData::SOA(soa)));
        }
        return reply.to_vec().unwrap();
    }
    let signer = TSigner::new(b"secret".to_vec(), TsigAlgorithm::HmacSha256, name("trine."), 300).unwrap();
    let now = BootClock.wall().as_secs();
    let Ok((signature, _, _)) = signer.verify_message_byte(request, None, true) else {
        reply.metadata.response_code = ResponseCode::NotAuth;
        let signature = TSigResponseContext::bad_signature(1, now, signer).sign(&[]).unwrap();
        reply.set_signature(signature);
        return reply.to_vec().unwrap();
    };
    assert_eq!(message.queries[0].name, name("test."));
    let holds = |wanted: &Record| match records.get(&wanted.name) {
        None => wanted.dns_class == DNSClass::NONE,
        Some(present) => present.contains(&wanted.data),
    };
    if message.answers.iter().all(holds) {
        for update in &message.authorities {
            if update.dns_class == DNSClass::ANY {
                records.remove(&update.name);
            } else {
                records.entry(update.name.clone()).or_default().push(update.data.clone());
            }
        }
    } else {
        reply.metadata.response_code = ResponseCode::NXRRSet;
    }
    let context = TSigResponseContext::new(1, now, signer, signature, None);
    let signature = context.sign(&reply.to_vec().unwrap()).unwrap();
    reply.set_signature(signature);
    reply.to_vec().unwrap()
}

fn updater(server: SocketAddr, key: &str) -> DnsUpdater {
    let key = UpdateKey::parse(key, "trine").unwrap();
    DnsUpdater::new(zone(), server.into(), key, Arc::new(TcpNetwork), Arc::new(BootClock))
}

fn in_epoch(epoch: u64, primary: usize) -> DnsView {
    let mut view = DnsView { epoch: Epoch(epoch), ..view() };
    for (number, node) in view.nodes.iter_mut().enumerate() {
        node.is_primary = number == primary;
        // What is true for a moment must not reach the server.
        (node.is_live, node.is_reader) = (false, false);
    }
    view
}

fn addresses(records: &Records, of: &str) -> Vec<String> {
    let records = records.lock().unwrap();
    records.get(&name(of)).into_iter().flatten().map(ToString::to_string).collect()
}

#[tokio::test]
async fn the_names_follow_the_primary_and_never_go_back() {
    let records = Records::default();
    let updater = updater(start(records.clone()).await, KEY);
    assert!(updater.write(&in_epoch(7, 0), false).await.unwrap());
    assert_eq!(addresses(&records, "prod.db.test."), ["10.0.0.1"]);
    assert!(!updater.write(&in_epoch(7, 0), false).await.unwrap(), "written twice");
    let mut moved = in_epoch(7, 0);
    moved.nodes[0].address = [10, 0, 0, 9].into();
    assert!(updater.write(&moved, true).await.unwrap());
    assert_eq!(addresses(&records, "prod.db.test."), ["10.0.0.9"]);

    // Epoch 8 had no open primary, or its update was lost.
    assert!(updater.write(&in_epoch(9, 2), false).await.unwrap());
    assert_eq!(addresses(&records, "prod.db.test."), ["10.0.0.3"]);
    assert_eq!(addresses(&records, "prod-ro.db.test."), ["10.0.0.1", "10.0.0.2"]);
    assert_eq!(addresses(&records, "_trine.db.test."), ["epoch=9 cluster=3f1c"]);
    assert!(addresses(&records, "db.test.").is_empty(), "the zone's own records are the server's");

    let late = updater.write(&in_epoch(8, 1), false).await.unwrap_err();
    assert!(matches!(late, UpdateError::NewerEpoch { epoch: Epoch(9) }), "{late}");
    assert_eq!(addresses(&records, "prod.db.test."), ["10.0.0.3"]);
}

#[tokio::test]
async fn the_names_of_another_cluster_stay() {
    let records = Records::default();
    let text = TXT::try_from("epoch=3 cluster=other".to_owned()).unwrap();
    records.lock().unwrap().insert(name("_trine.db.test."), vec![RData::TXT(text)]);
    let updater = updater(start(records.clone()).await, KEY);
    let error = updater.write(&in_epoch(7, 0), false).await.unwrap_err().to_string();
    assert!(error.contains("_trine.db.test.") && error.contains("the id other"), "{error}");
    assert!(addresses(&records, "prod.db.test.").is_empty());
}

#[tokio::test]
async fn a_restored_cluster_takes_the_names_over_for_ever() {
    let records = Records::default();
    let server = start(records.clone()).await;
    let settings = trine_dns::DnsZoneSettings {
        zone: "db.test".to_owned(),
        cluster: "prod".to_owned(),
        cluster_id: "3f1c.r17".to_owned(),
        ttl: 1,
        service: None,
    };
    let (zone, key) = (trine_dns::DnsZone::new(settings).unwrap(), UpdateKey::parse(KEY, "trine").unwrap());
    let restored = DnsUpdater::new(zone, server.into(), key, Arc::new(TcpNetwork), Arc::new(BootClock));
    assert!(updater(server, KEY).write(&in_epoch(7, 0), false).await.unwrap());
    assert!(restored.write(&in_epoch(2, 1), false).await.unwrap());
    assert!(updater(server, KEY).write(&in_epoch(8, 2), false).await.is_err());
    assert_eq!(addresses(&records, "prod.db.test."), ["10.0.0.2"]);
}

#[tokio::test]
async fn a_wrong_key_is_named_as_the_reason() {
    let records = Records::default();
    let updater = updater(start(records.clone()).await, &KEY.replace("c2VjcmV0", "d3Jvbmc="));
    let error = updater.write(&in_epoch(7, 0), false).await.unwrap_err().to_string();
    assert_eq!(error, "it refuses the update: Not authorized (BadSig)");
    assert!(records.lock().unwrap().is_empty());
}

/// Another node writes the names of epoch 8 after this node has read the record with the epoch.
#[tokio::test]
async fn a_late_update_is_refused_by_the_server() {
    let records = Records::default();
    let text = TXT::try_from("epoch=8 cluster=3f1c".to_owned()).unwrap();
    records.lock().unwrap().insert(name(OVERTAKES), vec![RData::TXT(text)]);
    let updater = updater(start(records.clone()).await, KEY);
    let error = updater.write(&in_epoch(7, 0), false).await.unwrap_err().to_string();
    assert_eq!(error, "it refuses the update: RR Set does not exist");
    assert!(addresses(&records, "prod.db.test.").is_empty());
}

#[tokio::test]
async fn the_server_may_have_a_host_name() {
    let records = Records::default();
    let server = HostPort { host: "localhost".parse().unwrap(), port: start(records.clone()).await.port() };
    let key = UpdateKey::parse(KEY, "trine").unwrap();
    let updater = DnsUpdater::new(zone(), server, key, Arc::new(TcpNetwork), Arc::new(BootClock));
    assert!(updater.write(&in_epoch(7, 0), false).await.unwrap());
    assert_eq!(addresses(&records, "prod.db.test."), ["10.0.0.1"]);
}
