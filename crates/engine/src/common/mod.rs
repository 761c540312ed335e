//! What several engines use: files, accounts, tools, threads, and the steps that they have in common.

pub(crate) mod account;
pub(crate) mod adoption;
pub(crate) mod barrier;
pub(crate) mod database_paths;
pub(crate) mod fast_read;
pub(crate) mod files;
pub(crate) mod identity_file;
pub(crate) mod inspection_runner;
pub(crate) mod kept_log;
pub(crate) mod measurement_runner;
pub(crate) mod recent_messages;
pub(crate) mod replace_copy;
pub(crate) mod replay_monitor;
pub(crate) mod safe_fs;
pub(crate) mod startup;
pub(crate) mod threads;
pub(crate) mod tool;
