//! The tests that need further programs or much time. `make test-all` runs them.

mod containers;
mod mysql;
mod planted_links;
mod postgres_copies;
mod postgres_names;
