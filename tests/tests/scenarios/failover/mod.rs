//! The primary changes, after a fault or on request, and no acknowledged row is lost.

mod caution;
mod drill;
mod elections;
mod half_open;
mod handicaps;
mod killed_agents;
mod lagging_standby;
mod logins;
mod network;
mod overload;
mod power;
mod processes;
mod saturation;
mod semisync;
mod slow_apply;
mod slow_nodes;
pub(crate) mod survivor;
mod switchover;
mod timing;
mod votes;
