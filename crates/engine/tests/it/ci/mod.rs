//! The tests that `.ci/run` adds to `make test`.

mod containers;
mod mysql;
mod planted_links;
