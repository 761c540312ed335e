//! The users, databases, extensions and sessions of applications.

mod accounts;
mod activity;
mod context;
mod extensions;
mod plan;
mod requests;

pub(crate) use accounts::{misplaced_accounts, run_account_check};
pub(crate) use activity::{activity, end_session, end_session_here, own_activity};
pub(crate) use context::Context;
pub(crate) use extensions::run_extension_list;
pub(crate) use requests::{change, change_here, check_locale_here, grant, grant_here, list, list_here};
