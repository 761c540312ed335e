//! The store on a bucket in memory, which fails as real storage does.

#![allow(clippy::unwrap_used, clippy::indexing_slicing)]

mod access;
mod backups;
mod copies;
mod damage;
mod fixture;
mod formats;
mod holds;
mod hung_mount;
mod joining;
mod log;
mod memory_bucket;
mod opening;
mod requests;
mod resuming;
mod retention;
mod simulation;
mod sites;
mod slow;
mod suspects;
mod transactions;
