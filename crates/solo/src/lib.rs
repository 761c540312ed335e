//! A group of one: a single instance, whose only other copy is the store.
//!
//! An instance waits until it has the claim in the store. Then it restores the database, unless its own disk
//! has the newest data, and runs the usual agent as a cluster of one node. So the endpoints, the shipping and
//! the base backups are those of any cluster. The agent obeys the claim through [`trine_agent::StoreClaim`].
//!
//! | file | what |
//! |---|---|
//! | `instance.rs` | the steps from the start of the process to its end |
//! | `origin.rs`, `restore.rs` | where the data comes from, what is lost, and the restore |
//! | `waiting.rs`, `keeper.rs` | gets the claim; renews and releases it |
//! | `folder.rs` | the instance's disk |
//! | `record.rs` | what is written into the store |
//! | `rules.rs` | the rules of the claim, without input or output |
//! | `fuzzing.rs` | calls the parsers for the fuzzer |
//!
//! # Invariants
//! - No two instances lead the same epoch, and a later instance leads a higher one. No clock is needed for
//!   this. So the store never restores what a replaced instance ships late.
//! - No two instances serve clients at the same time, if the rates of their clocks differ by less than 2 %.

mod error;
mod folder;
#[doc(hidden)]
pub mod fuzzing;
mod instance;
mod keeper;
mod origin;
mod record;
mod restore;
mod rules;
mod waiting;

pub use error::SoloError;
pub use folder::SoloFolder;
pub use instance::{SoloEnding, SoloInstance, SoloRuntimes};
pub use record::SoloSecrets;
