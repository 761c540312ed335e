//! What a commit waits for, and what the log brings to the standbys and to other consumers.

pub(crate) mod cancelled_waits;
pub(crate) mod closed_standbys;
mod flow_control;
pub(crate) mod gtid_domains;
mod logical_consumers;
mod logical_slots;
mod memory_tables;
mod ordinary_sessions;
mod prepared_transactions;
mod relay_flush;
mod safe_commits;
pub(crate) mod sync_rules;
mod unlogged;
