//! The tests that `.ci/run` adds to `make test`.

mod nfs;
mod servers;
