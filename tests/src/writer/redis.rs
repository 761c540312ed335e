//! Clients of Redis. They write ids into a hash, and count the writes.

use std::time::Duration;

use anyhow::Result;

use super::{Acknowledgement, WriterOptions, WriterSession, limit};
use crate::redis::{RedisSession, counter};

/// The session of one of a writer's clients.
pub(super) struct RedisWriter {
    session: RedisSession,
    table: String,
    client: usize,
}

impl WriterSession for RedisWriter {
    async fn prepare(options: &WriterOptions) -> Result<()> {
        let mut session = RedisSession::connect(&options.dsn, Duration::from_secs(5)).await?;
        session.request(&["DEL", &options.table, &counter(&options.table)]).await.map(drop)
    }

    async fn open(options: &WriterOptions, client: usize) -> Result<Self> {
        let session = RedisSession::connect(&options.dsn, limit(options.connect_timeout_ms)).await?;
        Ok(Self { session, table: options.table.clone(), client })
    }

    async fn write(&mut self, id: i64) -> Result<Acknowledgement> {
        self.session.write(&self.table, id, self.client).await.map(|()| Acknowledgement::default())
    }

    async fn read(&mut self) -> Result<Acknowledgement> {
        self.session.request(&["GET", &counter(&self.table)]).await.map(|_| Acknowledgement::default())
    }

    fn kind(e: &anyhow::Error) -> String {
        // The first word of Redis's message is the kind of the error: READONLY, LOADING, …
        let kind = if e.is::<tokio::time::error::Elapsed>() { "timeout".to_owned() } else { e.to_string() };
        kind.split_whitespace().next().unwrap_or_default().to_owned()
    }

    fn code(_: &anyhow::Error) -> Option<String> {
        None
    }
}
