//! Chooses where the endpoints lead, and opens the connections.

mod calls;
mod context;
mod dial;
mod kill;
mod listeners;
mod long_statements;
mod move_report;
mod moves;
mod read_positions;
mod routes;
mod serve;
mod session_counts;
mod strong_reads;
#[cfg(test)]
mod tests;

pub(crate) use calls::{answer_session_call, placed_sessions};
pub(crate) use context::Context;
pub(crate) use dial::NodeDialer;
pub(crate) use kill::{kill_here, kill_reader};
pub(crate) use long_statements::LongStatements;
pub(crate) use move_report::{forecast, of_switchover, run_move_events, totals};
pub(crate) use moves::{close_endpoints, drain_sessions, vacate_database};
pub(crate) use read_positions::tell_positions;
pub(crate) use routes::{is_relieved_of_readers, run_router, target, wire};
pub(crate) use serve::serve;
pub(crate) use session_counts::{readers, sessions};
