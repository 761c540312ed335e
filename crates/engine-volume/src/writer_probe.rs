//! The client that checks whether a writer endpoint serves a database on a volume.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use tokio::io::AsyncWriteExt;
use trine_description::{Check, CheckAnswer, CheckMethod, read_answer};
use trine_engine_core::{ProbeAnswer, ProbeError, ProbeTls, WriterProbe};
use trine_platform::BoxStream;

/// A client that sends `[database.probe]`, or else the health check, through the endpoint.
#[derive(Debug)]
pub(super) struct VolumeProbe(pub(super) Check);

#[async_trait]
impl WriterProbe for VolumeProbe {
    async fn run(
        &self,
        mut endpoint: BoxStream,
        tls: Option<&dyn ProbeTls>,
        connected: &AtomicBool,
    ) -> Result<ProbeAnswer, ProbeError> {
        if let Some(tls) = tls {
            endpoint = tls.encrypt(endpoint, &[]).await?;
        }
        // A program checks the database of its own machine, and can't use this connection.
        let CheckMethod::Connect { send, expect: Some(expect) } = &self.0.how else {
            return Ok(ProbeAnswer::Accepted);
        };
        if let Some(text) = send {
            endpoint.write_all(text.as_bytes()).await.map_err(ProbeError::Connection)?;
            endpoint.flush().await.map_err(ProbeError::Connection)?;
        }
        let answer =
            read_answer(&mut endpoint, expect, &self.0.alive).await.map_err(ProbeError::Connection)?;
        let answer = answer.map_err(|error| ProbeError::Connection(io::Error::other(error)))?;
        connected.store(true, Ordering::Relaxed);
        Ok(match answer {
            CheckAnswer::Expected => ProbeAnswer::Answered,
            // Such a database needs no failover, but it has turned this client away.
            CheckAnswer::Alive(said) => ProbeAnswer::Refused(said),
        })
    }
}
