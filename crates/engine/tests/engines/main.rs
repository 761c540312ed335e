//! Tests of each engine on real databases, without agents.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "tests: a panic is a failed test"
)]

mod any_database;
mod containers;
mod logs;
mod machine;
mod mysql;
mod planted_links;
mod postgres;
mod volume_copies;
mod wait;
