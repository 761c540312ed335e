//! The life of a database: its first copy, its starts and stops, and its regular maintenance.

pub(super) mod accounts;
pub(super) mod adopt;
pub(super) mod apparmor;
pub(super) mod bootstrap;
mod counters;
pub(super) mod events;
mod log_place;
pub(super) mod maintenance;
mod passwords;
pub(super) mod private_run;
mod reconfigure;
pub(super) mod recovery_check;
mod series;
pub(super) mod settings_check;
pub(super) mod start;
pub(super) mod stop;
