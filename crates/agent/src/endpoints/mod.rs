//! Chooses where the endpoints lead, and opens the connections.

mod calls;
mod dial;
mod kill;
mod listeners;
mod moves;
mod routes;
#[cfg(test)]
mod tests;

pub(crate) use calls::{answer_session_call, placed_sessions};
pub(crate) use dial::{NodeDialer, primary_permit, serve};
pub(crate) use kill::kill_reader;
pub(crate) use moves::{
    close_endpoints, drain_sessions, survey_sessions, switchover_moves, total_moves, vacate_database,
};
pub(crate) use routes::{is_relieved_of_readers, run_router, target, wire};
