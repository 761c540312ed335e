//! The service that answers the calls of other nodes.

use std::net::IpAddr;

use async_trait::async_trait;
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use trine_platform::BoxStream;
use trine_protocol::NodeName;

use crate::CallRefused;

/// Answers the calls of other nodes. `from` is the name in the caller's certificate, which TLS has checked.
/// The service must check whether that node is (still) a member.
#[async_trait]
pub trait Service: Send + Sync + 'static {
    /// Answers one call. The bodies of the call and of the answer are JSON ([`parse`], [`response_body`]).
    ///
    /// Each call runs in its own task. The future is dropped when the caller gives up or the connection
    /// breaks. Work that must be finished even then belongs in a task that the service spawns.
    ///
    /// # Errors
    /// The reason for a refusal. The caller receives it unchanged.
    async fn call(&self, from: &NodeName, method: &str, body: Bytes) -> Result<Bytes, CallRefused>;

    /// Serves a raw stream, which begins after its preface. The connection closes when `stream` is dropped.
    async fn stream(&self, from: NodeName, preface: serde_json::Value, stream: BoxStream);

    /// Learns that `from` has opened a connection for calls, from this address.
    fn connected(&self, _from: &NodeName, _ip: IpAddr) {}
}

/// Reads a call's body.
///
/// # Errors
/// [`CallRefused::BadRequest`].
pub fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, CallRefused> {
    serde_json::from_slice(body).map_err(|e| CallRefused::BadRequest(e.to_string()))
}

/// Writes an answer's body.
///
/// # Errors
/// [`CallRefused::Failed`] if `value` can't be written as JSON.
pub fn response_body<T: Serialize>(value: &T) -> Result<Bytes, CallRefused> {
    serde_json::to_vec(value).map(Bytes::from).map_err(|e| CallRefused::Failed(e.to_string()))
}
