//! The tests that need further programs or much time. `make test-all` runs them.

mod directory;
mod http;
mod nfs;
mod servers;
