//! Other versions of trine and of the databases, and the way from one to the next.

mod database_versions;
pub(crate) mod releases;
mod sessions;
mod under_load;
