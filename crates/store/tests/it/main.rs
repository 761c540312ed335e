//! The store on a bucket in memory, which fails as real storage does.

#![allow(clippy::unwrap_used, clippy::indexing_slicing)]

mod backups;
mod fixture;
mod log;
mod memory_bucket;
mod opening;
mod retention;
