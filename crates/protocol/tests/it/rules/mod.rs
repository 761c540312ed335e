//! Tests of single decisions of the controller, of elections and of nodes, and of the commands that the state
//! accepts.

mod capacity;
mod caution;
mod common;
mod elections;
mod epochs;
mod levels;
mod log_resets;
mod members;
mod operations;
mod patience;
mod problems;
mod proofs;
mod replacements;
mod rollout;
mod service;
mod sites;
mod slowness;
mod standbys;
mod successors;
mod survivors;
mod troubles;
