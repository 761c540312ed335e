//! Brings the data of a running server into a cluster, and proves that all of it has arrived.
//!
//! | module | job |
//! |---|---|
//! | `server` | logins and sessions |
//! | `examine`, `plan`, `access` | what is in the way, and which way a move takes |
//! | `import` | restores a dump |
//! | `worker`, `way`, `state`, `memo` | the process that an agent runs for a move, and what it remembers |
//! | `postgres`, `mysql`, `definitions` | the copy, the changes after it, and the end of the writes |
//! | `compare` | the comparison with the source |

mod access;
mod compare;
mod definitions;
mod error;
mod examine;
mod import;
mod memo;
mod mysql;
mod plan;
mod postgres;
mod server;
mod state;
mod way;
mod worker;

pub use error::MoveInError;
pub use examine::examine;
pub use import::{Dump, Import};
pub use plan::MovePlan;
pub use server::Server;
pub use worker::work;
