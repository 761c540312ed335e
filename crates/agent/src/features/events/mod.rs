//! Keeps the cluster's events on this node's disk.

mod context;
mod event_log;
mod writer;

pub(crate) use context::Context;
pub(crate) use event_log::{EventLog, archive_events};
pub(crate) use writer::{EventsRequest, events_after, events_for_peer, ready_level, run_event_writer};
