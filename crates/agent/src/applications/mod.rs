//! The users, databases and extensions of applications.

mod extensions;
mod plan;
mod requests;

pub(crate) use extensions::run_extension_list;
pub(crate) use requests::{change, change_here, list, list_here};
