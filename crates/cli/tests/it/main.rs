//! Tests for the command line: its output, and its exit codes.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "tests: a panic is a failed test"
)]

mod check;
mod help;
mod init;
mod launch;
mod prepare;
mod requests;
mod sql;
mod store;
mod texts;
mod wrong_use;
