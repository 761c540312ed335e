//! Tests of the model and of simulated clusters.
#![allow(clippy::unwrap_used, clippy::panic, reason = "tests: a panic is a failed test")]

mod caution;
mod clusters;
mod common;
mod firewalls;
mod lying_disks;
mod patience;
mod rewording;
mod safeguards;
mod searches;
mod semisync;
mod sites;
mod slowness;
mod strong_reads;
