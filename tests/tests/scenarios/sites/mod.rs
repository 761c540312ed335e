//! A second site follows the first one, and takes its place.

mod failures;
mod same_name;
pub(crate) mod switching;
