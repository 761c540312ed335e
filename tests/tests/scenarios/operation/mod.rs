//! A cluster is installed and configured, and its members change.

mod addresses;
mod applications;
mod bad_input;
mod daily_work;
mod local_up;
mod members;
mod mistakes;
mod package;
mod parameters;
mod recipes;
mod replacements;
mod service;
mod settings;
mod sizes;
mod year;
