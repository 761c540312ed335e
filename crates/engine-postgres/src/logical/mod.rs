//! Change data capture: logical slots outlive their primary, and consumers get only what the sync rule has.
//!
//! The primary's agent sends the list of its slots to the standbys' agents (`offer.rs`), which keep a copy of
//! each (`mirror.rs`). PostgreSQL's own synchronization is not used. It leaves out slots without the failover
//! flag, a former primary has to drop its slots for it, and its consumers wait for every standby.

mod gate;
mod level;
mod mirror;
mod offer;
mod risks;
mod role_change;
mod slot_list;

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, watch};
use trine_protocol::{Moment, NodeName};

#[derive(Debug, Default)]
pub(crate) struct LogicalState {
    /// What the database with this process number can do.
    level: Mutex<Option<(u32, level::Decoding)>>,
    gate_session: AsyncMutex<Option<gate::GateSession>>,
    offers: Mutex<BTreeMap<NodeName, offer::Offer>>,
    /// Counts the requests to bring the copies up to date at once.
    hurry: watch::Sender<u64>,
    /// Each change ends the work on this node's copies.
    end_mirror: watch::Sender<()>,
    /// Since when a failover would lose a slot.
    at_risk: Mutex<BTreeMap<String, Moment>>,
}
