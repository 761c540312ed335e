//! When read replicas are added and removed: target tracking, as in Amazon Aurora.
//!
//! The crate has no input, no output and no clock. Every node has an [`Autoscaler`], and tells it what the
//! node sees. Only the leader of consensus asks for an [action](ScalingAction). The leader writes a
//! [record](ScalingRecord) to consensus *before* it starts a replica, and every node passes the records to
//! its autoscaler. So the next leader knows each replica that may exist, also one that has never reported.

mod autoscaler;
mod early_losses;
mod load;
mod managed;
mod policy;
#[cfg(test)]
mod tests;

pub use autoscaler::{Autoscaler, ObservedReplica, ScalingAction, ScalingRecord};
pub use load::ReaderLoad;
pub use managed::{MANAGED_PREFIX, ObservedPhase, RemovalReason, is_managed};
pub use policy::{ScalingMetric, ScalingPolicy};
