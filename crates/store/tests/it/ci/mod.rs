//! The tests that `.ci/run` adds to `make test`.

mod directory;
mod http;
mod nfs;
mod servers;
