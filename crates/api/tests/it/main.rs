//! Tests of server and client with each other, and with peers that violate the protocol.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, reason = "tests")]

mod client;
mod console;
mod faults;
mod health;
mod openapi;
mod reading;
mod server;
