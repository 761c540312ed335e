//! Writes the cluster's names to another DNS server, with updates (RFC 2136) that are signed (RFC 8945).
//!
//! Each update replaces the record with the epoch, and is valid only if the server still has the record that
//! was read before. So of two nodes that believe to lead, the late one can't overwrite the names of a newer
//! epoch.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use hickory_proto::ProtoError;
use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use tokio::time::timeout;
use trine_platform::{Clock, HostPort, Network, Resolver};
use trine_protocol::Epoch;

use crate::key::UpdateKey;
use crate::view::{DnsNode, DnsView};
use crate::wire::{read_message, write_message};
use crate::zone::{DnsZone, parse_epoch_text};

/// How long the server may take for each request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The id of all messages. Each message has a connection of its own, so the ids need not differ.
const MESSAGE_ID: u16 = 1;

/// Writes the names of a cluster to another DNS server.
#[derive(derive_more::Debug)]
#[debug("DnsUpdater({})", server)]
pub struct DnsUpdater {
    zone: DnsZone,
    server: HostPort,
    key: UpdateKey,
    resolver: Resolver,
    clock: Arc<dyn Clock>,
}

/// The names can't be written to the DNS server.
#[derive(Debug, thiserror::Error)]
pub enum UpdateError {
    /// The server can't be reached, or has closed the connection.
    #[error("can't ask it")]
    Connection(#[from] io::Error),
    /// The server has not answered in time.
    #[error("it does not answer in time")]
    Timeout,
    /// A message can't be made, or the answer can't be read or has a wrong signature.
    #[error("its answer can't be used")]
    Message(#[from] ProtoError),
    /// The server has refused a request.
    #[error("it refuses {request}: {reason}")]
    Refused {
        /// The request.
        request: &'static str,
        /// The server's reason.
        reason: String,
    },
    /// The server knows no zone that contains the names.
    #[error("it has no zone that contains {name}")]
    NoZone {
        /// The name of the cluster's DNS zone.
        name: String,
    },
    /// Another cluster has written the names.
    #[error(
        "the record {name} belongs to the cluster with the id {cluster_id}: delete the record if that \
         cluster no longer exists, or else use another dns.zone"
    )]
    OtherCluster {
        /// The name of the record with the epoch.
        name: String,
        /// The identity of the other cluster.
        cluster_id: String,
    },
    /// The server has the names of a newer epoch.
    #[error("it already has the names of epoch {epoch}, which this node does not know yet")]
    NewerEpoch {
        /// The epoch on the server.
        epoch: Epoch,
    },
}

impl DnsUpdater {
    /// Creates an updater of this server. A host name is looked up again for each connection.
    #[must_use]
    pub fn new(
        zone: DnsZone,
        server: HostPort,
        key: UpdateKey,
        network: Arc<dyn Network>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self { zone, server, key, resolver: Resolver::new(network), clock }
    }

    /// The address of the DNS server.
    #[must_use]
    pub const fn server(&self) -> &HostPort {
        &self.server
    }

    /// Writes the names for the epoch of `view`, which must have a primary. `false`: the server already has
    /// the names of this epoch. With `overwrite`, they are then written again, because addresses may have
    /// changed.
    ///
    /// # Errors
    /// The server can't be reached or refuses, or has the names of a newer epoch or of another cluster. After
    /// a lost answer, the names may have been written: a repeated call finds this out.
    pub async fn write(&self, view: &DnsView, overwrite: bool) -> Result<bool, UpdateError> {
        let name = self.zone.epoch_name()?;
        let mut written = self.ask(&name, RecordType::TXT).await?.answers;
        written.retain(|r| r.record_type() == RecordType::TXT);
        let counts = |(_, id): &(Epoch, String)| !is_earlier_incarnation(id, self.zone.cluster_id());
        if let Some((epoch, cluster_id)) = written.iter().find_map(read_epoch).filter(counts) {
            if cluster_id != self.zone.cluster_id() {
                return Err(UpdateError::OtherCluster { name: name.to_string(), cluster_id });
            }
            if epoch > view.epoch {
                return Err(UpdateError::NewerEpoch { epoch });
            }
            if epoch == view.epoch && !overwrite {
                return Ok(false);
            }
        }
        // The names may be in a larger zone, for example those of db.example.org in example.org.
        let origin = self.zone.origin();
        let found = self.ask(origin, RecordType::SOA).await?;
        let soa = found.answers.iter().chain(&found.authorities).find(|r| r.record_type() == RecordType::SOA);
        let soa = soa.ok_or_else(|| UpdateError::NoZone { name: origin.to_string() })?;

        let mut update = self.update(&soa.name, written, view)?;
        let verifier = update.finalize(&self.key.0, self.clock.wall().as_secs())?;
        let reply = self.send(&update).await?;
        check("the update", &Message::from_vec(&reply).map_err(ProtoError::from)?, &[])?;
        if let Some(mut verifier) = verifier {
            verifier.verify(&reply)?;
        }
        Ok(true)
    }

    /// The update of the server's zone `enclosing`. `written`: the record with the epoch as it is now.
    fn update(&self, enclosing: &Name, written: Vec<Record>, view: &DnsView) -> Result<Message, ProtoError> {
        let mut message = Message::new(MESSAGE_ID, MessageType::Query, OpCode::Update);
        message.add_query(Query::query(enclosing.clone(), RecordType::SOA));
        if written.is_empty() {
            let mut absent = Record::update0(self.zone.epoch_name()?, 0, RecordType::TXT);
            absent.dns_class = DNSClass::NONE;
            message.add_answer(absent);
        }
        for mut present in written {
            present.ttl = 0;
            message.add_answer(present);
        }
        // The server itself has the records of its zone.
        let mut records = self.zone.records(&lasting(view))?;
        records.retain(|r| r.name != *self.zone.origin());
        let mut names: Vec<Name> = records.iter().map(|r| r.name.clone()).collect();
        names.sort();
        names.dedup();
        for name in names {
            let mut old = Record::update0(name, 0, RecordType::ANY);
            old.dns_class = DNSClass::ANY;
            message.add_authority(old);
        }
        message.add_authorities(records);
        Ok(message)
    }

    async fn ask(&self, name: &Name, kind: RecordType) -> Result<Message, UpdateError> {
        let mut question = Message::new(MESSAGE_ID, MessageType::Query, OpCode::Query);
        question.add_query(Query::query(name.clone(), kind));
        let reply = Message::from_vec(&self.send(&question).await?).map_err(ProtoError::from)?;
        check("a question", &reply, &[ResponseCode::NXDomain])?;
        Ok(reply)
    }

    async fn send(&self, message: &Message) -> Result<Vec<u8>, UpdateError> {
        let message = message.to_vec()?;
        let exchange = async {
            let mut stream = self.resolver.connect(&self.server).await?;
            write_message(&mut stream, &message).await?;
            read_message(&mut stream, usize::from(u16::MAX)).await
        };
        Ok(timeout(REQUEST_TIMEOUT, exchange).await.map_err(|_| UpdateError::Timeout)??)
    }
}

/// The view that the server gets. The records stay until the next epoch, whatever happens to single nodes. So
/// the name for readers leads to all nodes but the primary: each reader endpoint leads to a healthy standby.
fn lasting(view: &DnsView) -> DnsView {
    let lasting = |n: &DnsNode| DnsNode { is_live: true, is_reader: !n.is_primary, ..n.clone() };
    DnsView { nodes: view.nodes.iter().map(lasting).collect(), ..view.clone() }
}

/// Whether a restore in place has replaced the cluster `written` by the cluster `own`. Each such restore
/// gives the id a higher suffix `.rNUMBER`, and may use the numbers of epochs again.
fn is_earlier_incarnation(written: &str, own: &str) -> bool {
    fn split(id: &str) -> (&str, u64) {
        id.rsplit_once(".r").and_then(|(id, number)| Some((id, number.parse().ok()?))).unwrap_or((id, 0))
    }
    let (written, own) = (split(written), split(own));
    written.0 == own.0 && written.1 < own.1
}

/// The epoch and the cluster's identity in a record.
fn read_epoch(record: &Record) -> Option<(Epoch, String)> {
    let RData::TXT(text) = &record.data else { return None };
    let text = String::from_utf8(text.txt_data.iter().flatten().copied().collect()).ok()?;
    parse_epoch_text(&text).map(|(epoch, cluster_id)| (epoch, cluster_id.to_owned()))
}

/// Checks the response code. `also`: the codes that are right, besides `NoError`.
fn check(request: &'static str, reply: &Message, also: &[ResponseCode]) -> Result<(), UpdateError> {
    let code = reply.metadata.response_code;
    if code == ResponseCode::NoError || also.contains(&code) {
        return Ok(());
    }
    let signature = reply.signature.as_ref().and_then(|signature| signature.data.error);
    let reason = signature.map_or_else(|| code.to_string(), |error| format!("{code} ({error:?})"));
    Err(UpdateError::Refused { request, reason })
}
