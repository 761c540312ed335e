//! Faults on clusters of real processes. All tests are one program, because each further program would build
//! the harness again.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "tests: a panic is a failed test"
)]

mod cancelled_waits;
mod harness;
mod local_up;
mod network_faults;
mod positions;
mod power;
mod process_faults;
mod semisync;
mod slow;
mod soak;
mod store;
mod store_input;
mod switchover;
mod sync_rules;
mod volume;
