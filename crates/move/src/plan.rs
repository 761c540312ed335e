//! Chooses the way of a move, before the cluster exists.

use std::collections::BTreeMap;

use trine_protocol::{MoveOrders, SiteSource};

use crate::{MoveError, Server, mysql, postgres};

/// How a new cluster would follow a server.
#[derive(Debug)]
#[non_exhaustive]
pub struct MovePlan {
    /// The name of the cluster's engine.
    pub engine: &'static str,
    /// The way.
    pub source: SiteSource,
    /// The same for people, after "by".
    pub way: String,
    /// The database's settings that the cluster needs.
    pub settings: BTreeMap<String, String>,
    /// What is in the way, each with its remedy.
    pub obstacles: Vec<String>,
}

impl MovePlan {
    /// Changes nothing. `is_logical`: by subscriptions, even if streaming would do.
    ///
    /// # Errors
    /// The server does not answer, or this machine lacks PostgreSQL.
    pub async fn of(server: &Server, orders: &MoveOrders, is_logical: bool) -> Result<Self, MoveError> {
        let mut plan = match server.dialect {
            None => Box::pin(postgres::requirements::plan(server, orders, is_logical)).await?,
            Some(dialect) => Box::pin(mysql::requirements::plan(server, dialect, orders)).await?,
        };
        plan.settings.retain(|name, _| !orders.own_settings.contains(name));
        Ok(plan)
    }
}
