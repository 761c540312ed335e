//! The drill's clients for any database on a volume: the primary's agent writes the rows into the volume.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::time::timeout;
use trine_api::{Client, ClientError, Control, ErrorCode};
use trine_platform::error_chain;
use trine_protocol::{DrillRows, DrillRowsRequest};

use crate::session::{DrillDatabase, DrillSession, Host, addresses};
use crate::session_error::{CONNECT_TIMEOUT, DrillSessionError, DrillStatementError};

const READ_LABEL: DrillRowsRequest = DrillRowsRequest::Read { first: 0, count: 0 };
/// These rows measure the volume and no application, so they get away from a silent agent by themselves.
const INSERT_TIMEOUT: Duration = Duration::from_secs(5);

/// An agent that passes the rows on to the primary.
#[derive(Clone)]
pub enum DrillAgent {
    /// The agent that runs the drill.
    Own(Arc<dyn Control>),
    /// An agent behind its API.
    Remote(Client),
}

/// The volume behind these agents.
///
/// # Errors
/// There is no agent.
pub fn volume_rows(agents: Vec<DrillAgent>) -> Result<Arc<dyn DrillDatabase>, DrillSessionError> {
    addresses(agents)
}

impl DrillAgent {
    async fn ask(&self, request: DrillRowsRequest) -> Result<DrillRows, ClientError> {
        match self {
            Self::Own(control) => Ok(control.drill_rows(request).await?),
            Self::Remote(client) => client.drill_rows(request).await,
        }
    }
}

#[async_trait]
impl Host for DrillAgent {
    const LOCATION: (&'static str, &'static str) =
        ("drill's table in the volume", r#"POST {"do": "remove"} to /v1/drill-rows"#);

    fn login_timeout(&self) -> Option<Duration> {
        Some(CONNECT_TIMEOUT)
    }

    async fn open(&self) -> Result<Box<dyn DrillSession>, DrillSessionError> {
        match self.ask(READ_LABEL).await {
            Ok(_) => Ok(Box::new(self.clone())),
            Err(ClientError::Refused(e))
                if matches!(e.code, ErrorCode::WrongUse | ErrorCode::Unauthorized) =>
            {
                Err(DrillSessionError::Rejected(e.message))
            }
            Err(e) => Err(DrillSessionError::Refused(error_chain(&e))),
        }
    }
}

#[async_trait]
impl DrillSession for DrillAgent {
    async fn create_table(&mut self, label: &str) -> Result<(), DrillStatementError> {
        let found = self.ask(DrillRowsRequest::Create { label: label.to_owned() }).await.map_err(failed)?;
        if found.label.is_some() { Err(DrillStatementError::AlreadyExists) } else { Ok(()) }
    }

    async fn insert(&mut self, id: i64) -> Result<(), DrillStatementError> {
        let id = u32::try_from(id).map_err(failed)?;
        let answer = timeout(INSERT_TIMEOUT, self.ask(DrillRowsRequest::Insert { id })).await;
        answer.map_err(failed)?.map(drop).map_err(failed)
    }

    async fn ids(&mut self, last: i64) -> Result<BTreeSet<i64>, DrillStatementError> {
        let (mut ids, count) = (BTreeSet::new(), u16::MAX);
        for first in (0..=u32::try_from(last).map_err(failed)?).step_by(count.into()) {
            let found = self.ask(DrillRowsRequest::Read { first, count }).await.map_err(failed)?;
            ids.extend(found.ids.into_iter().map(i64::from));
        }
        Ok(ids)
    }

    async fn label(&mut self) -> Result<Option<String>, DrillStatementError> {
        Ok(self.ask(READ_LABEL).await.map_err(failed)?.label)
    }

    async fn remove_table(&mut self) -> Result<(), DrillStatementError> {
        self.ask(DrillRowsRequest::Remove).await.map(drop).map_err(failed)
    }
}

fn failed(error: impl std::error::Error + 'static) -> DrillStatementError {
    DrillStatementError::Failed(error_chain(&error))
}
