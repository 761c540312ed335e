//! What several engines use: files, accounts, tools, threads, and the steps that they have in common.

pub mod account;
pub mod adoption;
pub mod answer_gate;
pub mod barrier;
pub mod copy_room;
pub mod database_paths;
pub mod fast_read;
pub mod files;
pub mod identity_file;
pub mod inspection_runner;
pub mod kept_log;
pub mod log_excerpt;
pub mod log_watch;
pub mod login_check;
pub mod measurement_runner;
pub mod misspelling;
pub mod parameters;
pub mod password_hash;
pub mod recent_messages;
pub mod replace_copy;
pub mod replay_monitor;
pub mod safe_fs;
pub mod startup;
pub mod threads;
pub mod tool;
