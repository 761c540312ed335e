//! Chooses where the endpoints lead, and opens the connections.

mod calls;
mod dial;
mod kill;
mod listeners;
mod moves;
mod read_positions;
mod routes;
mod serve;
mod strong_reads;
#[cfg(test)]
mod tests;

pub(crate) use calls::{answer_session_call, placed_sessions};
pub(crate) use dial::NodeDialer;
pub(crate) use kill::{kill_here, kill_reader};
pub(crate) use moves::{
    close_endpoints, drain_sessions, survey_sessions, switchover_moves, total_moves, vacate_database,
};
pub(crate) use read_positions::tell_positions;
pub(crate) use routes::{is_relieved_of_readers, run_router, target, wire};
pub(crate) use serve::{primary_permit, serve};
