//! Base backups and the log reach the store, whatever happens to the cluster or to the store.

mod basics;
mod clocks;
mod endurance;
mod faults;
mod key_file;
pub(crate) mod semisync;
mod suspect;
mod verification;
mod volume;
mod wrong_stores;
